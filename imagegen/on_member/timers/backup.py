"""Back up the etcd cluster with restic, and test that the newest backup can be restored.

    backup              imagegen-backup.service, as user backup: do what is due
    backup publish      after each run, as root: write metrics for node exporter
    backup now          for the operator, as root: make a backup, even if a recent one exists
    backup start-over   the same, and accept that the earlier backups are gone

A timer starts the unit on every member at random times.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from imagegen.on_member.common.contract import BackupConfig, Sample
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import open_path, write_file
from imagegen.on_member.common.paths import exists
from imagegen.on_member.timers.backup_repository import Repository
from imagegen.on_member.timers.backup_run import WEEK, BackupRun
from imagegen.on_member.timers.backup_tools import FAILURES, BackupError
from imagegen.on_member.timers.metrics import write_metrics

BACKUP_CONFIG = Path("/etc/imagegen/backup.json")
SERVICE = "imagegen-backup.service"
#: Contains the operator's request while the unit runs for it.
REQUEST = Path("/run/imagegen-backup-request")
FIRST_STATUS = 10
#: The exit status with which systemd reports that it could not load a secret.
NO_CREDENTIALS = "243"
GAUGES = (
    "future_snapshots",
    "last_success_timestamp_seconds",
    "proven_timestamp_seconds",
    "proven_keys",
)


def run_backup(config: BackupConfig, state: Path) -> int:
    """Do what is due, and return the exit status for the kind of failure."""
    signal.signal(signal.SIGINT, lambda *_: None)  # restic also gets it, and removes its lock
    work = state / "work"
    shutil.rmtree(work, ignore_errors=True)
    try:
        work.mkdir()
        os.chdir(work)
        request = REQUEST.read_text() if exists(REQUEST) else ""
        BackupRun(config, state, Repository(config)).run(request)
    except (BackupError, FailedError, OSError) as problem:
        error = problem if isinstance(problem, BackupError) else BackupError("disk", problem)
        print(error)  # `backup now` reports the last line, and stderr could overtake stdout
        return FIRST_STATUS + FAILURES.index(error.failure)
    finally:
        shutil.rmtree(work, ignore_errors=True)
    return 0


def list_samples(config: BackupConfig, gauges: dict[str, float], since: float) -> Iterator[Sample]:
    """Yield the metrics about the backups. ``since`` is when this member got its configuration."""
    # These two exist from the first day, so that alerts fire even if no backup has ever worked.
    newest, proven = (
        gauges.get(f"{name}_timestamp_seconds") for name in ("last_success", "proven")
    )
    values = {
        "due_since_timestamp_seconds": newest + config["every"] if newest else since,
        "proof_due_since_timestamp_seconds": proven + WEEK if proven else since,
        "interval_seconds": config["every"],
        "last_run_timestamp_seconds": time.time(),
    }
    return ((f"backup_{name}", {}, float(value)) for name, value in (values | gauges).items())


def publish(config: BackupConfig, state: Path) -> None:
    """Write the metrics of the run that has just ended."""
    reason = os.environ["SERVICE_RESULT"].replace("success", "")
    known = {str(FIRST_STATUS + number): failure for number, failure in enumerate(FAILURES)}
    if reason == "exit-code":  # after a timeout, the exit status is not the reason
        reason = (known | {NO_CREDENTIALS: "secrets"}).get(os.environ["EXIT_STATUS"], reason)
    samples = [
        *list_samples(config, read_gauges(state), BACKUP_CONFIG.stat().st_mtime),
        ("backup_failed", {"reason": reason}, int(bool(reason))),
    ]
    labels = {"cluster": config["cluster"], "member": config["member"]}
    write_metrics(Path(config["metrics"], "imagegen_backup.prom"), labels, samples)


def read_gauges(state: Path) -> dict[str, float]:
    """Return the metrics of the last run. Their file is untrusted: user backup can write it."""
    try:
        with os.fdopen(open_path(state / "facts.json"), "rb") as file:
            saved = json.loads(file.read(4096) or b"{}")
        return {name: float(saved[name]) for name in GAUGES if name in saved}
    except (FailedError, OSError, RecursionError, TypeError, ValueError):  # missing or damaged
        return {}


def ask_systemd(*command: str) -> subprocess.CompletedProcess[str]:
    """Run systemctl or journalctl, and capture its output."""
    return subprocess.run(command, capture_output=True, errors="replace", check=False)


def request_run(request: str) -> int:
    """Run the unit for the operator, print its messages, and return its success."""
    if os.geteuid():
        sys.exit("this command must run as root")
    # This also matches "deactivating".
    while "activating" in ask_systemd("systemctl", "is-active", SERVICE).stdout:
        time.sleep(1)  # a run that has already begun would not see the request
    ask_systemd("systemctl", "reset-failed", SERVICE)  # systemd limits frequent starts
    since = f"--since=@{time.time():.6f}"
    write_file(REQUEST, request)
    try:
        status = ask_systemd("systemctl", "start", SERVICE).returncode
    finally:
        REQUEST.unlink()
    ask_systemd("journalctl", "--sync")
    log = ask_systemd("journalctl", "--quiet", "--output=cat", since, "--identifier=backup").stdout
    # The separate etcd that tests a backup logs in JSON.
    print(*(line for line in log.splitlines() if not line.startswith("{")), sep="\n")
    return int(bool(status))


def main() -> int:
    """Run one command."""
    parser = argparse.ArgumentParser()
    parser.add_argument("command", nargs="?", choices=("publish", "now", "start-over"))
    command = parser.parse_args().command
    if command in ("now", "start-over"):
        return request_run(command)
    config, state = json.loads(BACKUP_CONFIG.read_text()), Path(os.environ["STATE_DIRECTORY"])
    if not command:
        return run_backup(config, state)
    publish(config, state)
    return 0


if __name__ == "__main__":
    sys.exit(main())
