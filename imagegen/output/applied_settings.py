"""Remember which changed settings have reached the members, and report the others in a build."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Any

from imagegen.base.problems import ImagegenError, Problem, create_note
from imagegen.cluster.cluster import Cluster
from imagegen.documents.output_names import APPLY, get_member_folder
from imagegen.output.artifacts import Artifact, write_artifacts
from imagegen.output.changes import Change, ChangeEffect, compare_member

#: The file in the folder APPLY that lists the settings which were changed over SSH.
APPLIED = PurePosixPath("applied.json")


def record_applied_settings(directory: Path, changes: Iterable[Change]) -> None:
    """Record that running members have these changes. ``directory`` is the cluster's output."""
    entries = [change.to_json() for change in changes]
    if entries:
        changed = {(entry["member"], entry["what"]) for entry in entries}
        kept = [e for e in _read_applied(directory) if (e["member"], e["what"]) not in changed]
        data = f"{json.dumps([*kept, *entries], indent=2)}\n".encode()
        write_artifacts([Artifact(path=APPLIED, data=data)], directory, APPLY, force=True)


def find_unapplied_settings(
    cluster: Cluster, files: Mapping[str, bytes], directory: Path
) -> Iterator[Problem]:
    """Return notes on settings that a build changes and running members do not receive."""
    applied = _read_applied(directory)
    unapplied = [
        change
        for member in cluster.members
        for change in _list_changed_settings(cluster, member.name, files, directory)
        if change.to_json() not in applied
    ]
    hint = (
        "run imagegen apply SPEC to update them, unless you have run their scripts already; it "
        "also lists files that you have to delete"
    )
    yield from _report(unapplied, ChangeEffect.RESTART, "may still use", hint)
    yield from find_unchangeable_settings(unapplied)


def find_unchangeable_settings(changes: Iterable[Change]) -> Iterator[Problem]:
    """Return a note on changed settings that have no effect while the member exists."""
    hint = "replace the member to change them, or restore the old values in the spec"
    yield from _report(changes, ChangeEffect.REPLACE, "still use", hint)


def _list_changed_settings(
    cluster: Cluster, name: str, files: Mapping[str, bytes], directory: Path
) -> list[Change]:
    """Return a member's settings that differ from the last build, unless first boot runs again."""
    user_data = f"{get_member_folder(name)}/user-data"
    old = directory / user_data
    changes: list[Change] = []
    if user_data in files and old.is_file() and old.read_bytes() != files[user_data]:
        with suppress(ImagegenError):  # the build replaces an unreadable file
            changes = list(compare_member(cluster, name, files, directory))
    if any(change.effect is ChangeEffect.FIRST_BOOT for change in changes):
        return []
    return [change for change in changes if change.what.startswith("ETCD_")]


def _read_applied(directory: Path) -> list[dict[str, Any]]:
    """Return the recorded changes. A missing or damaged file has none."""
    with suppress(OSError, ValueError, TypeError, AttributeError):
        entries = json.loads((directory / APPLY / APPLIED).read_text())
        return [entry for entry in entries if entry.keys() >= {"member", "what"}]
    return []


def _report(
    changes: Iterable[Change], effect: ChangeEffect, verb: str, hint: str
) -> Iterator[Problem]:
    unapplied = [change for change in changes if change.effect is effect]
    if unapplied:
        yield create_note(
            ", ".join(dict.fromkeys(change.member for change in unapplied)),
            f"running members {verb} the old values of: "
            + ", ".join(dict.fromkeys(change.what for change in unapplied)),
            hint,
        )
