"""Complete :mod:`imagegen.store.migration` with what only the output of an early version knows.

A store without build.json does not record how its keys travel. Without this module, a cluster that
was built with `--secrets split` would get seeds with embedded keys.
"""

import json
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Any

import yaml

from imagegen.base.paths import is_dir, is_file
from imagegen.base.problems import ImagegenError
from imagegen.base.yaml import load_untrusted_mapping
from imagegen.documents.output_names import (
    APPLY,
    CLIENT,
    KEYS,
    KEYS_DISC,
    MANIFEST,
    MEMBERS,
    SEED,
    SERVED,
    get_member_folder,
)
from imagegen.media.encodings import ENDINGS, Encoding
from imagegen.pki.model import Pki
from imagegen.session.choices import list_exposing_targets
from imagegen.session.client_files import list_shared_files
from imagegen.session.load import LoadedSpec
from imagegen.session.manifest import HINT, list_client_files, read_manifest
from imagegen.session.options import Options
from imagegen.session.seed_summary import read_settings, summarize_client_files, summarize_seed
from imagegen.session.store_guard import check_store_matches
from imagegen.specification.model import Spec
from imagegen.specification.secrets import Secrets
from imagegen.specification.software import Software
from imagegen.store.last_build import BuiltMember, Choices, LastBuild, SeedSummary
from imagegen.store.migration import add_older_members
from imagegen.store.received import Certainty, Delivery, Item, Received, ReceivedByMembers
from imagegen.store.record import ClusterRecord
from imagegen.store.state_files import BUILD, read_state
from imagegen.store.store import Store, StoreContents
from imagegen.targets.target import choose_document_secrets, list_targets


class MigratedState:
    """A store's records of builds and deliveries. Each is read only when it is needed."""

    def __init__(
        self, loaded: LoadedSpec, options: Options, store: Store, stored: StoreContents | None
    ) -> None:
        self._loaded, self._options, self._store, self._stored = loaded, options, store, stored

    @cached_property
    def _saved_build(self) -> LastBuild:
        return read_state(self._store.path, BUILD, LastBuild) or LastBuild()

    @cached_property
    def last_build(self) -> LastBuild:
        """Return what the store remembers of the last build, or else what its output shows."""
        saved = self._saved_build
        if saved.members or saved.client_files or not self._stored:
            return saved
        older = _read_older_build(self._loaded, self._options, self._store, self._stored.pki)
        return replace(older, templates=saved.templates)

    @cached_property
    def received(self) -> ReceivedByMembers:
        """Return what the members have received."""
        if not self._stored:
            return ReceivedByMembers()
        received = add_older_members(self._store, self._loaded.spec, self._stored)
        if self.last_build is self._saved_build:
            return received
        directory = self._options.output / self._store.cluster
        return _add_older_seeds(received, self._stored.record, self.last_build, directory)


def _read_older_build(loaded: LoadedSpec, options: Options, store: Store, pki: Pki) -> LastBuild:
    """Return the last build as its output shows it; an empty one if this store has no output."""
    directory = options.output / store.cluster
    try:
        manifest = read_manifest(directory) or {"members": []}
        check_store_matches(manifest if manifest["members"] else None, store, options)
    except ImagegenError:  # a build reports this, and other commands do not need the output
        return LastBuild()
    choices = {entry["name"]: _read_choices(entry, directory) for entry in manifest["members"]}
    consent = _find_consent(loaded.spec, options, choices.values())
    served = [software for software in Software if is_dir(directory / CLIENT / software)]
    names = list_client_files(manifest) | list_shared_files(served)
    files = {name: (directory / name).read_bytes() for name in names if is_file(directory / name)}
    return LastBuild(
        members={
            name: BuiltMember(
                choices=replace(chosen, consent=consent),
                seed=_read_seed(directory / get_member_folder(name)),
            )
            for name, chosen in choices.items()
        },
        served=tuple(served),
        client_files=summarize_client_files(files, pki),
    )


def _add_older_seeds(
    received: ReceivedByMembers, record: ClusterRecord, build: LastBuild, directory: Path
) -> ReceivedByMembers:
    """Return the record with the settings that an older build shows, where it has none."""
    entries = {}
    for name, member in record.built_members.items():
        entry, seed = received.find(member.member_id), build.get_seed(name)
        if entry and seed and not entry.knows_settings:
            entries[member.member_id] = _add_settings(entry, seed, directory)
    return received.update(entries)


def _add_settings(received: Received, seed: SeedSummary, directory: Path) -> Received:
    """Return a member's record with the settings of its last seed, and those applied after it."""
    seed_settings = {name: Item(value=value) for name, value in read_settings(seed).items()}
    known = replace(received, settings=seed_settings | {**received.settings}, knows_settings=True)
    with suppress(OSError, ValueError, TypeError, KeyError):
        entries = json.loads((directory / APPLY / "applied.json").read_text(encoding="utf-8"))
        applied = {e["what"]: str(e["after"]) for e in entries if e["member"] == received.name}
        # The file may be older than the seed, so it shows only what is possible.
        return known.add(Delivery(settings=applied), Certainty.POSSIBLE)
    return known


def _read_seed(folder: Path) -> SeedSummary | None:
    with suppress(OSError, ValueError, yaml.YAMLError):
        meta_data, network_config, user_data = (
            (folder / name).read_text(encoding="utf-8")
            for name in ("meta-data", "network-config", "user-data")
        )
        load_untrusted_mapping(network_config)
        seed = summarize_seed(
            load_untrusted_mapping(meta_data), network_config, load_untrusted_mapping(user_data)
        )
        return seed if read_settings(seed) else None  # otherwise the file was truncated
    return None


def _find_consent(spec: Spec, options: Options, members: Collection[Choices]) -> tuple[str, ...]:
    """Return the targets that expose the keys of all members. Only a build could write that."""
    exposing = [
        {target.name for target in list_exposing_targets(spec, built)}
        for built in (replace(options, targets=m.targets, secrets=m.secrets) for m in members)
    ]
    return tuple(sorted(set.intersection(*exposing))) if exposing else ()


def _read_choices(entry: Mapping[str, Any], directory: Path) -> Choices:
    """Return the options in a member's entry of the manifest."""
    record = entry.get("options") or guess_options(entry, directory)
    boot_arguments = directory / SERVED / entry["name"] / "boot-arguments"
    text = boot_arguments.read_text() if is_file(boot_arguments) else ""
    url = re.search(r"^ds=nocloud;s=(.+)/[^/]+/$", text, re.MULTILINE)
    try:
        return Choices(
            targets=tuple(record["targets"]),
            secrets=Secrets(record["secrets"]) if record["secrets"] else None,
            document_secrets=Secrets(record["document_secrets"]),
            encoding=Encoding(record["encoding"]),
            limit=record["limit"],
            seed_url=record["seed_url"] or (url[1] if url else None),
        )
    except KeyError, TypeError, ValueError:
        where = str(directory / MANIFEST)
        raise ImagegenError("is not a valid manifest", where=where, hint=HINT) from None


def guess_options(entry: Mapping[str, Any], directory: Path) -> dict[str, Any]:
    """Derive a member's options from its files, if its manifest lacks them.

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
    return is_file(path) and b"PRIVATE KEY-----" in path.read_bytes()
