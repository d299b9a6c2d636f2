"""Inspect a seed from any tool: list its contents, and check that cloud-init accepts it.

The rules are those of cloud-init 22.4.2 to 26.2. An error means that cloud-init ignores the
seed or one of its documents; everything else is a warning.

Seeds contain private keys, so this package never returns their contents, nor parser messages
that quote them. Seeds may also be malicious, so every document is read within limits of size,
depth and expansion.
"""

import hashlib
from collections.abc import Iterator, Mapping
from typing import Any

from imagegen.base.problems import ImagegenError, Problem
from imagegen.inspection.seed import config_drive
from imagegen.inspection.seed.documents import read_meta_data, read_network_config
from imagegen.inspection.seed.findings import Findings, SeedOutcome, sanitize_text
from imagegen.inspection.seed.limited_yaml import format_scalar, get_items
from imagegen.inspection.seed.mime_parts import CloudInitStageError
from imagegen.inspection.seed.report import DOCUMENT, FOLDER, SeedFileReport, SeedReport
from imagegen.inspection.seed.scripts import check_commands, check_scripts
from imagegen.inspection.seed.source import SeedSource, parse_source
from imagegen.inspection.seed.user_data import UserDataReader, parse_number
from imagegen.inspection.seed.volume import check_required, check_volume
from imagegen.inspection.seed.write_files import PRIVATE_KEY, decode_content
from imagegen.media.nocloud import LABELS
from imagegen.media.seed_files import SeedVolume
from imagegen.specification.cloud_config.accounts import find_group_conflicts


def inspect_seed(data: bytes, *, source: str) -> SeedReport:
    """Inspect a seed image, or one document of a seed.

    Raises:
        SeedError: the data is neither, or the image is not readable.
    """
    return inspect_source(parse_source(data, source=source))


def inspect_source(seed_source: SeedSource) -> SeedReport:
    """Inspect a seed that was read from an image, a directory or a document."""
    findings = Findings(seed_source.source, document=seed_source.single_document or "")
    drive_outcomes: dict[str, SeedOutcome] = {}
    drive_meta_data: dict[str, Any] = {}
    if folder := seed_source.drive_folder:
        if seed_source.volume:
            config_drive.check_label(seed_source.volume.label, findings)
        contents = {file.name: file.content for file in seed_source.files or ()}
        drive_meta_data, drive_outcomes = config_drive.read_drive(contents, folder, findings)
    elif seed_source.volume:
        check_volume(seed_source.volume, findings)
    elif seed_source.files is not None:
        check_required(seed_source.documents, [file.name for file in seed_source.files], findings)
    meta_data, renderers, readers = _read_documents(seed_source.documents, findings)
    meta_data = drive_meta_data or meta_data
    volume = seed_source.volume or SeedVolume(label="", plain=())
    return SeedReport(
        source=seed_source.source,
        form=_describe_form(seed_source),
        outcome=findings.outcome,
        label=sanitize_text(volume.label),
        created=volume.created,
        rock_ridge=volume.rock_ridge is not None,
        joliet=volume.joliet is not None,
        instance_id=sanitize_text(meta_data.get("instance-id") or ""),
        local_hostname=sanitize_text(meta_data.get("local-hostname") or ""),
        files=tuple(_report_files(seed_source, readers, drive_outcomes, findings)),
        renderers=renderers,
        user_data=readers["user-data"].summarize()
        if "user-data" in seed_source.documents
        else None,
        problems=tuple(findings.problems),
    )


def read_seed_file(seed_source: SeedSource, path: str) -> bytes:
    """Return a file on the seed by name, or a file that cloud-init would write by its path."""
    files = dict(seed_source.documents)
    if seed_source.volume and not seed_source.drive_folder:
        files |= {file.name: file.content for file in seed_source.volume.files}
    _, _, readers = _read_documents(seed_source.documents, Findings(seed_source.source))
    keys = readers[path].private_keys if path in readers else 0
    for reader in readers.values():
        for entry in get_items(reader.config.get("write_files")):
            if isinstance(entry, dict) and (name := format_scalar(entry.get("path"))):
                files[name] = decode_content(entry)
    if path not in files:
        raise ImagegenError(
            f"{path} is not on this seed, and user-data does not write it",
            where=seed_source.source,
            hint=f"choose one of: {', '.join(map(sanitize_text, files))}",
        )
    if keys or PRIVATE_KEY.search(files[path]):
        raise ImagegenError(
            f"cannot show {path}, because it contains a private key", where=seed_source.source
        )
    return files[path]


