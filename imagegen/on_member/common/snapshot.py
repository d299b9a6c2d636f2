"""Create the data directory of a new cluster from a snapshot."""

from __future__ import annotations

import os
import shutil
import time
from pathlib import Path

from imagegen.on_member.common.contract import FirstBootConfig, RestoredMember
from imagegen.on_member.common.copies import copy_from_disk, hash_file
from imagegen.on_member.common.data import give_directory, has_data
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import open_new_file, open_path
from imagegen.on_member.common.paths import exists, locate
from imagegen.on_member.common.processes import get_last_line, run_program
from imagegen.on_member.common.progress import ASK_EVERY, Progress


def take_snapshot(config: FirstBootConfig, progress: Progress) -> None:
    """Wait for the snapshot with the expected digest."""
    snapshot = config["snapshot"]
    if has_data(config):
        return
    file, disk = Path(snapshot["file"]), None
    if snapshot["disk"]:
        disk = locate(config, f"dev/disk/by-label/{snapshot['disk']}")
    while not exists(file) or hash_file(file) != snapshot["sha256"]:
        if disk and exists(disk):
            problem = copy_from_disk(disk, file, Path(config["state_dir"], "disk"))
        else:
            problem = f"no disk labelled {disk.name}" if disk else f"{file} is missing"
        if exists(file) and hash_file(file) != snapshot["sha256"]:
            problem = f"{file} does not have SHA-256 {snapshot['sha256']}"
        if problem:
            hint = "attach snapshot.iso" if disk else "copy the snapshot to that path, as root"
            progress.report("waiting", f"snapshot: {problem}", hint)
            time.sleep(ASK_EVERY)


def restore(config: FirstBootConfig, progress: Progress) -> None:
    """Create the data directory from the snapshot."""
    snapshot = config["snapshot"]
    file = Path(snapshot["file"])
    if not exists(file) or hash_file(file) != snapshot["sha256"]:
        raise FailedError(
            f"{file} does not have SHA-256 {snapshot['sha256']}",
            "to retry the restore, run: systemctl restart imagegen-firstboot",
        )
    progress.report("starting", f"restoring {file}")
    unpack_snapshot(config, file)
    # The start check has found neither a WAL nor a database that was ever used.
    remove_leftover(Path(config["data_dir"], "member"))
    activate_snapshot(config)
    file.unlink()


def unpack_snapshot(config: RestoredMember, file: Path) -> None:
    """Create this member's new data in the folder `restored` of the data directory."""
    snapshot, restored = config["snapshot"], Path(config["data_dir"], "restored")
    tool = shutil.which("etcdutl") or shutil.which("etcdctl")
    if not tool:
        raise FailedError(
            "cannot restore the snapshot: neither etcdutl nor etcdctl is installed",
            "use an image that has either tool, or add a package that has one to install.packages",
        )
    remove_leftover(restored)
    flags = {
        "name": config["member"],
        "initial-cluster": snapshot["initial_cluster"],
        "initial-cluster-token": snapshot["token"],
        "initial-advertise-peer-urls": config["peer_url"],
        "data-dir": restored,
    }
    if snapshot["bump_revision"]:
        flags |= {"bump-revision": snapshot["bump_revision"], "mark-compacted": "true"}
    options = [f"--{name}={value}" for name, value in flags.items()]
    status, output = run_program(tool, "snapshot", "restore", str(file), *options)
    if status:
        reason = get_last_line(output.partition("\ngoroutine ")[0])  # a panic precedes its stack
        raise FailedError(f"{Path(tool).name} snapshot restore: {reason}")


def activate_snapshot(config: RestoredMember) -> None:
    """Move the new data to its vacant place. The WAL comes last, and makes it valid."""
    data = Path(config["data_dir"])
    restored = data / "restored"
    owner = data.stat().st_uid, data.stat().st_gid
    give_directory(restored, *owner)
    # The WAL directory may be on another disk.
    wal = Path(config["wal_dir"] or Path(data, "member/wal"))
    log = Path(restored, "wal")
    Path(restored, "member/wal").replace(log)
    Path(restored, "member").replace(Path(data, "member"))
    give_directory(wal, *owner)
    for part in sorted(log.iterdir()):
        os.sync()  # the database has to be on the disk before the WAL makes it valid
        with (
            os.fdopen(open_path(part), "rb") as source,
            open_new_file(wal / part.name, 0o600, owner) as copy,
        ):
            shutil.copyfileobj(source, copy)
    shutil.rmtree(restored)


def remove_leftover(path: Path) -> None:
    """Remove the leftovers of an interrupted restore, or a link that etcd's user has created."""
    if path.is_symlink():
        path.unlink()
    shutil.rmtree(path, ignore_errors=True)
