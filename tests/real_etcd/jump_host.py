"""An operator whose imagegen reaches only a jump host."""

import re
import shlex
import shutil
import sys

from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.machine import Machine
from tests.harness.namespaces.sshd import GROUP, Ssh

ADDRESS = "192.0.2.200"
SETTING = f"ssh: {{user: root, jump_host: root@{ADDRESS}}}\n"


def find_command(output: str, words: str) -> str:
    """Return a command that imagegen has printed."""
    match = re.search(rf"imagegen {words} [^`(\n]*", output)
    assert match, output
    return match[0]


class JumpHost(Machine):
    """A machine with sshd in the members' network. A firewall drops imagegen's other packets."""

    def __init__(self, cluster: NamespaceCluster) -> None:
        super().__init__(cluster.folder / "jump", ("etc", "run"))
        for name in ("group", "nsswitch.conf", "passwd", "shadow"):
            shutil.copy(f"/etc/{name}", self.folder / "etc")
        cluster.connect(self, [ADDRESS], "jump")
        self.cluster, self.ssh = cluster, Ssh(cluster, cluster.folder / "ssh")
        self.ssh.start_server(self, ADDRESS)
        rules = (
            "add table inet t; add chain inet t out {type filter hook output priority 0;};"
            f" add rule inet t out meta skgid {GROUP} ip daddr != {ADDRESS} drop"
        )
        done = cluster.operator.run("nft", rules)
        assert done.returncode == 0, done.stderr

    def close(self) -> None:
        self.run("sh", "-c", "kill $(cat /run/sshd.pid)")
        super().close()

    def type(self, line: str, *, status: int = 0, has_route: bool = False) -> str:
        """Run a command on the operator's machine, and return its output."""
        command = shlex.split(line)
        if command[0] == "imagegen":
            command = [sys.executable, "-m", *command]
        if not has_route:
            command = ["setpriv", f"--regid={GROUP}", "--clear-groups", *command]
        with self.ssh.start(*command, cwd=self.cluster.folder) as process:
            output, _ = process.communicate(timeout=600)
        assert process.returncode == status, f"{line}\n{output}"
        return output
