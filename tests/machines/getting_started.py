"""Follow docs/getting-started.md as typed, from a checkout to a healthy cluster.

Every command comes from the page, or from that of the lab, its hypervisor. The commands for
a running cluster are typed in the lab's network. The others do not have a network, unless they
install packages.
"""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from unittest import mock

from imagegen.lab.lab import open_running_lab
from imagegen.lab.programs import PACKAGES
from tests.conftest import ROOT
from tests.docs.pages import list_shell_lines, read
from tests.harness.virtual.host import BootError, install_packages, run
from tests.harness.virtual.testbed import Testbed

from .selection import TRIXIE, NeedsVm, Scenarios

PAGE = Path("docs/getting-started.md")
#: The commands that use the package index or the mirror, or that enter the lab by themselves.
_ON_THE_HOST = ("pip ", "imagegen lab ")
#: The commands that change the shell, and so precede each later command.
_LASTING = re.compile(r"(?:^|&& )((?:\.|cd) \S+)$")


def list_commands(members: int) -> list[str]:
    """Return the commands of the page, for a cluster with this many members."""
    before, _, after = read(PAGE).partition("## Start over")[0].partition("## New VMs")
    *lab_up, lab_down = list_shell_lines(read(Path("docs/lab.md")))
    lines = (*list_shell_lines(before), *lab_up, *list_shell_lines(after), lab_down)
    return [re.sub(r"--members \d+", f"--members {members}", line) for line in lines]


class Shell:
    """The user's shell, which starts in the checkout."""

    def __init__(self, checkout: Path, lab: Path) -> None:
        self._checkout, self._lab = checkout, lab
        self._lasting: list[str] = []
        self.has_lab = False

    def type(self, command: str) -> None:
        """Print a command and run it."""
        print(f"$ {command}", flush=True)
        self.has_lab |= command.startswith("imagegen lab up")
        script = "\n".join((*self._lasting, command))
        arguments = (*self._select_network(command), "bash", "-ec", script)
        if status := subprocess.run(arguments, cwd=self._checkout, check=False).returncode:
            raise BootError(f"{PAGE}: exit status {status} from {shlex.quote(command)}")
        self.has_lab &= not command.startswith("imagegen lab down")
        self._lasting += _LASTING.findall(command)

    def _select_network(self, command: str) -> Sequence[str]:
        if command.startswith(_ON_THE_HOST):
            return ()
        if self.has_lab:
            return open_running_lab(self._lab).lan.enter_command()
        return ("unshare", "--net")


def getting_started(testbed: Testbed) -> str:
    """Type the commands for one member, in a clone of the last commit."""
    commands, home = list_commands(members=1), testbed.work / "home"
    install_packages(sorted({*PACKAGES.values(), "etcd-client"} - {"qemu-system-arm"}))
    run("git", "clone", "--quiet", str(ROOT), str(home / "imagegen"))
    (home / ".ssh").mkdir(mode=0o700)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(home / ".ssh/id_ed25519"))
    # The python3 of .ci/tools is for the members' scripts, and too old for imagegen.
    (home / "bin").mkdir()
    (home / "bin/python3").symlink_to(Path(sys.executable).resolve())
    variables = {
        # The images that the lab has created are cached here.
        "XDG_CACHE_HOME": os.environ.get("XDG_CACHE_HOME", str(Path.home() / ".cache")),
        "HOME": str(home),
        "PATH": f"{home}/bin:{os.environ['PATH']}",
    }
    shell = Shell(home / "imagegen", home / "demo/lab")
    with mock.patch.dict(os.environ, variables):
        try:
            for command in commands:
                shell.type(command)
        finally:
            if shell.has_lab:
                shell.type("imagegen lab down")
    return f"all {len(commands)} commands succeeded"


SCENARIOS = [Scenarios("lab", [TRIXIE], {"getting-started": getting_started}, NeedsVm.LAB)]
