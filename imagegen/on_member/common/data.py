"""Examine etcd's data directory, and give it to etcd's user."""

from __future__ import annotations

import os
import pwd
import re
import sys
from pathlib import Path

from imagegen.on_member.common.contract import FirstBootConfig, Storage
from imagegen.on_member.common.files import open_path
from imagegen.on_member.common.paths import exists, list_matching
from imagegen.on_member.common.progress import Progress
from imagegen.on_member.common.start_errors import StrangeDataError

#: The file of the module `kept_state`. It is trusted only as long as it belongs to root.
KEPT_STATE = "imagegen.json"


def has_separate_data(config: FirstBootConfig) -> bool:
    """Tell whether etcd's data is on its own disk, and can therefore outlive the root disk."""
    return bool(config["data_disk"] or "mounts" in config)


def has_data(config: Storage) -> bool:
    """Tell whether etcd has ever started on this machine, which creates a WAL."""
    return bool(list_wal_files(config))


def has_lost_wal(config: Storage) -> bool:
    """Tell whether etcd's database exists without its WAL. Creating a new WAL would lose writes."""
    data = Path(config["data_dir"])
    database = Path(data, "member/snap/db")
    if not exists(database) or exists(Path(data, "restored")):  # left by an interrupted `restore`
        return False
    # A failed first start also leaves a database, but without members.
    with database.open("rb") as file:
        return any(b"peerURLs" in line for line in file)


def list_wal_files(config: Storage) -> list[Path]:
    """Return the files of etcd's WAL, the oldest first."""
    return list_matching(Path(config["wal_dir"] or Path(config["data_dir"], "member/wal")), "*.wal")


def check_owner(config: FirstBootConfig, progress: Progress) -> None:
    """Refuse the data of another member, as on its disk or on a clone of its machine.

    etcd would run as that member, or give its name and addresses to this one. If no WAL file
    shows its owner, starting is harmless: etcd 3.4 to 3.7 then exit, and first boot compares
    the running member's ID before it reports this member as healthy.
    """
    for path in reversed(list_wal_files(config)):
        try:
            owner = read_wal_owner(path)
            break
        except (OSError, ValueError) as problem:
            sys.stderr.write(f"imagegen: cannot read the member ID in {path}: {problem}\n")
    else:
        return
    expected = int(config["member_id"], 16), int(config["cluster_id"], 16)
    if owner[1] == expected[1] and f"{owner[0]:x}" in config.get("earlier_ids", ()):
        raise StrangeDataError(
            f"{path.parent} contains old data from before this member was replaced",
            "see: imagegen docs seeds use-a-machine-again",
        )
    if owner != expected:
        names = {int(member["member_id"], 16): member["name"] for member in config["others"]}
        raise StrangeDataError(
            f"{path.parent} belongs to {names.get(owner[0], 'an unknown member')} "
            f"(member {owner[0]:x} of cluster {owner[1]:x}), not to {config['member']} "
            f"(member {expected[0]:x} of cluster {expected[1]:x})",
            "attach this member's own disk, or move this disk to its member. Do not"
            " wipe this disk: it may hold the only copy",
        )
    if progress.read().get("state") == "refused":
        # At an earlier start, this member was refused because of another member's data.
        progress.enter("start")
        state = "healthy" if exists(progress.finished) else "starting"
        progress.report(state, "this member's own data is back", final=True)


def read_wal_owner(path: Path) -> tuple[int, ...]:
    """Return the member ID and the cluster ID in a WAL file.

    Its second record (etcd, server/storage/wal) is a protobuf message of type 1 with a
    checksum and, as its data, these two numbers.

    Raises:
        ValueError: the file does not contain them.
    """
    with path.open("rb") as file:
        head = file.read(64)
    number = rb"([\x80-\xff]*[\0-\x7f])"
    match = re.search(
        rb"\x08\x01\x10%b\x1a.\x08%b\x10%b" % (number, number, number), head, re.DOTALL
    )
    if not match:
        problem = "not an etcd WAL" if head.strip(b"\0") else "empty"
        raise ValueError(f"{problem} ({path.stat().st_size} bytes)")
    return tuple(
        sum((byte & 127) << 7 * place for place, byte in enumerate(digits))
        for digits in match.groups()[1:]
    )


def hand_over(config: FirstBootConfig, progress: Progress) -> None:  # noqa: ARG001 - a step
    """Give etcd's user its keys and directories; the user exists only after the installation."""
    user = pwd.getpwnam(config["owner"])
    for file in config["owned"]:
        key = open_path(file["path"])
        os.fchown(key, user.pw_uid, user.pw_gid)
        os.fchmod(key, int(file["mode"], 8))
        os.close(key)
    disk = config["data_disk"] or {}
    for directory in filter(None, (disk.get("mount_point"), config["data_dir"], config["wal_dir"])):
        give_directory(directory, user.pw_uid, user.pw_gid)


def give_directory(directory: str | Path, uid: int, gid: int) -> None:
    """Create a directory if it is missing, and give a user exclusive access to its content."""
    top = open_path(directory, create=True)
    os.fchmod(top, 0o700)
    if os.fstat(top).st_uid != uid:
        # On a data disk of an earlier machine, everything may belong to the user's former ID.
        # The top directory changes last, so that an interrupted change is repeated after a power
        # cut.
        for _, folders, files, folder in os.fwalk(".", topdown=False, dir_fd=top):
            for name in {*folders, *files} - {KEPT_STATE}:
                os.chown(name, uid, gid, dir_fd=folder, follow_symlinks=False)
        os.fchown(top, uid, gid)
    os.close(top)
