"""Compare where this member keeps its data with the spec, which may have been edited since."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.certificates import read_file
from imagegen.on_member.common.contract import ScriptConfig, Storage
from imagegen.on_member.common.paths import exists, list_matching, locate
from imagegen.on_member.common.system import show_unit


def list_other_directories(
    present: Mapping[str, str], spec: Storage
) -> Iterator[tuple[str, str, str]]:
    """Yield the name, the member's value and the spec's value of each directory that differs."""
    if not present.get("ETCD_DATA_DIR"):
        return  # etcd gets its settings in a way that this script cannot read
    usual_wal = f"{spec['data_dir']}/member/wal"
    directories = {"ETCD_DATA_DIR": spec["data_dir"], "ETCD_WAL_DIR": spec["wal_dir"] or ""}
    for name, in_spec in directories.items():
        on_member = present.get(name, "")
        if not is_same_directory(on_member or usual_wal, in_spec or usual_wal):
            yield name, on_member, in_spec


def is_same_directory(first: str, second: str) -> bool:
    """Tell whether two paths lead to the same place, also through a link or a bind mount."""
    with suppress(OSError):  # a lost directory is what a restore repairs
        return Path(first).samefile(second)
    return Path(first).resolve() == Path(second).resolve()


def list_forgotten_mounts(config: ScriptConfig, data_dir: Path) -> list[str]:
    """Return the mount points of etcd's data whose unit would not start at the next boot."""
    points = []
    for unit in list_matching(locate(config, "etc/systemd/system"), "*.mount"):
        where = re.search(r"(?m)^Where=(.+)", read_file(unit).decode(errors="replace"))
        if not where or not data_dir.is_relative_to(Path(where[1])):
            continue
        state = show_unit(unit.name, "ActiveState", "RequiredBy", "WantedBy", "TriggeredBy")
        # The disk would hide data that is in this directory without it.
        may_have_data = state["ActiveState"] == "active" or not exists(data_dir / "member")
        if may_have_data and not (state["RequiredBy"] or state["WantedBy"] or state["TriggeredBy"]):
            points.append(where[1])
    return points
