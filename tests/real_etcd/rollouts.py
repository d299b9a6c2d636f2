"""Change a real cluster over SSH, and watch its restarts."""

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.namespaces.sshd import Ssh
from tests.harness.namespaces.systemd import Booted


class Rollouts:
    """Changes of a running cluster over SSH."""

    def __init__(self, cluster: NamespaceCluster, folder: Path) -> None:
        self.cluster, self.folder = cluster, folder
        self.spec = folder / "cluster.yaml"
        self.ssh = Ssh(cluster, folder / "ssh")
        #: Before that, the founders of a cluster with `authentication` have restarted together.
        self._formed = time.time()

    @property
    def members(self) -> list[Booted]:
        return self.cluster.booted_members

    def run(self, *arguments: str, status: int = 0) -> str:
        """Run imagegen with --ssh, and check that nothing is left on the members."""
        output = self.ssh.imagegen(*arguments, cwd=self.folder, status=status)
        for member in self.members:
            assert not member.run("sh", "-c", "ls -d /run/imagegen.*/ 2>/dev/null").stdout
        return output

    def list_restarts(self) -> list[tuple[float, float, str]]:
        """Return when each member's etcd was stopped and ready again."""
        restarts = []
        for member in self.members:
            log = member.run(
                *("journalctl", "--unit=etcd", "_PID=1", "--output=short-unix", "--no-pager")
            ).stdout
            stopped = 0.0
            for at, action in re.findall(r"^([\d.]+) .*: (Stopping|Started) ", log, re.MULTILINE):
                if action == "Stopping":
                    stopped = float(at)
                elif stopped > self._formed:
                    restarts.append((stopped, float(at), member.name))
        return sorted(restarts)

    @contextmanager
    def restarting_in_turn(self, rounds: int = 1) -> Iterator[list[str]]:
        """Check that a rollout restarts all members, the leader last, and loses no write.

        Yield a list with the leader, to which a test can add the next one.
        """
        leaders, before = [self.cluster.find_leader().name], len(self.list_restarts())
        with self.cluster.written_to() as writer:
            yield leaders
        restarts = self.list_restarts()
        assert not writer.writes().failed
        assert all(earlier[1] < later[0] for earlier, later in pairwise(restarts)), restarts
        names = [name for _, _, name in restarts[before:]]
        assert len(names) == 3 * rounds
        assert all(len(set(names[start : start + 3])) == 3 for start in range(0, len(names), 3))
        assert names[2] == leaders[-1]


#: Does what a reboot does, except for the kernel; tests/lab reboots real machines.
REBOOT = """#!/bin/sh
[ "$1" = reboot ] || exec /usr/bin/systemctl "$@"
setsid sh -c '
    /usr/bin/systemctl stop etcd
    cat /proc/sys/kernel/random/uuid >/run/boot-id
    pkill sshd
    sleep 3
    rm -f /run/imagegen* /run/reboot-required
    /usr/bin/systemctl daemon-reload
    /usr/bin/systemctl start --no-block etcd
    exec /usr/sbin/sshd -f /etc/ssh/config
' >/dev/null 2>&1 &
"""


def allow_reboots(member: Booted) -> None:
    """Replace a member's command for reboots, and the ID of its boot."""
    boot_id = "/proc/sys/kernel/random/boot_id"
    program = member.folder / "usr/local/sbin/systemctl"
    program.parent.mkdir(parents=True, exist_ok=True)
    program.write_text(REBOOT)
    program.chmod(0o755)
    (member.folder / "var/lib/dpkg").mkdir()
    script = f"cp {boot_id} /run/boot-id; mount --bind /run/boot-id {boot_id}"
    assert member.run("sh", "-c", script).returncode == 0
