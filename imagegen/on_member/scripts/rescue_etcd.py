"""Let etcd apply the WAL in the copy of a data directory.

That etcd listens on Unix sockets in a private directory, and has no certificates. So neither
clients nor other members can connect to it, and it cannot connect to them.
"""

from __future__ import annotations

import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.processes import get_last_line
from imagegen.on_member.scripts.rescue_wal import commit_all_entries

#: etcd takes the name of a Unix socket from a URL's host and port.
CLIENT_SOCKET, PEER_SOCKET = "localhost:2379", "localhost:2380"


#: Seconds for etcd to read its WAL and a large database from a slow disk.
START_TIMEOUT = 600


def apply_wal(copy: Path, settings: dict[str, str], owner: os.stat_result) -> None:
    """Let etcd apply the WAL to the database in the copy."""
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
                fetch_metrics(copy / CLIENT_SOCKET)
                time.sleep(0.5)  # etcd writes its database every 100 ms, even if it is killed next
                return
            time.sleep(0.2)
        log.seek(0)
        output = log.read().decode(errors="replace")
    raise FailedError(f"etcd failed to start on a copy of the data: {find_reason(output)[:300]}")


def find_reason(output: str) -> str:
    """Return why etcd has ended. Other lines can contain the word panic, such as in options."""
    lines = output.splitlines()
    panics = [line for line in lines if line.startswith(("panic:", "fatal error:"))]
    fatal = [line for line in lines if '"level":"fatal"' in line or '"level":"panic"' in line]
    return [*panics, *fatal, get_last_line(output)][0]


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
