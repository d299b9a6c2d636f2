"""Make a running member a member of a new cluster that starts from a snapshot.

The new cluster has another ID, so its members and those of the old one reject each other. At most
one of the two has a quorum, and the members can change one after another. The old data is moved
aside, not deleted. A repeated run continues an interrupted one.
"""

from __future__ import annotations

import json
import os
import pwd
import shutil
import sys
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.certificates import read_file
from imagegen.on_member.common.contract import RestoreConfig, ScriptResult
from imagegen.on_member.common.copies import hash_file
from imagegen.on_member.common.data import give_directory, has_data, list_wal_files, read_wal_owner
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import open_path, write_file
from imagegen.on_member.common.snapshot import activate_snapshot, unpack_snapshot
from imagegen.on_member.common.system import run_program, run_systemctl
from imagegen.on_member.scripts.script import announce, run_script
from imagegen.on_member.scripts.settings import change_settings, list_changed_settings

#: While this file exists, etcd does not start, not even after a reboot.
BARRIER = Path("/etc/systemd/system/etcd.service.d/90-imagegen-restore.conf")


def restore_in_place(config: RestoreConfig, folder: Path, _: bool) -> ScriptResult:
    """Replace this member's data and identity, and start etcd without waiting for a quorum."""
    # A release's etcdutl is linked there, and sudo may have left it out of PATH.
    os.environ["PATH"] = f"/usr/local/bin:{os.environ.get('PATH', os.defpath)}"
    if is_restored(config):
        announce(config, "the snapshot is already in place")
    else:
        file = find_snapshot(config, folder)
        check_free_space(Path(config["data_dir"]), file)
        stop_etcd(config)
        try:
            unpack_snapshot(config, file)
        except FailedError as failure:
            if has_data(config):  # the old data is still in place
                start_etcd(config)
            if "panic:" in str(failure):
                raise FailedError(str(failure), "the snapshot is damaged: use another") from None
            raise
        change_identity(config)
        keep_old_data(config)
        activate_snapshot(config)
    Path(config["snapshot"]["file"]).unlink(missing_ok=True)
    start_etcd(config)
    for kept in filter(Path.exists, list_kept_folders(config)):
        announce(config, f"warning: the old data is in {kept}; delete it when no longer needed")
    announce(config, "done")
    return {"state": "done"}


def is_restored(config: RestoreConfig) -> bool:
    """Tell whether the WAL, which a restore writes last, belongs to the new cluster."""
    with suppress(IndexError, OSError, ValueError):
        return read_wal_owner(list_wal_files(config)[-1])[1] == int(config["cluster_id"], 16)
    return False


def find_snapshot(config: RestoreConfig, folder: Path) -> Path:
    """Return the file with the expected digest: next to the script, or where imagegen puts it."""
    snapshot = config["snapshot"]
    for file in (*sorted(folder.glob("*.db")), Path(snapshot["file"])):
        if file.is_file() and hash_file(file) == snapshot["sha256"]:
            return file
    raise FailedError(
        f"no snapshot with SHA-256 {snapshot['sha256']} was found",
        f"copy it to {folder / 'snapshot.db'}, then run this script again",
    )


def check_free_space(data: Path, file: Path) -> None:
    """Check that the new database and its WAL fit beside the old data."""
    needed, free = file.stat().st_size + (200 << 20), shutil.disk_usage(data).free
    if free < needed and not Path(data, "restored").exists():
        raise FailedError(f"{data} has {free >> 20} MiB free, but needs {needed >> 20} MiB")


def stop_etcd(config: RestoreConfig) -> None:
    """Stop etcd, which could start as an empty member with incomplete data, and lock its user out.

    Otherwise another process of that user could replace root's new files with links.
    """
    announce(config, "stopping etcd")
    write_file(BARRIER, "[Unit]\n# imagegen is restoring a snapshot.\nConditionPathExists=!/\n")
    run_systemctl("daemon-reload")
    run_systemctl("stop", "etcd")
    for folder in list_folders(config):
        descriptor = open_path(folder, create=True)
        os.fchown(descriptor, 0, 0)
        os.fchmod(descriptor, 0o700)
        os.close(descriptor)


def list_folders(config: RestoreConfig) -> list[str]:
    """Return the data directory, and a separate WAL directory."""
    return [folder for folder in (config["data_dir"], config["wal_dir"]) if folder]


def start_etcd(config: RestoreConfig) -> None:
    """Give etcd's user its directories, and let etcd start again."""
    announce(config, "starting etcd")
    user = pwd.getpwnam(config["owner"])
    for folder in reversed(list_folders(config)):
        give_directory(folder, user.pw_uid, user.pw_gid)
    BARRIER.unlink(missing_ok=True)
    run_systemctl("daemon-reload")
    # First boot may still be waiting, with the old configuration. Plain members do not have it.
    run_program("systemctl", "try-restart", "imagegen-firstboot")
    run_systemctl("start", "--no-block", "etcd")


def change_identity(config: RestoreConfig) -> None:
    """Give the new IDs to etcd and to imagegen's programs on this member."""
    announce(config, f"changing to cluster {config['cluster_id']}")
    if changes := list_changed_settings(config):
        change_settings(config, changes)
    Path(config["saved_settings"]).unlink(missing_ok=True)  # they belong to the old cluster
    for path, fields in config["fields"].items():
        if Path(path).exists():
            write_file(
                Path(path), json.dumps(json.loads(read_file(path)) | fields, indent=1) + "\n"
            )


def list_kept_folders(config: RestoreConfig) -> list[Path]:
    """Return where the old data stays: in the data directory, and in a separate WAL directory."""
    return [Path(folder, f"before-{config['cluster_id']}") for folder in list_folders(config)]


def keep_old_data(config: RestoreConfig) -> None:
    """Move the old data aside. What an interrupted run has already moved stays as it is."""
    announce(config, "moving the old data aside")
    old = [
        [Path(config["data_dir"], "member")],
        *([list_wal_files(config)] if config["wal_dir"] else []),
    ]
    for paths, kept in zip(old, list_kept_folders(config), strict=True):
        for path in paths:
            if path.exists() and not (kept / path.name).exists():
                folder = open_path(kept, create=True)
                os.fchmod(folder, 0o700)
                os.rename(path, path.name, dst_dir_fd=folder)
                os.close(folder)
    os.sync()


if __name__ == "__main__":
    sys.exit(run_script(restore_in_place))
