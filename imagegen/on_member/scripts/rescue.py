"""Make a snapshot from a member's data directory, although its etcd does not answer.

After a start without a quorum, etcd does not serve clients. Its database alone may lack the last
writes, which are only in the WAL. So this program lets etcd apply the WAL in a copy of the data
directory, as a cluster of one member (--force-new-cluster). The member's own files do not change.

The result is read before it is offered: etcd starts even with a database that has lost its keys.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

from imagegen.on_member.common.contract import ChangeConfig, LogPosition, ScriptConfig, ScriptResult
from imagegen.on_member.common.data import read_wal_owner
from imagegen.on_member.common.database import Contents
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.paths import exists, list_matching
from imagegen.on_member.scripts.rescue_etcd import apply_wal
from imagegen.on_member.scripts.rescue_wal import (
    find_last_entry,
    has_unread_data,
    join_without_snapshots,
)
from imagegen.on_member.scripts.script import announce, run_script
from imagegen.on_member.scripts.settings import read_variables
from imagegen.on_member.scripts.stamp import describe_newer_change

DATABASE = "member/snap/db"
COPY_ATTEMPTS = 3


def rescue(config: ChangeConfig, _folder: Path, before_restore: bool) -> ScriptResult:
    """Write a snapshot to TMPDIR or /var/tmp, and print its path and what it contains."""
    settings = read_variables(Path(config["settings"]))
    data_dir, wal_dir = find_folders(settings, before_restore=before_restore)
    files, owner = list_data_files(data_dir, wal_dir), Path(settings["ETCD_DATA_DIR"]).stat()
    parent = Path(os.environ.get("TMPDIR") or "/var/tmp")  # noqa: S108 - /tmp may be in memory
    check_free_space(parent, files)
    with tempfile.TemporaryDirectory(prefix="imagegen-rescue-", dir=parent) as folder:
        copy = Path(folder)
        copy_data_files(files, copy)
        wal_files = sorted(copy.glob("member/wal/*.wal"))
        position = describe_wal(config, wal_files)
        database = copy / DATABASE
        if not recover(config, copy, files, partial(apply_wal, copy, settings, owner)):
            announce(
                config,
                "warning: the snapshot may lack recent writes. Keep this disk",
                kind="incomplete-rescue",
            )
            position, database = None, data_dir / DATABASE
        contents = read_contents(database)
        snapshot = write_snapshot_file(database, parent, config["member"])
    if config["stamp"]["known"] and (change := describe_newer_change(config)):
        advice = "before you build a new cluster, run: imagegen store catch-up SPEC --ssh"
        announce(config, f"warning: the store lacks a change ({change}); {advice}", "old-store")
    announce(config, f"keys: {'not known' if contents.keys is None else contents.keys}")
    if position:
        announce(config, f"last entry: term {position['term']}, index {position['index']}")
        announce(config, "compare rescued snapshots by term, then index; the highest wins")
    announce(config, f"wrote {snapshot} with revision {contents.revision}")
    return {"state": "done", "snapshot": snapshot, "position": position}


def find_folders(settings: dict[str, str], *, before_restore: bool) -> tuple[Path, Path]:
    """Return the data and WAL directories, or the folders that the last restore has kept."""
    data_dir, kept = Path(settings["ETCD_DATA_DIR"]), ""
    if before_restore:
        folders = sorted(
            list_matching(data_dir, "before-*"), key=lambda path: path.lstat().st_mtime
        )
        if not folders:
            raise FailedError(f"{data_dir} does not contain any pre-restore data")
        kept = folders[-1].name
    if not exists(data_dir / kept / DATABASE):
        hint = "if the member has a separate disk for its data, mount it first"
        raise FailedError(f"{data_dir / kept} does not contain a database", hint)
    own_wal = settings.get("ETCD_WAL_DIR")
    return data_dir / kept, Path(own_wal, kept) if own_wal else data_dir / kept / "member/wal"


def describe_wal(config: ScriptConfig, wal_files: Sequence[Path]) -> LogPosition | None:
    """Return where a WAL ends, if it is readable. Warn if a part of it is not."""
    if wal_files and has_unread_data(wal_files[-1]):
        message = f"{wal_files[-1].name} has data after its last intact record"
        announce(
            config,
            f"warning: {message}, so the snapshot may lack writes. Keep this disk",
            kind="damaged-wal",
        )
    with suppress(LookupError, ValueError, TypeError):
        term, index = find_last_entry(wal_files)
        return {"cluster_id": f"{read_wal_owner(wal_files[0])[1]:x}", "term": term, "index": index}
    return None


def recover(
    config: ScriptConfig, copy: Path, files: dict[str, Path], apply: Callable[[], None]
) -> bool:
    """Bring the database in the copy up to date, or build it again. Return whether that worked."""
    try:
        apply()
        read_contents(copy / DATABASE)
    except (FailedError, OSError) as failure:
        announce(config, f"warning: {failure}")
    else:
        return True
    with suppress(FailedError, OSError, LookupError, TypeError):
        if restart_from_wal(copy, files):
            announce(config, "rebuilding the database from the WAL, which has the full history")
            apply()
            read_contents(copy / DATABASE)
            return True
    return False


def restart_from_wal(copy: Path, files: dict[str, Path]) -> bool:
    """Replace the copy with only the member's WAL. Return False if that is not complete."""
    os.chown(copy, os.geteuid(), os.getegid())  # etcd's user has had it, and may have left links
    shutil.rmtree(copy / "member")
    copy_data_files(files, copy)
    wal_files, joined = sorted(copy.glob("member/wal/*.wal")), copy / "member/joined"
    is_complete = join_without_snapshots(wal_files, joined)
    for path in (*wal_files, *copy.glob("member/snap/*")):
        path.unlink()
    if is_complete:
        joined.rename(copy / f"member/wal/{0:016x}-{0:016x}.wal")
    return is_complete


