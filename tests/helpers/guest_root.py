"""Run a member's scripts below a temporary directory, so that they cannot change this machine."""

import os
import re
import subprocess
from pathlib import Path

#: The start of an absolute path. Scripts may use /dev/null and the programs of this machine.
_ABSOLUTE_PATH = re.compile(
    r"(?<![\w./}])(?!/dev/null\b|(/usr)?/s?bin/)"
    r"(?=/(boot|dev|etc|home|lib|media|mnt|opt|proc|root|run|srv|sys|tmp|usr|var)\b)"
)
#: Programs that change a machine without a path in their arguments.
_SYSTEM_PROGRAMS = ("apt-get", "apt-mark", "dpkg", "systemctl", "systemd-run", "useradd")


class GuestRoot:
    """A directory that replaces / for the scripts of a member."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.locate("/dev").mkdir(parents=True)
        for name in _SYSTEM_PROGRAMS:
            self.add_program(name, f"echo '{name} is not available in this test' >&2; exit 127")

    def locate(self, path: str) -> Path:
        """Return the location of a member's file."""
        return self._directory / path.lstrip("/")

    def write(self, path: str, text: str) -> Path:
        """Create a member's file with its parent directories, and return its location."""
        file = self.locate(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def add_program(self, name: str, script: str) -> None:
        """Replace a program of this machine with a shell script."""
        self.write(f"/bin/{name}", f"#!/bin/sh\n{self.relocate(script)}\n").chmod(0o755)

    def run(self, script: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a shell script with its absolute paths moved below the directory."""
        file = self.write("/script.sh", self.relocate(script))
        environment = os.environ | {"PATH": f"{self.locate('/bin')}:{os.environ['PATH']}"}
        return subprocess.run(
            ["sh", file, *arguments],
            cwd=self._directory,
            env=environment,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )

    def run_commands(self, commands: list[str]) -> None:
        """Run the ``bootcmd`` or ``runcmd`` of a cloud-config. Each command must succeed."""
        for script in commands:
            done = self.run(script)
            assert done.returncode == 0, done.stderr

    def relocate(self, script: str) -> str:
        """Return a text with its absolute paths moved below the directory."""
        return _ABSOLUTE_PATH.sub(lambda _: str(self._directory), script)
