"""Run another program of the machine."""

from __future__ import annotations

import os
import subprocess


def run_program(*command: str) -> tuple[int, str]:
    """Run a program without a terminal; return its exit status and its output."""
    done = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env={**os.environ, "DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C.UTF-8"},
        encoding="utf-8",
        errors="replace",
        check=False,
    )
    return done.returncode, done.stdout


def get_last_line(text: str) -> str:
    """Return the last line of an output, where most programs print the reason of a failure."""
    return text.strip().rpartition("\n")[2] or "no output"
