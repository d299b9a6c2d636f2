#!/usr/bin/python3
"""Back up the etcd cluster with restic, and test that the newest backup can be restored.

A timer starts this program on every member at random times. The program checks in the repository
when this cluster was last backed up, and when a backup was last tested. It then does only what is
due. `backup publish` runs as root afterwards, and writes metrics for node exporter.
"""

import hashlib
import json
import mmap
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from datetime import datetime
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NoReturn

CONFIG = json.loads(Path("/etc/imagegen/backup.json").read_text())
HOST, TAG = f"--host={CONFIG['cluster']}", f"cluster-id={CONFIG['cluster_id']}"
STATE = Path(os.environ["STATE_DIRECTORY"])
WORK = STATE / "work"  # exists only during a run; restic stores this path in each backup
SOCKETS = {"listen-client": 1, "advertise-client": 1, "listen-peer": 2}  # Unix sockets in WORK
FAILURES = ("repository", "etcd", "disk", "backup", "proof")  # they have the exit statuses 10 to 14
Snapshot = tuple[float, str, dict[str, str]]  # time, ID and tags of a backup


def fail(failure: str, reason: object) -> NoReturn:
    """Exit with the status for this kind of failure, and print the reason to the journal."""
    print(f"{failure}: {reason}", file=sys.stderr)
    sys.exit(10 + FAILURES.index(failure))


def run(failure: str, *command: str, may_fail: bool = False, **options: Any) -> Any:
    """Run a program and return its result. End this run if the program fails."""
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "timeout": 120} | options
    try:
        done = subprocess.run(command, text=True, check=False, **options)  # noqa: S603
    except (FileNotFoundError, subprocess.TimeoutExpired) as problem:
        fail(failure, problem)
    if done.returncode and not may_fail:
        fail(failure, f"{command[0]}: {done.stderr.strip()}")
    return done


def restic(failure: str, *arguments: str, **options: Any) -> Any:
    """Run restic. It gets the repository and its password from the environment."""
    sftp = os.path.expandvars(CONFIG["sftp_command"])
    return run(failure, "restic", *arguments, *(sftp and ("-o", f"sftp.command={sftp}")), **options)


def read_repository() -> tuple[list[Snapshot], list[Snapshot]]:
    """Return this cluster's backups, and the proofs of tested backups, the newest ones last."""
    listing = restic("repository", "snapshots", "--json", "--no-lock", f"--tag={TAG}")
    snapshots: list[Snapshot] = []
    for item in json.loads(listing.stdout) or ():
        tags = dict(tag.partition("=")[::2] for tag in item["tags"])
        snapshots.append((datetime.fromisoformat(item["time"]).timestamp(), item["id"], tags))
    known = sorted(s for s in snapshots if s[0] < time.time() + 300)  # skip dates in the future
    backups = [item for item in known if "proof-of" not in item[2]]
    proofs = [item for item in known if "proof-of" in item[2]]
    facts: dict[str, Any] = {"future_snapshots": len(snapshots) - len(known)}
    if backups:
        facts["last_success_timestamp_seconds"] = backups[-1][0]
    for _, _, tags in proofs[-1:]:
        facts |= {"proven_timestamp_seconds": tags["backup-time"], "proven_keys": tags["keys"]}
    (STATE / "facts.json").write_text(json.dumps(facts))
    return backups, proofs


def is_due(snapshots: list[Snapshot], interval: int) -> bool:
    """Tell whether the newest snapshot is missing or too old."""
    return not snapshots or time.time() - snapshots[-1][0] > 0.9 * interval


def check_space(needed: int) -> None:
    """Exit if less than a tenth of the disk would remain free."""
    disk = shutil.disk_usage(WORK)
    if disk.free - needed < disk.total / 10:
        fail("disk", f"{disk.free:,} bytes are free, and {needed:,} bytes are needed")


def back_up(file: Path) -> None:
    """Save a snapshot of this member's data, and upload it to the repository."""
    run("etcd", "etcdctl", "endpoint", "health")  # without a quorum, the data may be outdated
    before = json.loads(run("etcd", "etcdctl", "endpoint", "status").stdout)[0]["Status"]
    if (cluster_id := f"{int(before['header']['cluster_id']):x}") != CONFIG["cluster_id"]:
        # With the other cluster's tag, this backup would be mistaken for one of its backups.
        fail("etcd", f"this member is in cluster {cluster_id}, not {CONFIG['cluster_id']}")
    check_space(before["dbSize"])
    run("etcd", "etcdctl", "snapshot", "save", str(file), timeout=1800)
    with file.open("rb") as data, mmap.mmap(data.fileno(), 0, prot=mmap.PROT_READ) as content:
        if hashlib.sha256(memoryview(content)[:-32]).digest() != content[-32:]:
            fail("etcd", "the snapshot is damaged")
    after = json.loads(run("etcd", "etcdctl", "endpoint", "status").stdout)[0]["Status"]
    revisions = f"{before['header']['revision']}-{after['header']['revision']}"
    tags = f"{TAG},member={CONFIG['member']},revisions={revisions},size={file.stat().st_size}"
    restic("backup", "unlock", may_fail=True)  # removes only the locks of runs that have ended
    restic("backup", "backup", HOST, f"--tag={tags}", str(file), timeout=None)
    file.unlink()  # free the disk space for the test of the backup
    if CONFIG["keep"]:  # append-only servers reject this, and delete old backups themselves
        forget = ("forget", "--prune", f"--tag={TAG}", *CONFIG["keep"])
        restic("backup", *forget, may_fail=True, timeout=None)
    print(f"saved revision {revisions}")