def inspect_volume(
    seed: SeedVolume, *, source: str, label: str | None = None
) -> tuple[Problem, ...]:
    """Return why cloud-init would not find a seed or its files, without reading the documents.

    ``label`` is the volume label that cloud-init looks for, if it is not the default.
    """
    findings = Findings(source)
    check_volume(seed, findings, (label, label.upper()) if label else LABELS)
    return tuple(findings.problems)


def inspect_documents(
    files: Mapping[str, bytes], *, source: str, distribution: str | None = None
) -> tuple[Problem, ...]:
    """Return the problems of a seed's documents, given by their NoCloud names."""
    findings = Findings(source, distribution=distribution)
    _read_documents(files, findings)
    return tuple(findings.problems)


def _read_documents(
    files: Mapping[str, bytes], findings: Findings
) -> tuple[Mapping[Any, Any], dict[str, SeedOutcome], dict[str, UserDataReader]]:
    """Return the meta-data, the outcome for each network renderer, and the readers by document."""
    meta_data = read_meta_data(files, findings)
    renderers = read_network_config(files, findings)
    readers: dict[str, UserDataReader] = {}
    for name in ("user-data", "vendor-data"):
        reader = UserDataReader(findings.at(name), parse_number(meta_data.get("launch-index")))
        readers[name] = reader
        if name not in files:
            continue
        is_elsewhere = findings.outcome is SeedOutcome.UNKNOWN and "seedfrom" in meta_data
        if is_elsewhere and files[name].strip():
            reader.findings.add_error(
                "ignored, because meta-data has seedfrom",
                "remove seedfrom, or leave this document empty",
            )
            continue
        check_scripts(files[name], reader.findings)
        try:
            reader.read(files[name])
        except CloudInitStageError as error:
            reader.findings.add_error(
                f"{error.args[0]}: cloud-init fails, and ignores both user-data and vendor-data",
                error.problems[0].hint,
            )
            for unused in readers.values():
                unused.outcomes = {SeedOutcome.DROPPED}
            break
        _check_effects(reader.config, reader.findings)
    return meta_data, renderers, readers


def _check_effects(config: Mapping[Any, Any], findings: Findings) -> None:
    """Warn about what sh and useradd would reject in the merged cloud-config."""
    check_commands(config, findings)
    for conflict in find_group_conflicts(config, default_names=()):
        findings.add_warning(sanitize_text(conflict.what), sanitize_text(conflict.hint))


def _describe_form(seed_source: SeedSource) -> str:
    """Describe the file system of an image, or tell that the seed is a folder or one document."""
    volume = seed_source.volume
    if volume is None:
        return DOCUMENT if seed_source.files is None else FOLDER
    if volume.is_fat:
        return "FAT"
    extensions = (("Rock Ridge", volume.rock_ridge), ("Joliet", volume.joliet))
    names = " and ".join(name for name, files in extensions if files is not None)
    return f"ISO 9660 with {names}" if names else "plain ISO 9660"


def _report_files(
    seed_source: SeedSource,
    readers: Mapping[str, UserDataReader],
    drive_outcomes: Mapping[str, SeedOutcome],
    findings: Findings,
) -> Iterator[SeedFileReport]:
    """Yield a report for each file. In a directory, include only files that cloud-init reads."""
    results: dict[str, tuple[str, SeedOutcome | None]] = {
        name: ("YAML", findings.at(name).outcome) for name in ("meta-data", "network-config")
    }
    results |= {name: (reader.kind, reader.outcome) for name, reader in readers.items()}
    results |= {name: ("JSON", outcome) for name, outcome in drive_outcomes.items()}
    if findings.outcome is SeedOutcome.DROPPED:
        results = {name: (kind, SeedOutcome.DROPPED) for name, (kind, _) in results.items()}
    contents = {name: (name, content) for name, content in seed_source.documents.items()}
    if seed_source.drive_folder:
        names = {name: name for name in drive_outcomes}
        names[f"{seed_source.drive_folder}/{config_drive.USER_DATA}"] = "user-data"
        contents = {
            file.name: (names.get(file.name, ""), file.content) for file in seed_source.files or ()
        }
    elif seed_source.volume:
        # On some volumes, the name of a document may be in upper case.
        document_names = {id(seed_source.volume.find(name)): name for name in seed_source.documents}
        contents = {
            file.name: (document_names.get(id(file), ""), file.content)
            for file in seed_source.volume.files
        }
    for name, (document, content) in contents.items():
        kind, outcome = results.get(document, ("not read by cloud-init", None))
        yield SeedFileReport(
            name=sanitize_text(name),
            size=len(content),
            sha256=hashlib.sha256(content).hexdigest(),
            kind=kind,
            outcome=outcome,
        )
