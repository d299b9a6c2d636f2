"""Find settings that would make cloud-init format a disk that has etcd's data.

cloud-init runs `disk_setup` and `fs_setup` again for each new instance-id.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from imagegen.specification.model import DataDisk
from imagegen.specification.partial_spec import SettingProblem, create_seed_error, create_warning
from imagegen.specification.yaml_nodes import Path

_LOSS = (
    "cloud-init can erase etcd's data whenever the instance-id changes (for example, when you"
    " increment `generation`)"
)


class _Erasure(NamedTuple):
    """A setting that erases a device even if it has a file system."""

    path: Path
    device: str
    label: str
    hint: str


def check_erased_disks(
    config: Mapping[str, Any], data_disk: DataDisk | None, directories: Collection[str]
) -> Iterator[SettingProblem]:
    """Report settings of extra_user_data that erase the data disk or one of etcd's directories."""
    mounts = {
        _resolve(entry[0], config): str(entry[1])
        for _, entry in _enumerate(config.get("mounts"))
        if isinstance(entry, list) and len(entry) > 1
    }
    holders = [name for name, point in mounts.items() if holds_directory(point, directories)]
    if data_disk:
        holders += [data_disk.device, f"LABEL={data_disk.label}"]
    for erasure in _list_erasures(config):
        path = ("extra_user_data", *erasure.path)
        names = [erasure.device, *_list_labels(erasure, config)]
        if any(_overlap(name, holder) for name in names for holder in holders):
            yield create_seed_error(path, f"formats etcd's disk again: {_LOSS}", erasure.hint)
        elif any(_may_be_same(erasure.device, holder) for holder in holders) and not any(
            _overlap(name, mounted) for name in names for mounted in mounts
        ):
            message = f"if {erasure.device} is another name for etcd's disk, {_LOSS}"
            hint = (
                "use the same kind of path for both disks, such as /dev/disk/by-id/ID, so that"
                f" imagegen can compare them. Alternatively, {erasure.hint}"
            )
            yield create_warning(path, message, hint)


def _list_erasures(config: Mapping[str, Any]) -> Iterator[_Erasure]:
    for name, layout in _enumerate(config.get("disk_setup")):
        if isinstance(layout, dict) and layout.get("overwrite"):
            path = ("disk_setup", name, "overwrite")
            yield _Erasure(path, _resolve(name, config), "", "write `overwrite: false`")
    for index, entry in _enumerate(config.get("fs_setup")):
        if not isinstance(entry, dict):
            continue
        device, label = _get_device(entry, config), str(entry.get("label") or "")
        changes = {"overwrite": "false"} if entry.get("overwrite") else {}
        # With `partition: none`, cloud-init does not look for a file system at all.
        if str(entry.get("partition", "")).lower() == "none":
            changes["partition"] = "auto"
        if changes:
            hint = "write " + " and ".join(f"`{key}: {value}`" for key, value in changes.items())
            yield _Erasure(("fs_setup", index, min(changes)), device, label, hint)


def _list_labels(erasure: _Erasure, config: Mapping[str, Any]) -> Iterator[str]:
    """Yield the labels of the file systems that are erased, as `mounts` names them."""
    if erasure.label:
        yield f"LABEL={erasure.label}"
    for _, entry in _enumerate(config.get("fs_setup")) if erasure.path[0] == "disk_setup" else ():
        if isinstance(entry, dict) and _overlap(_get_device(entry, config), erasure.device):
            yield f"LABEL={entry.get('label')}"


def _enumerate(value: object) -> list[tuple[Any, Any]]:
    if isinstance(value, dict):
        return list(value.items())
    return list(enumerate(value)) if isinstance(value, list) else []


def _get_device(entry: Mapping[str, Any], config: Mapping[str, Any]) -> str:
    """Return the disk or partition that an entry of `fs_setup` formats."""
    device, partition = _resolve(entry.get("device"), config), str(entry.get("partition"))
    return f"{device}.{partition}" if partition.isdecimal() and int(partition) else device


def _resolve(value: object, config: Mapping[str, Any]) -> str:
    """Return a device's path or label. A partition may follow after a dot, as in data.1."""
    name = re.sub("^/dev/disk/by-label/", "LABEL=", str(value))
    alias, dot, partition = name.partition(".")
    name = str(dict(_enumerate(config.get("device_aliases"))).get(alias, alias)) + dot + partition
    return name if name.startswith("/") or "=" in name else f"/dev/{name}"


def _split_partition(name: str) -> tuple[str, str]:
    match = re.fullmatch(r"(/dev/.*?)(?:\.|-part|(?<=[0-9])p)([0-9]+)", name) or re.fullmatch(
        r"(/dev/x?[hsv]d[a-z]+)([0-9]+)", name
    )
    return (match[1], match[2]) if match else (name, "")


def _overlap(first: str, second: str) -> bool:
    """Tell whether two names are for the same device, or for a disk and its partition.

    The second one may be a pattern.
    """
    (disk, partition), (other_disk, other_partition) = map(_split_partition, (first, second))
    # The end of a name such as pci-0000:00:05.0 only looks like a partition.
    if fnmatchcase(first, second) or fnmatchcase(disk, second):
        return True
    return fnmatchcase(disk, other_disk) and (
        partition == other_partition or "" in (partition, other_partition)
    )


def _may_be_same(device: str, other: str) -> bool:
    """Tell whether two different names are of different kinds, such as by ID and by letter."""
    is_other_kind = PurePosixPath(device).parent != PurePosixPath(other).parent
    return is_other_kind and not other.startswith("LABEL=")


def holds_directory(mount_point: str, directories: Collection[str]) -> bool:
    """Tell whether a mount contains one of the directories, or a part of one."""
    point = PurePosixPath(mount_point)
    paths = map(PurePosixPath, directories)
    return any(path.is_relative_to(point) or point.is_relative_to(path) for path in paths)