def read_metrics() -> dict[str, str]:
    """Return the metrics of the test etcd. No login is needed, even if the backup has users."""
    connection = HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect("localhost:1")
    connection.request("GET", "/metrics")
    lines = connection.getresponse().read().decode().splitlines()
    return dict(line.rsplit(" ", 1) for line in lines if line[0] != "#")


def prove(backup: Snapshot, file: Path) -> None:
    """Test a backup: restore it, start a separate etcd with it, and record the number of keys."""
    made, number, tags = backup
    check_space(2 * int(tags["size"]) + (200 << 20))
    tried = STATE / "tried"
    if tried.exists() and tried.read_text() == number:
        fail("proof", f"backup {number[:8]} has already failed on this member")
    with file.open("wb") as data:
        restic("proof", "dump", "--no-lock", number, str(file), stdout=data, timeout=None)
    tried.write_text(number)  # written before the test, which may crash this machine
    tool = "etcdutl" if shutil.which("etcdutl") else "etcdctl"
    run("proof", tool, "snapshot", "restore", str(file), "--data-dir=data", timeout=900)
    file.unlink()
    urls = [f"--{name}-urls=unix://localhost:{port}" for name, port in SOCKETS.items()]
    command = ("etcd", "--data-dir=data", "--force-new-cluster", "--logger=zap", *urls)
    etcd = subprocess.Popen(command)  # noqa: S603
    metrics, deadline = {"etcd_server_has_leader": "0"}, time.time() + 1800
    while metrics["etcd_server_has_leader"] != "1":
        if etcd.poll() is not None or time.time() > deadline:
            fail("proof", "etcd did not start with this backup")
        time.sleep(1)
        with suppress(OSError):
            metrics = read_metrics()
    etcd.terminate()
    revision = int(float(metrics["etcd_debugging_mvcc_current_revision"]))
    keys = int(float(metrics["etcd_debugging_mvcc_keys_total"]))
    first, last = map(int, tags["revisions"].split("-"))
    if not first <= revision <= last:
        fail("proof", f"backup {number[:8]} has revision {revision}, not {first} to {last}")
    tried.unlink()
    proof = f"--tag={TAG},proof-of={number[:8]},backup-time={made},keys={keys}"
    restic("proof", "backup", HOST, proof, "--stdin", "--stdin-filename=proof", input=f"{keys}\n")
    print(f"restored backup {number[:8]}: revision {revision}, {keys} keys")


def publish(directory: Path) -> None:
    """Write the metrics, if this machine has node exporter."""
    reason = os.environ["SERVICE_RESULT"].replace("success", "")
    known = {"243": "secrets"} | {str(10 + n): failure for n, failure in enumerate(FAILURES)}
    if reason == "exit-code":  # after a timeout, the exit status is not the reason
        reason = known.get(os.environ["EXIT_STATUS"], reason)
    facts = {"interval_seconds": CONFIG["every"], "last_run_timestamp_seconds": time.time()}
    with suppress(OSError, ValueError):  # the file may be missing or damaged
        facts |= json.loads((STATE / "facts.json").read_text())
    label = f'cluster="{CONFIG["cluster"]}"'
    lines = [f"imagegen_backup_{name}{{{label}}} {float(value)}\n" for name, value in facts.items()]
    lines.append(f'imagegen_backup_failed{{{label},reason="{reason}"}} {int(bool(reason))}\n')
    if directory.is_dir():
        new = directory / "imagegen_backup.new"  # node exporter reads only *.prom
        new.write_text("".join(lines))
        new.chmod(0o644)
        new.replace(new.with_suffix(".prom"))


def main() -> None:
    """Back up the cluster, and test the newest backup, if it is time to do so."""
    signal.signal(signal.SIGINT, lambda *_: None)  # restic also gets it, and removes its lock
    shutil.rmtree(WORK, ignore_errors=True)
    try:
        WORK.mkdir()
        os.chdir(WORK)
        if CONFIG["creates_repository"]:  # two members would create two keys
            restic("repository", "init", may_fail=True)  # fails if the repository exists
        backups, proofs = read_repository()
        if is_due(backups, CONFIG["every"]):
            back_up(WORK / "etcd.db")
            backups, proofs = read_repository()
        if backups and is_due(proofs, 7 * 24 * 3600):
            prove(backups[-1], WORK / "etcd.db")
            read_repository()
    except OSError as problem:
        fail("disk", problem)
    finally:
        shutil.rmtree(WORK, ignore_errors=True)


if __name__ == "__main__":
    publish(Path(CONFIG["metrics"])) if sys.argv[1:] else main()
