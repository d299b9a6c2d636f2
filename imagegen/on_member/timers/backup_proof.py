"""Test a snapshot: restore it, and start a separate etcd with it, without a network port."""

from __future__ import annotations

import shutil
import socket
import subprocess
import time
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from imagegen.on_member.common.shared_crl import ask_for_lease, find_crls
from imagegen.on_member.timers.backup_tools import BackupError, get_etcd_environment, run_tool

#: The Unix sockets of that etcd, in the working directory.
SOCKETS = {"listen-client": 1, "advertise-client": 1, "listen-peer": 2}
START_TIMEOUT = 1800


def count_restored_keys(file: Path, revisions: str) -> int:
    """Start etcd with a snapshot, check its revision, and return its number of keys."""
    tool, environment = "etcdutl" if shutil.which("etcdutl") else "etcdctl", get_etcd_environment()
    shutil.rmtree("data", ignore_errors=True)  # a run that frees space can have two tests
    run_tool(
        "proof",
        tool,
        "snapshot",
        "restore",
        str(file),
        "--data-dir=data",
        env=environment,
        timeout=900,
    )
    file.unlink()
    urls = [f"--{name}-urls=unix://localhost:{port}" for name, port in SOCKETS.items()]
    command = ("etcd", "--data-dir=data", "--force-new-cluster", "--logger=zap", *urls)
    with subprocess.Popen(command, env=environment) as etcd:
        try:
            metrics, own_keys = wait_for_leader(etcd), count_own_keys()
        finally:
            etcd.kill()
    revision = int(float(metrics["etcd_debugging_mvcc_current_revision"]))
    first, last = map(int, revisions.split("-"))
    if not first <= revision <= last:
        raise BackupError("proof", f"backup is at revision {revision}, expected {first}-{last}")
    return int(float(metrics["etcd_debugging_mvcc_keys_total"])) - own_keys


def wait_for_leader(etcd: subprocess.Popen[bytes]) -> dict[str, str]:
    """Wait until the separate etcd has elected itself, and return its metrics."""
    metrics, deadline = {"etcd_server_has_leader": "0"}, time.monotonic() + START_TIMEOUT
    while metrics["etcd_server_has_leader"] != "1":
        if etcd.poll() is not None or time.monotonic() > deadline:
            raise BackupError("proof", "etcd did not start from this backup")
        time.sleep(1)
        with suppress(OSError):
            metrics = read_metrics()
    return metrics


def read_metrics() -> dict[str, str]:
    """Return the metrics of the separate etcd. No login is needed, even if the backup has users."""
    connection = connect_socket("listen-client")
    connection.request("GET", "/metrics")
    lines = connection.getresponse().read().decode().splitlines()
    return dict(line.rsplit(" ", 1) for line in lines if line[0] != "#")


def count_own_keys() -> int:
    """Return the number of keys in which the backup has a CRL. They are not a part of the data."""
    with suppress(OSError, HTTPException):
        return len(find_crls(ask_for_lease(connect_socket("listen-peer"))[1]))
    return 0


def connect_socket(name: str) -> HTTPConnection:
    """Connect to one of the sockets of the separate etcd."""
    connection = HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(f"localhost:{SOCKETS[name]}")
    return connection
