"""An etcd cluster, control-plane machines, and an operator who types the commands of a page."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path

from tests.conftest import ROOT
from tests.real_etcd.booted import Booted
from tests.real_etcd.lab import Lab, eventually
from tests.real_etcd.sshd import Ssh

from .control_plane import HOSTS, PATIENCE, ControlPlane
from .load import KEY_PREFIX, Load

#: The operator has no terminal, and so cannot answer questions.
IMAGEGEN = f"""#!/bin/sh
case " $* " in *" --ssh "*) set -- "$@" --yes ;; esac
exec {sys.executable} -u -m imagegen "$@"
"""


def read_blocks(title: str, page: str = "kubernetes") -> list[list[tuple[str, str]]]:
    """Return the prompt and the command of each line, for each code block in a section."""
    text = (ROOT / f"docs/{page}.md").read_text(encoding="utf-8")
    section = text.partition(f"\n## {title}\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"```console\n(.*?)```", section, re.DOTALL)
    assert blocks, title
    return [re.findall(r"^ *(\$|[\w-]+#) (.*)", block, re.MULTILINE) for block in blocks]


class Site:
    """The machines, and the operator's directory with cluster.yaml, out and pki."""

    def __init__(self, lab: Lab, folder: Path, closing: ExitStack) -> None:
        self.lab, self.folder, self._closing = lab, folder, closing
        self.ssh = Ssh(lab, folder / "ssh")
        self.machines: dict[str, ControlPlane] = {}
        self._loads = count()
        (lab.operator.folder / "etc/hosts").write_text(HOSTS)
        self.install("imagegen", IMAGEGEN)
        self.install("scp", f'#!/bin/sh\nexec /usr/bin/scp -F {self.ssh.folder}/config "$@"\n')

    def install(self, name: str, script: str) -> None:
        """Put a script on the operator's PATH."""
        path = self.ssh.folder / "bin" / name
        path.write_text(script)
        path.chmod(0o755)

    def add_machine(self, name: str) -> ControlPlane:
        """Start a control-plane machine on which kubeadm has not run yet."""
        machine = ControlPlane(name, self.folder / "lab" / name, self.lab, self._closing)
        self.ssh.start_server(machine, name)
        self.machines[name] = machine
        return machine

    def type(self, command: str) -> str:
        """Run a command of the operator, which must succeed, and return its output."""
        with self.ssh.start("sh", "-ec", command, cwd=self.folder) as process:
            output, _ = process.communicate(timeout=PATIENCE)
        assert process.returncode == 0, f"{command}\n{output}"
        return output

    def play(self, block: list[tuple[str, str]], values: Mapping[str, str] = {}) -> str:
        """Type the lines of a code block, with ``values`` for its words. Return their output."""
        output = ""
        for prompt, line in block:
            command = " ".join(values.get(word, word) for word in line.split(" "))
            output += (self if prompt == "$" else self.machines[prompt[:-1]]).type(command)
        return output

    def boot_member(self, command: str, name: str) -> None:
        """Run a command that waits for a member's new machine, and boot that meanwhile."""
        with self.ssh.start("sh", "-ec", command, cwd=self.folder) as process:
            assert process.stdout
            output = ""
            try:
                while "\nwrote " not in output and (line := process.stdout.readline()):
                    output += line
                assert "\nwrote " in output, output
                member = self.lab.new_machine(name)
                assert isinstance(member, Booted)
                member.start()
                output += process.communicate(timeout=PATIENCE)[0]
            finally:
                process.kill()
        assert process.returncode == 0, output
        self.ssh.start_server(member)

    def list_stored_objects(self) -> set[str]:
        """Return the names of the objects that etcd has, without asking the API server."""
        keys = self.lab.etcdctl("get", "--prefix", KEY_PREFIX, "--keys-only")
        return {key.removeprefix(KEY_PREFIX) for key in keys.split()}

    @contextmanager
    def loaded(self) -> Iterator[Load]:
        """Let a controller write and watch while the context is open."""
        log = self.folder / f"lab/load-{next(self._loads)}"
        log.touch()
        kubeconfig = self.machines["cp-1"].folder / "etc/kubernetes/admin.conf"
        command = (sys.executable, "-m", "tests.kubernetes.load", str(kubeconfig), str(log))
        with self.lab.operator.while_running("env", f"PYTHONPATH={ROOT}", *command):
            load = Load(log)
            self.wait_for_writes(load)
            yield load
            print(load.summarize())
            assert load.read("lease"), load.read("failure")[-1]

    @contextmanager
    def losing_nothing(self, *, restarts: bool = False) -> Iterator[None]:
        """Check that etcd keeps each write during the context, and that the watch reports it.

        Without ``restarts``, the API server has to keep running.
        """
        process = self.machines["cp-1"].api_server
        with self.loaded() as load:
            yield
            self.wait_for_writes(load)
            self.check_writes(load, set(load.acknowledged))
        assert restarts or self.machines["cp-1"].api_server == process

    def wait_for_writes(self, load: Load, number: int = 10) -> None:
        """Wait until this many more writes are acknowledged."""
        wanted = len(load.acknowledged) + number
        try:
            eventually(lambda: len(load.acknowledged) >= wanted, "writes", seconds=PATIENCE)
        except AssertionError as error:
            error.add_note(f"{load.read('failure')[-1:]}\n{self.machines['cp-1'].log}")
            raise

    def check_writes(self, load: Load, names: set[str]) -> None:
        """Check that etcd has these objects, and that the watch reports them and no lost ones."""
        assert names <= self.list_stored_objects()
        eventually(lambda: names <= load.watched, "the watch reports each write")
        watched = load.watched
        assert watched <= self.list_stored_objects()
