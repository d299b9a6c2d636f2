"""An etcd cluster, control-plane machines, and an operator who types the commands of a page."""

import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path

import yaml

from imagegen.session.pinned_files import format_install_section, pin_file
from tests.conftest import ROOT
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.sshd import Ssh
from tests.harness.namespaces.systemd import Booted
from tests.harness.waiting import eventually
from tests.helpers.programs import PYTHON
from tests.kubernetes.control_plane import PATIENCE, ControlPlane
from tests.kubernetes.load import KEY_PREFIX, Load

#: The operator has no terminal, and so cannot answer questions.
IMAGEGEN = f"""#!/bin/sh
case " $* " in *" --ssh "*) set -- "$@" --yes ;; esac
exec {PYTHON} -u -m imagegen "$@"
"""


def format_url(neighbour: str) -> str:
    """Return the URL of releases on the operator's machine, in the network of this address."""
    operator = f"{neighbour.rpartition('.')[0]}.1"
    return f"http://{operator}:8080/etcd-v{{version}}-linux-{{architecture}}.tar.gz"


def read_blocks(title: str) -> list[list[tuple[str, str]]]:
    """Return the prompt and the command of each line, for each code block in a section."""
    text = (ROOT / "docs/kubernetes.md").read_text(encoding="utf-8")
    section = text.partition(f"\n## {title}\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"```console\n(.*?)```", section, re.DOTALL)
    assert blocks, title
    return [re.findall(r"^ *(\$|[\w-]+#) (.*)", block, re.MULTILINE) for block in blocks]


class Installation:
    """The machines, and the operator's directory with cluster.yaml, out and pki."""

    def __init__(
        self,
        cluster: NamespaceCluster,
        folder: Path,
        closing: ExitStack,
        addresses: Mapping[str, str],
    ) -> None:
        """``addresses`` are those of the control-plane machines, by their names."""
        self.cluster, self.folder, self._closing, self._addresses = (
            cluster,
            folder,
            closing,
            addresses,
        )
        closing.enter_context(cluster.serving(folder))
        self.ssh = Ssh(cluster, folder / "ssh")
        self.machines: dict[str, ControlPlane] = {}
        self._loads = count()
        hosts = (f"{address} {name}\n" for name, address in addresses.items())
        (cluster.operator.folder / "etc/hosts").write_text(
            "".join(("127.0.0.1 localhost\n", *hosts))
        )
        self.install("imagegen", IMAGEGEN)
        self.install("scp", f'#!/bin/sh\nexec /usr/bin/scp -F {self.ssh.folder}/config "$@"\n')

    def install(self, name: str, script: str) -> None:
        """Put a script on the operator's PATH."""
        path = self.ssh.folder / "bin" / name
        path.write_text(script)
        path.chmod(0o755)

    def add_machine(self, name: str) -> ControlPlane:
        """Start a control-plane machine on which kubeadm has not run yet."""
        folder = self.folder / "lab" / name
        machine = ControlPlane(name, self._addresses[name], folder, self.cluster, self._closing)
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

    def edit_spec(self, **sections: object) -> None:
        path = self.folder / "cluster.yaml"
        path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | sections))

    def offer_release(self, archive: Path) -> None:
        """Pin a release in the spec, which members download from the operator's machine."""
        install = yaml.safe_load(format_install_section([pin_file(archive)], bundle=False))
        install["install"]["release"]["url"] = format_url(self._addresses["cp-1"])
        self.edit_spec(**install)

    def boot_member(self, command: str, name: str) -> None:
        """Run a command that waits for a member's new machine, and boot that meanwhile."""
        with self.ssh.start("sh", "-ec", command, cwd=self.folder) as process:
            assert process.stdout
            output = ""
            try:
                while "\nwrote " not in output and (line := process.stdout.readline()):
                    output += line
                assert "\nwrote " in output, output
                member = self.cluster.new_machine(name)
                assert isinstance(member, Booted)
                member.start()
                output += process.communicate(timeout=PATIENCE)[0]
            finally:
                process.kill()
        assert process.returncode == 0, output
        self.ssh.start_server(member)

    def list_stored_objects(self) -> set[str]:
        """Return the names of the objects that etcd has, without asking the API server."""
        keys = self.cluster.etcdctl("get", "--prefix", KEY_PREFIX, "--keys-only")
        return {key.removeprefix(KEY_PREFIX) for key in keys.split()}

    @contextmanager
    def loaded(self) -> Iterator[Load]:
        """Let a controller write and watch while the context is open."""
        log = self.folder / f"lab/load-{next(self._loads)}"
        log.touch()
        kubeconfig = self.machines["cp-1"].folder / "etc/kubernetes/admin.conf"
        command = (sys.executable, "-m", "tests.kubernetes.load", str(kubeconfig), str(log))
        with self.cluster.operator.while_running("env", f"PYTHONPATH={ROOT}", *command):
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
        assert restarts or self.machines["cp-1"].api_server == process, self.machines["cp-1"].log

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