def read_contents(database: Path) -> Contents:
    """Read a database, which must be intact and have keys."""
    hint = "keep this disk, and rescue another member or use a backup"
    try:
        with open_without_links(database) as file:
            contents = Contents(file)
    except ValueError as problem:
        raise FailedError(
            f"the database is damaged: {problem}", hint, kind="damaged-database"
        ) from None
    if contents.keys == 0:
        raise FailedError("the database does not have any keys", hint)
    return contents


def list_data_files(data_dir: Path, wal_dir: Path) -> dict[str, Path]:
    """Return the files that etcd needs, by their path in the copy. The database is the first."""
    snapshots = list_matching(data_dir / "member/snap", "*.snap*")
    return {
        DATABASE: data_dir / DATABASE,
        **{f"member/snap/{path.name}": path for path in snapshots},
        **{f"member/wal/{path.name}": path for path in list_matching(wal_dir, "*.wal")},
    }


def check_free_space(parent: Path, files: dict[str, Path]) -> None:
    """Check that the copy, etcd's next WAL file and the snapshot fit into a directory."""
    sizes = [path.stat().st_size for path in files.values()]
    needed, free = (
        sum(sizes) + max(sizes[0], sum(sizes[1:])) + 2**27,
        shutil.disk_usage(parent).free,
    )
    if free < needed:
        raise FailedError(
            f"{parent} has {free >> 20} MiB free, but the snapshot needs {needed >> 20} MiB",
            "choose another directory: sudo TMPDIR=DIRECTORY sh apply.sh",
        )


def copy_data_files(files: dict[str, Path], copy: Path) -> None:
    """Copy the files while the database does not change. etcd only appends to its WAL."""
    for _ in range(COPY_ATTEMPTS):
        changed = files[DATABASE].stat().st_mtime_ns
        for name, path in files.items():
            (copy / name).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with open_without_links(path) as source, (copy / name).open("wb") as target:
                shutil.copyfileobj(source, target)
        if files[DATABASE].stat().st_mtime_ns == changed:
            return
    hint = "stop etcd on this member first, or run: imagegen snapshot save SPEC FILE"
    raise FailedError("etcd keeps changing its database", hint)


def open_without_links(path: Path) -> BinaryIO:
    """Open a file of etcd's user, and prevent that user from redirecting root to another file."""
    return os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW), "rb")


def write_snapshot_file(database: Path, parent: Path, member: str) -> str:
    """Write a database and its SHA-256, as etcd sends a snapshot. Return the file's path."""
    descriptor, path = tempfile.mkstemp(prefix=f"imagegen-{member}-", suffix=".db", dir=parent)
    digest = hashlib.sha256()
    try:
        with open_without_links(database) as source, os.fdopen(descriptor, "wb") as target:
            while piece := source.read(2**20):
                digest.update(piece)
                target.write(piece)
            target.write(digest.digest())
            target.flush()
            os.fsync(descriptor)
            # The user of sudo can then fetch the file with scp.
            os.fchown(descriptor, int(os.environ.get("SUDO_UID", "0")), -1)
    except BaseException:
        Path(path).unlink()
        raise
    return path


if __name__ == "__main__":
    sys.exit(run_script(rescue, "before-restore"))
