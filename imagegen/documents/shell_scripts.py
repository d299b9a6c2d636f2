"""Read the shell scripts that run on members over SSH.

A script is passed to `sh -c` as text, so it also runs on a machine whose /tmp has `noexec`.
"""

import shlex
from functools import cache

from imagegen.documents.program import SOURCES


@cache
def read_shell_script(name: str) -> str:
    """Return a script of imagegen/on_member/shell without its comments, which sudo would log."""
    lines = (SOURCES / "shell" / f"{name}.sh").read_text(encoding="utf-8").splitlines(keepends=True)
    return "".join(line for line in lines if not line.lstrip().startswith("#"))


def compose_shell_command(name: str, *arguments: str) -> tuple[str, ...]:
    """Return the command that runs a script with these arguments."""
    return ("sh", "-c", read_shell_script(name), "sh", *arguments)


def compose_shell_program(name: str, *arguments: str) -> str:
    """Return a script with its arguments as one text, for a shell that is started without any."""
    return f"set -- {shlex.join(arguments)}\n{read_shell_script(name)}"
