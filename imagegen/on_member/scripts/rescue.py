"""Make a snapshot from a member's data directory, although its etcd does not answer.

After a start without a quorum, etcd does not serve clients. Its database alone may lack the last
writes, which are only in the WAL. So this program lets etcd apply the WAL in a copy of the data
directory, as a cluster of one member (--force-new-cluster). The member's own files do not change.

That etcd listens on Unix sockets in a private directory, and has no certificates. So neither
clients nor other members can connect to it, and it cannot connect to them.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO

from imagegen.on_member.common.contract import ScriptConfig, ScriptResult
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.system import get_last_line
from imagegen.on_member.scripts.rescue_wal import commit_all_entries
from imagegen.on_member.scripts.script import announce, run_script
from imagegen.on_member.scripts.settings import read_variables

DATABASE = "member/snap/db"
#: etcd takes the name of a Unix socket from a URL's host and port.
CLIENT_SOCKET, PEER_SOCKET = "localhost:2379", "localhost:2380"
#: Seconds for etcd to read its WAL and a large database from a slow disk.
START_TIMEOUT = 600
COPY_ATTEMPTS = 3
REVISION = re.compile(rb"^etcd_debugging_mvcc_current_revision (\S+)", re.MULTILINE)


def rescue(config: ScriptConfig, _folder: Path, _option: bool) -> ScriptResult:
    """Write a snapshot to TMPDIR or /var/tmp, and print its path and revision."""
    settings = dict(line.split("=", 1) for line in read_variables(Path(config["settings"])))
    data_dir = Path(settings["ETCD_DATA_DIR"])
    if not (data_dir / DATABASE).exists():
        hint = "if the member has a separate disk for its data, mount it first"
        raise FailedError(f"{data_dir} does not contain a database", hint)
    files = list_data_files(data_dir, Path(settings.get("ETCD_WAL_DIR") or data_dir / "member/wal"))
    parent = Path(os.environ.get("TMPDIR") or "/var/tmp")  # noqa: S108 - /tmp may be in memory
    check_free_space(parent, files)
    with tempfile.TemporaryDirectory(prefix="imagegen-rescue-", dir=parent) as folder:
        copy = Path(folder)
        copy_data_files(files, copy)
        try:
            revision = apply_wal(copy, settings, data_dir.stat())
        except (FailedError, OSError) as failure:
            announce(config, f"warning: {failure}")
            announce(config, "warning: the snapshot may lack the last writes. Keep this disk")
            revision, database = "unknown", data_dir / DATABASE
        else:
            database = copy / DATABASE
        snapshot = write_snapshot_file(database, parent, config["member"])
    announce(config, f"wrote {snapshot} with revision {revision}")
    return {"state": "done", "snapshot": str(snapshot)}


def list_data_files(data_dir: Path, wal_dir: Path) -> dict[str, Path]:
    """Return the files that etcd needs, by their path in the copy. The database is the first."""
    snapshots = sorted((data_dir / "member/snap").glob("*.snap*"))
    return {
        DATABASE: data_dir / DATABASE,
        **{f"member/snap/{path.name}": path for path in snapshots},
        **{f"member/wal/{path.name}": path for path in sorted(wal_dir.glob("*.wal"))},
    }


def check_free_space(parent: Path, files: dict[str, Path]) -> None:
    """Check that the copy, etcd's next WAL file and the snapshot fit into a directory."""
    sizes = [path.stat().st_size for path in files.values()]
    needed, free = sum(sizes) + sizes[0] + 2**27, shutil.disk_usage(parent).free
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


def apply_wal(copy: Path, settings: dict[str, str], owner: os.stat_result) -> str:
    """Let etcd apply the WAL to the database in the copy, and return the resulting revision."""
    wal_files = sorted(copy.glob("member/wal/*.wal"))
    if not wal_files:
        raise FailedError("this member has a database, but no WAL")
    commit_all_entries(wal_files[-1])
    for path in (*copy.rglob("*"), copy):
        os.chown(path, owner.st_uid, owner.st_gid)
    deadline = time.monotonic() + START_TIMEOUT
    with tempfile.TemporaryFile() as log, run_etcd_alone(copy, settings, owner, log) as etcd:
        while etcd.poll() is None and time.monotonic() < deadline:
            # etcd answers only after it has applied all entries.
            with suppress(OSError):
                revision = REVISION.search(fetch_metrics(copy / CLIENT_SOCKET))
                time.sleep(0.5)  # etcd writes its database every 100 ms, even if it is killed next
                return str(int(float(revision[1]))) if revision else "unknown"
            time.sleep(0.2)
        log.seek(0)
        output = log.read().decode(errors="replace")
    reason = next((line for line in output.splitlines() if "panic" in line), get_last_line(output))
    raise FailedError(f"etcd does not start with a copy of the data: {reason[:300]}")


@contextmanager
def run_etcd_alone(
    copy: Path, settings: dict[str, str], owner: os.stat_result, log: Any
) -> Iterator[subprocess.Popen[bytes]]:
    """Run etcd with the copy as a cluster of its own. It saves its database when it stops."""
    kept = ("ETCD_NAME", "ETCD_QUOTA_BACKEND_BYTES", "ETCD_UNSUPPORTED_ARCH")
    environment = {name: settings[name] for name in kept if name in settings}
    command = (
        *("etcd", "--force-new-cluster", f"--data-dir={copy}"),
        f"--listen-peer-urls=unix://{PEER_SOCKET}",
        f"--listen-client-urls=unix://{CLIENT_SOCKET}",
        f"--advertise-client-urls=unix://{CLIENT_SOCKET}",
    )
    with subprocess.Popen(
        command,
        cwd=copy,
        env={"PATH": os.environ["PATH"], **environment},
        user=owner.st_uid,
        group=owner.st_gid,
        extra_groups=(),
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=log,
    ) as etcd:
        try:
            yield etcd
        except BaseException:
            etcd.kill()
            raise
        etcd.terminate()


def fetch_metrics(path: Path) -> bytes:
    """Return the metrics of the etcd at a Unix socket."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(5)
        connection.connect(str(path))
        connection.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
        with connection.makefile("rb") as response:
            answer = response.read()
    if not answer:
        raise ConnectionResetError
    return answer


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
    sys.exit(run_script(rescue))
