"""Find the disks, mounts and directories of an existing machine that etcd cannot use."""

from __future__ import annotations

import os
import pwd
import re
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from imagegen.on_member.common.contract import FirstBootConfig, SuitabilityConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.paths import exists, list_matching, locate
from imagegen.on_member.firstboot.data_disk import (
    NOT_BLANK,
    compose_mkfs,
    is_zero,
    list_disks,
    list_mount_points,
    read_signatures,
)

#: The folders in which a restore keeps the earlier data. etcd does not read them.
KEPT_BY_RESTORE = "before-*"
USE_VOLUME = (
    "a mounted volume does not need `data_disk`: remove that setting, and set"
    " `etcd.data_directory` to a directory on the volume"
)


def list_data_directories(member: Mapping[str, Any]) -> list[str]:
    """Return the directories that first boot gives to etcd's user, with their content."""
    mount_point = (member.get("data_disk") or {}).get("mount_point")
    directories = (member.get("data_dir"), member.get("wal_dir"), mount_point)
    return list(dict.fromkeys(filter(None, directories)))


def find_used_directories(
    member: FirstBootConfig, present: Mapping[str, Any]
) -> Iterator[FailedError]:
    """Yield the directories whose content etcd would take over. Another check reports data."""
    own = list_data_directories(member)
    harmless = ("lost+found", "member", "*.wal", KEPT_BY_RESTORE, *own)
    for directory in own:
        entries = list_matching(Path(directory), "*")
        is_used = any(not any(map(entry.match, harmless)) for entry in entries)
        if is_used and directory not in list_data_directories(present):
            yield FailedError(f"{directory} is not empty", "choose another directory in the spec")


def read_mount_points(member: FirstBootConfig, table: str) -> set[Path]:
    """Return the mount points in a file with the format of fstab."""
    path = locate(member, table)
    text = path.read_text(errors="replace") if exists(path) else ""
    points = re.findall(r"(?m)^[ \t]*[^#\s]\S*[ \t]+(/\S+)", text)
    return {Path(point.replace("\\040", " ")) for point in points}


def find_missing_mounts(member: FirstBootConfig) -> Iterator[FailedError]:
    """Yield the entries of fstab that would hide etcd's files after the next boot."""
    mounted = read_mount_points(member, "proc/mounts")
    paths = [Path(path).resolve() for path in (*list_data_directories(member), *member["files"])]
    for point in map(Path.resolve, sorted(read_mount_points(member, "etc/fstab") - mounted)):
        if point not in mounted and any(path.is_relative_to(point) for path in paths):
            message = (
                f"{point} is in /etc/fstab, but is not mounted, and would later hide etcd's files"
            )
            yield FailedError(message, "mount it, or choose another directory in the spec")


def find_disk_obstacles(
    member: FirstBootConfig, present: Mapping[str, Any]
) -> Iterator[FailedError]:
    """Yield why first boot could not format and mount the data disk."""
    if not (disk := member["data_disk"]):
        return
    point = Path(disk["mount_point"]).resolve()
    earlier_point = (present.get("data_disk") or {}).get("mount_point")
    taken = read_mount_points(member, "etc/fstab")
    if disk["mount_point"] != earlier_point:
        taken |= read_mount_points(member, "proc/mounts")
    if point in taken:
        yield FailedError(f"this machine already mounts a volume at {point}", USE_VOLUME)
        return
    choose = "name a blank disk in `data_disk.device`; `lsblk --fs` lists the disks"
    devices = list_disks(disk["device"])
    if len(devices) != 1:
        yield FailedError(f"{len(devices)} disks match {disk['device']}", choose)
    elif others := {*list_mount_points(devices[0])} - {str(earlier_point)}:
        yield FailedError(f"{devices[0]} is mounted at {min(others)}", USE_VOLUME)
    elif not is_blank_or_own(member, devices[0]):
        hint = f"{NOT_BLANK}. If it is the wrong one, {choose}"
        if not read_signatures(devices[0]):
            hint += f". If it is new, format it: {' '.join(compose_mkfs(member, devices[0]))}"
        yield FailedError(f"{devices[0]} is not blank", hint)


def is_blank_or_own(member: FirstBootConfig, device: str) -> bool:
    """Tell whether first boot would format a disk, or has formatted it."""
    disk = member["data_disk"]
    if signatures := read_signatures(device):
        return [(s["type"], s["label"]) for s in signatures] == [
            (disk["filesystem"], disk["label"])
        ]
    return exists(Path(member["state_dir"], "formatting")) or is_zero(Path(device))


def find_closed_directories(config: SuitabilityConfig) -> Iterator[FailedError]:
    """Yield the directories in which root cannot write, or which etcd's user cannot enter."""
    member = config["member"]
    own = [Path(directory).resolve() for directory in list_data_directories(member)]
    written = (*own, *(Path(path).parent for path in config["paths"]))
    for folder in sorted({next(filter(exists, (path, *path.parents))) for path in written}):
        if not (folder.is_dir() and os.access(folder, os.W_OK)):
            hint = "make it one; the spec can move only the data and the certificates"
            yield FailedError(f"{folder} is not a writable directory", hint)
    used = [*own, *(Path(path).resolve() for path in member["tls"].values())]
    if member["install"].get("version"):
        used += (locate(member, "opt/etcd"), locate(member, "usr/local/bin/etcd"))
    for folder in sorted({parent for path in used for parent in path.parents} - {*own}):
        is_on_machine = locate(member, "") in folder.parents and exists(folder)
        if is_on_machine and not can_enter(member["owner"], folder):
            hint = "allow that with `chmod o+x`, or choose another directory in the spec"
            yield FailedError(f"user {member['owner']} cannot enter {folder}", hint)


def can_enter(user_name: str, folder: Path) -> bool:
    """Tell whether a folder's mode admits a user, who may not exist yet."""
    status, permission = folder.stat(), stat.S_IXOTH
    with suppress(KeyError):
        user = pwd.getpwnam(user_name)
        if status.st_uid == user.pw_uid:
            permission = stat.S_IXUSR
        elif status.st_gid in os.getgrouplist(user_name, user.pw_gid):
            permission = stat.S_IXGRP
    return bool(status.st_mode & permission)
