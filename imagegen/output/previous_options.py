"""The options that members were last built with, as the manifest records them.

With them ``diff``, ``member replace`` and a build that adds a target repeat an earlier build,
without its flags.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import urlsplit

from imagegen.base.problems import ImagegenError
from imagegen.documents.output_names import (
    KEYS,
    KEYS_DISC,
    MANIFEST,
    MEMBERS,
    SEED,
    SERVED,
    get_member_folder,
)
from imagegen.inputs.options import Options, resolve_secrets, resolve_targets
from imagegen.media.encodings import ENDINGS, Encoding
from imagegen.output.manifest import HINT, read_manifest
from imagegen.specification.model import Spec
from imagegen.specification.secrets import Secrets
from imagegen.targets.target import PayloadOptions, choose_document_secrets, list_targets


def record_options(spec: Spec, options: Options, document_secrets: Secrets) -> dict[str, Any]:
    """Return the build options that the manifest records, without secrets.

    ``secrets`` is null if each target decides how private keys are delivered.
    ``document_secrets`` describes how the documents next to the seeds contain them.
    """
    url = options.payload.seed_url
    return {
        "targets": sorted(resolve_targets(spec, options)),
        "secrets": options.secrets,
        "document_secrets": document_secrets,
        "encoding": options.payload.encoding,
        "limit": options.payload.limit,
        # The manifest must not contain a password. A URL with one is only in boot-arguments.
        "seed_url": None if url and "@" in urlsplit(url).netloc else url,
    }


def read_previous_options(
    spec: Spec, directory: Path, manifest: Mapping[str, Any] | None, options: Options
) -> dict[str, Options]:
    """Return the options that each member was last built with.

    Targets and secrets in the spec take precedence, as in a build. A new member gets the options of
    the first member that was built, or ``options`` if there is none.
    """
    chosen = resolve_secrets(spec, options)
    previous = {
        name: replace(
            built,
            targets=None if spec.targets else built.targets,
            secrets=options.secrets if chosen else built.secrets,
            plain=None if spec.targets or chosen else built.plain,
        )
        for name, built in _read_recorded_options(directory, manifest, options).items()
    }
    default = next(iter(previous.values()), options)
    return {member.name: previous.get(member.name, default) for member in spec.members}


def read_previous_member_options(spec: Spec, options: Options, name: str) -> Options:
    """Return the options to build one member, with the targets that it was last built for."""
    directory = options.output / spec.cluster
    previous = read_previous_options(spec, directory, read_manifest(directory), options)[name]
    targets = (*(options.targets or ()), *(previous.targets or ())) or None
    # At the first build, the operator has already accepted who can read the keys.
    return replace(
        previous,
        targets=targets,
        members=(name,),
        allow_secrets_over_network=True,
        for_running_cluster=True,
    )


def add_previous_targets(
    spec: Spec, directory: Path, manifest: Mapping[str, Any] | None, options: Options
) -> Options:
    """Add the targets of earlier builds to the options, so that their files are kept.

    Only a spec that names its targets drops the others. Private keys that were kept out of
    user-data also stay out, until the options or the spec choose another way.
    """
    recorded = _read_recorded_options(directory, manifest, options)
    previous = {name: recorded[name] for name in options.members if name in recorded} or recorded
    options = _keep_separate_keys(spec, previous, options)
    if options.targets is None and spec.targets:
        return options
    targets = resolve_targets(spec, options)
    earlier = {target for built in previous.values() for target in built.targets or ()} - {*targets}
    if not earlier:
        return options
    first = next(iter(previous.values()))
    payload = first.payload if "generic" in earlier else options.payload
    seed_url = options.payload.seed_url or first.payload.seed_url
    return replace(
        options,
        targets=(*targets, *sorted(earlier)),
        payload=replace(payload, seed_url=seed_url),
        plain=None if resolve_secrets(spec, options) else first.plain,
    )


def _keep_separate_keys(spec: Spec, previous: Mapping[str, Options], options: Options) -> Options:
    """Return the options with the ``--secrets`` that all these members were last built with."""
    ways = {built.secrets for built in previous.values()}
    if resolve_secrets(spec, options) or spec.is_plain or len(ways) != 1 or Secrets.EMBED in ways:
        return options
    return replace(options, secrets=ways.pop())


def _read_recorded_options(
    directory: Path, manifest: Mapping[str, Any] | None, options: Options
) -> dict[str, Options]:
    """Return each member's build options: ``options``, changed as the manifest records."""
    members = {}
    for entry in manifest["members"] if manifest else ():
        record = entry.get("options") or guess_options(entry, directory)
        boot_arguments = directory / SERVED / entry["name"] / "boot-arguments"
        text = boot_arguments.read_text() if boot_arguments.is_file() else ""
        url = re.search(r"^ds=nocloud;s=(.+)/[^/]+/$", text, re.MULTILINE)
        try:
            members[entry["name"]] = replace(
                options,
                targets=tuple(record["targets"]),
                secrets=Secrets(record["secrets"]) if record["secrets"] else None,
                plain=Secrets(record["document_secrets"]),
                payload=PayloadOptions(
                    seed_url=record["seed_url"] or (url[1] if url else None),
                    encoding=Encoding(record["encoding"]),
                    limit=record["limit"],
                ),
            )
        except (KeyError, TypeError, ValueError):
            where = str(directory / MANIFEST)
            raise ImagegenError("is not a valid manifest", where=where, hint=HINT) from None
    return members


def guess_options(entry: Mapping[str, Any], directory: Path) -> dict[str, Any]:
    """Derive a member's options from its files, if its manifest is from 0.2.0 or earlier.

    Each target has a folder with its name, and a search shows which files contain private keys.
    """
    folder = get_member_folder(entry["name"])
    files: dict[str, list[str]] = {}
    for file in entry["files"]:
        files.setdefault(_get_target(file), []).append(file)
    names = sorted(files.keys() & list_targets().keys())
    documents = Secrets.EMBED
    if not _holds_key(directory / folder / "user-data"):
        if f"{folder}/{KEYS_DISC}" in entry["files"]:
            documents = Secrets.SPLIT
        elif KEYS in files:
            documents = Secrets.EXTERNAL
    is_default = documents == choose_document_secrets(names, None)
    if documents != Secrets.EMBED:
        # A target that was added later may embed the keys, unlike the older plain documents.
        is_default |= any(_holds_key(directory / file) for name in names for file in files[name])
    [user_data, *_] = files.get("generic", ["user-data"])
    ending = PurePosixPath(user_data).name.removeprefix("user-data")
    return {
        "targets": names,
        "secrets": None if is_default else documents,
        "document_secrets": documents,
        "encoding": next((kind for kind, end in ENDINGS.items() if end == ending), Encoding.PLAIN),
        "limit": None,
        "seed_url": None,
    }


def _get_target(file: str) -> str:
    """Return the target that a file was written for, or a name that is not a target."""
    parts = PurePosixPath(file).parts
    if parts[0] != MEMBERS:
        return parts[0]
    return parts[2] if len(parts) > 3 else "nocloud-iso" if parts[-1] == SEED else ""


def _holds_key(path: Path) -> bool:
    return path.is_file() and b"PRIVATE KEY-----" in path.read_bytes()
