"""A person's machine on the LAN, on which the commands of the manual run as printed."""

import os
import pty
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.conftest import ROOT, require_program
from tests.harness.virtual.testbed import Testbed

from .drill import require
from .logins import prepare_ssh


class Workstation:
    """Has its own home directory and SSH key, and an empty working directory."""

    def __init__(self, testbed: Testbed, name: str) -> None:
        self._network = testbed.network
        # The scenarios of one run share the testbed, and may use the same names.
        self.home = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=testbed.work))
        self.folder, self._programs = self.home / "demo", self.home / "bin"
        self.folder.mkdir()
        self.public_key = prepare_ssh(self._programs)
        for program, command in {
            "imagegen": f"{sys.executable} -m imagegen",
            "scp": f"/usr/bin/scp -F {self._programs}/ssh-config",
            "restic": require_program("restic-0.18"),
        }.items():
            self.install(program, command)
        # Like ssh, ssh-keygen would take root's list of known hosts instead of the one in $HOME.
        choose_list = f'[ "$1" != -R ] || set -- "$@" -f {self._programs}/known-hosts'
        self.install("ssh-keygen", f"sh -c '{choose_list}; exec /usr/bin/ssh-keygen \"$@\"' sh")

    def install(self, program: str, command: str) -> None:
        (self._programs / program).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (self._programs / program).chmod(0o755)

    @property
    def output(self) -> Path:
        return self.folder / "out/demo"

    def forget_host_keys(self) -> None:
        (self._programs / "known-hosts").unlink()

    def try_typing(self, *commands: str) -> subprocess.CompletedProcess[str]:
        """Run commands in one terminal until one fails, and answer their questions with yes."""
        script = "\n".join(('cd "$0"', *commands))
        path = f"PATH={self._programs}:{os.environ['PATH']}"
        shell = ("env", path, f"PYTHONPATH={ROOT}", f"HOME={self.home}", "bash", "-ec", script)
        keyboard, terminal = pty.openpty()
        try:
            os.write(keyboard, b"yes\n" * len(commands))
            return subprocess.run(
                self._network.lan.enter_command(*shell, str(self.folder)),
                stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                timeout=1800, check=False,
            )  # fmt: skip
        finally:
            os.close(keyboard)
            os.close(terminal)

    def type(self, *commands: str) -> str:
        """Run commands that must succeed, and return their output."""
        done = self.try_typing(*commands)
        require(done.returncode == 0, "\n".join((*commands, done.stdout)))
        return done.stdout
