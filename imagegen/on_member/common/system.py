"""Ask systemd and etcd's programs, and read their answers."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from datetime import datetime

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.processes import get_last_line, run_program


def run_systemctl(*arguments: str) -> str:
    """Run systemctl and return its output; raise FailedError if it fails."""
    status, output = run_program("systemctl", *arguments)
    if status:
        raise FailedError(f"systemctl {' '.join(arguments)}: {get_last_line(output)}")
    return output


def show_unit(unit: str, *properties: str) -> dict[str, str]:
    """Return properties of a systemd unit."""
    output = run_systemctl("show", f"--property={','.join(properties)}", unit)
    return dict.fromkeys(properties, "") | dict(
        line.split("=", 1) for line in output.splitlines() if "=" in line
    )


def restart_program() -> None:
    """Start this program again: it forgets all answers, and releases the peer port for etcd."""
    os.execv(sys.executable, [sys.executable, "-I", *sys.argv])  # noqa: S606 - this program


def backoff(pause: float, longest: float) -> Iterator[float]:
    """Yield increasing pauses without end, up to the longest."""
    while True:
        yield pause
        pause = min(pause * 1.5, longest)


def parse_time(text: str) -> float:
    """Convert an RFC 3339 time to seconds since the epoch."""
    # Before 3.11, Python does not accept Z for UTC.
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def parse_version(text: str) -> tuple[int, ...]:
    """Convert a version such as ``3.4.23`` or ``3.6.0-rc.1`` to numbers for comparisons."""
    return tuple(int(part) for part in text.partition("-")[0].split("."))


def get_etcd_version(program: str = "etcd") -> tuple[int, ...]:
    """Return the version of an etcd program, by default the one on PATH."""
    try:
        _, output = run_program(program, "--version")
        output = output.partition("\n")[0]  # such as "etcd Version: 3.4.23"
        return parse_version(output.rpartition(" ")[2])
    except (OSError, ValueError) as problem:
        output = getattr(problem, "strerror", None) or f"unexpected output {output!r}"
        raise FailedError(f"{program} --version: {output}", "use a build for this CPU") from None
