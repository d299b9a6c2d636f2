"""A control-plane machine on the LAN of a cluster, with sshd and a stand-in for the kubelet."""

import re
import shlex
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.conftest import require_program
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import PATH, Machine
from tests.harness.waiting import eventually

#: Seconds for a step that takes less than a minute on an idle machine.
PATIENCE = 600
VERSION = "v1.34.3"
#: kubeadm's checks of the machine need a container runtime, and the addons need a kubelet.
_KUBEADM = """#!/bin/sh
case $1 in
init) [ "$2" = phase ] || set -- "$@" --skip-phases=preflight,addon ;;
join) set -- "$@" --skip-phases=preflight ;;
esac
exec {program} "$@"
"""


def find_kubernetes() -> Path:
    """Return the directory with the programs of Kubernetes, or skip the test."""
    return Path(require_program("kubeadm-1.34")).resolve().parent


class ControlPlane(Machine):
    """A machine without systemd. All its processes end with it."""

    SPACES = ("--net", "--mount", "--uts", "--pid", "--mount-proc", "--fork", "--kill-child")
    #: kube-controller-manager creates a directory in /usr/libexec. The shell reaps orphans.
    INIT = """
        mount -t tmpfs tmpfs /run
        mount -t tmpfs tmpfs /usr/libexec
        echo on
        sleep infinity & wait"""

    def __init__(
        self, name: str, address: str, folder: Path, cluster: NamespaceCluster, closing: ExitStack
    ) -> None:
        super().__init__(folder, ("etc", "usr/local/sbin", "var/lib", "var/log"))
        closing.callback(self.close)
        self.name, self.address = name, address
        for file in ("group", "login.defs", "nsswitch.conf", "passwd", "shadow"):
            shutil.copy(f"/etc/{file}", folder / "etc")
        shutil.copy(cluster.operator.folder / "etc/hosts", folder / "etc")
        self.install("kubeadm", _KUBEADM.format(program=find_kubernetes() / "kubeadm"))
        self.run("hostname", name)
        cluster.connect(self, [address], name)
        # kubeadm uses the address of the interface with the default route.
        self.ip(f"route add default via {address.rpartition('.')[0]}.1")
        kubelet = (sys.executable, str(Path(__file__).with_name("kubelet.py")))
        self.type(f"{shlex.join(kubelet)} </dev/null >/var/log/kubelet.log 2>&1 &")

    @property
    def pid(self) -> int:
        """Return the process ID of its init, as seen from the host."""
        return int(Path(f"/proc/{self._keeper.pid}/task/{self._keeper.pid}/children").read_text())

    def inside(self, *command: str) -> tuple[str, ...]:
        """Return the command line that runs a command on this machine."""
        return ("nsenter", f"--target={self.pid}", "--all", *command)

    def install(self, name: str, script: str) -> None:
        """Put a script on this machine's PATH."""
        path = self.folder / "usr/local/sbin" / name
        path.write_text(script)
        path.chmod(0o755)

    def try_typing(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a command in a shell of root, and return its output and exit status."""
        settings = (
            f"PATH=/usr/local/sbin:{find_kubernetes()}:{PATH}",
            "HOME=/var/lib",
            "KUBECONFIG=/etc/kubernetes/admin.conf",
        )
        return self.run("env", *settings, "sh", "-ec", command, timeout=PATIENCE)

    def type(self, command: str) -> str:
        """Run a command, which must succeed, and return its output."""
        done = self.try_typing(command)
        assert done.returncode == 0, f"{done.stdout}{done.stderr}\n{self.log}"
        return done.stdout

    @property
    def log(self) -> str:
        """Return the kubelet's log, and the API server's log before its last start or its end."""
        paths = (self.folder / f"var/log/{name}.log" for name in ("kubelet", "kube-apiserver"))
        kubelet, server = (path.read_text() if path.exists() else "" for path in paths)
        earlier, _, last = server.rpartition(f"Version: {VERSION}")
        fatal = re.findall(r"(?m)^(?:F\d{4}|panic|fatal).*(?:\n.*){0,20}", server)
        return "\n".join((kubelet[-1000:], *fatal, earlier[-2000:], "...", last[-2000:]))

    @property
    def api_server(self) -> str:
        """Return the process ID of the API server."""
        return self.run("pidof", "kube-apiserver").stdout

    def wait_until_ready(self) -> None:
        """Wait until this machine's API server can use etcd."""
        probe = ("curl", "--fail", "--silent", "--insecure", "--max-time", "20")

        def is_ready() -> bool:
            return self.run(*probe, f"https://{self.address}:6443/readyz").returncode == 0

        try:
            eventually(is_ready, f"the API server of {self.name} is ready", seconds=PATIENCE)
        except AssertionError as error:
            error.add_note(self.log)
            raise
