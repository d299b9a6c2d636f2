"""Understand why apt has failed."""

from __future__ import annotations

import re

from imagegen.on_member.common.processes import run_program


def repair_dpkg(output: str) -> bool:
    """Complete an installation that a power cut interrupted. Return whether apt asked for that."""
    is_interrupted = "dpkg --configure -a" in output
    if is_interrupted:
        run_program("dpkg", "--force-confdef,confold", "--configure", "-a")
    return is_interrupted


def describe_apt_error(status: int, output: str) -> str:
    """Return the first and the last problem in apt's output."""
    lines = dict.fromkeys(output.splitlines())
    problems = [line for line in lines if line.startswith(("E: ", "W: "))]
    message = "; ".join([*problems[:1], *problems[1:][-1:]]) or f"apt-get: exit status {status}"
    # The URL of a mirror may contain a password.
    return re.sub(r"//[^/\s]*@", "//", message)
