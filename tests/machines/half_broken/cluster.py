"""A cluster with one writer for each member, and the checks around each command."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from tests.harness.virtual.container import DATA_DISK, Container
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.host import wait_for
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed
from tests.harness.writer import PREFIX, Writer
from tests.helpers.kinds import list_kinds

from ..drill import require
from ..hints import list_findings


def get_address(number: int) -> str:
    return f"10.240.0.1{number}"


class BusyCluster(ContainerCluster):
    """Its methods take the number of a member: 1 for demo-1."""

    def __init__(self, testbed: Testbed, members: int, **settings: object) -> None:
        # With the default timeout, a busy host causes elections.
        etcd = {"election_timeout_ms": 3000, "heartbeat_interval_ms": 300}
        super().__init__(testbed, members, data_disk={"device": DATA_DISK}, etcd=etcd, **settings)
        self._writers: list[Writer] = []

    def get_machine(self, number: int) -> Container:
        return self.machines[number - 1]

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Run the writers. At the end, check that the cluster has each acknowledged write."""
        self.wait_until_healthy()
        with ExitStack() as running:
            for number in range(1, len(self.machines) + 1):
                (log := self.folder / f"writes-{number}").touch()
                process = self.testbed.network.spawn(
                    *("env", f"FIRST_NUMBER={number * 10**6}"),
                    *(sys.executable, "-m", "tests.harness.writer"),
                    *(str(self.folder / "out/demo/client"), str(log)),
                    f"https://{get_address(number)}:2379",
                    log=log.with_suffix(".out"),
                )
                running.callback(end, process)
                self._writers.append(Writer(log))
            self.wait_for_commit()
            yield
        keys = set(self.etcdctl(f"get --prefix {PREFIX} --keys-only").split())
        require(not (lost := self.list_acknowledged() - keys), f"{len(lost)} writes are lost")

    def list_acknowledged(self) -> set[str]:
        return {f"{PREFIX}{n}" for writer in self._writers for n in writer.writes().acknowledged}

    def wait_for_commit(self) -> None:
        """Wait for a write that has begun after this call."""
        begun = len(self.list_acknowledged()) + len(self._writers)
        wait_for(lambda: len(self.list_acknowledged()) > begun, what="a write commits", timeout=90)

    def try_ask(self, number: int, arguments: str) -> subprocess.CompletedProcess[str]:
        """Run etcdctl with one member as its endpoint."""
        endpoint = f"ETCDCTL_ENDPOINTS=https://{get_address(number)}:2379"
        return self.try_sh(
            f"cd out/demo/client; set -a; . ./etcdctl.env; {endpoint} etcdctl {arguments}"
        )

    def read_status(self, number: int) -> dict:
        done = self.try_ask(number, "endpoint status --write-out=json")
        require(done.returncode == 0, done.stderr)
        return json.loads(done.stdout)[0]["Status"]

    def make_leader(self, number: int) -> None:
        self.etcdctl(f"move-leader {self.read_status(number)['header']['member_id']:x}")

    def finish(self, *commands: str) -> None:
        """Run commands of imagegen that must succeed, and after which writes commit."""
        for command in commands:
            self.imagegen(command)
            self.wait_for_commit()

    def fail(self, command: str, kind: str) -> None:
        """Run a shell command that must end with this kind of error."""
        done = self.try_sh(command)
        output = done.stdout + done.stderr
        require(done.returncode == 1 and kind in list_kinds(output), f"{command}: {output}")

    def refuse(self, *commands: str, spared: int, kind: str = "quorum-at-risk") -> None:
        """Run commands that must leave a member running, and after which writes commit."""
        read_start = "systemctl show --property=InvocationID,ActiveState etcd"
        before = self.get_machine(spared).sh(read_start)
        for command in commands:
            self.fail(f"imagegen {command}", kind)
            require(self.get_machine(spared).sh(read_start) == before, f"{command} stopped etcd")
            self.wait_for_commit()

    def require_finding(self, kind: str, where: str) -> None:
        """Check that the first run of `status --ssh` names a fault, and does not blame a client."""
        findings = list_findings(self)
        places = {finding["kind"]: finding["where"] for finding in findings}
        require(places.get(kind) == where and "rejected-client" not in places, f"{findings}")


@contextmanager
def start_busy_cluster(testbed: Testbed, members: int = 3) -> Iterator[BusyCluster]:
    with BusyCluster(testbed, members) as cluster:
        cluster.build_and_boot()
        with cluster.writing():
            yield cluster
