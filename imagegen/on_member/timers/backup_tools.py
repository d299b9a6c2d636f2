"""Run the programs that make a backup, and name the ways in which a backup can fail."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

from imagegen.on_member.common.restic_messages import hide_secrets

#: The reasons in the metrics. They have the exit statuses from 10 on, so add new ones at the end.
FAILURES = ("repository", "etcd", "disk", "backup", "proof", "gone", "damaged", "data", "retention")


class BackupError(Exception):
    """The failure of a run, with one of the FAILURES and a message for the journal."""

    def __init__(self, failure: str, message: object) -> None:
        super().__init__(f"{failure}: {message}")
        self.failure, self.message = failure, str(message)


def run_tool(failure: str, *command: str, **options: Any) -> str:
    """Run a program and return its output. Raise BackupError if it fails."""
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "timeout": 120} | options
    try:
        done = subprocess.run(command, text=True, check=False, **options)
        if not done.returncode:
            return str(done.stdout)
        message = done.stderr
    except FileNotFoundError as problem:
        raise BackupError(failure, problem) from None
    except subprocess.TimeoutExpired as problem:
        complaints = (problem.stderr or b"no output").decode(errors="replace")
        message = "timed out: " + complaints.strip().rpartition("\n")[2]
    # On one line, because `backup now` reports the last line, and restic's first has the cause.
    message = " ".join(hide_secrets(message, os.environ).split())
    raise BackupError(failure, f"{command[0]}: {message}")


def get_etcd_environment() -> dict[str, str]:
    """Return the variables for etcd's programs. The operator's, such as a proxy, are for restic."""
    return {k: v for k, v in os.environ.items() if k == "PATH" or k.startswith("ETCDCTL_")}


def check_space(folder: Path, needed: int) -> None:
    """Check that a tenth of the disk would remain free."""
    disk = shutil.disk_usage(folder)
    if disk.free - needed < disk.total / 10:
        raise BackupError("disk", f"{disk.free:,} bytes free; needs {needed:,} + 10% of the disk")
