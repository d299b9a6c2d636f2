"""Reach simulated machines in place of the module `ssh`, whose own tests use a real sshd."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Self
from unittest.mock import Mock

from imagegen.base.callbacks import do_nothing
from imagegen.client.direct import Endpoint
from imagegen.cluster.cluster import Cluster
from imagegen.rollout.plan import ScriptFolder
from imagegen.ssh.member_access import MemberAccess
from imagegen.ssh.ssh_errors import SshError
from tests.harness.simulation.logins import DEFAULT_USER, Logins

if TYPE_CHECKING:
    from tests.harness.simulation.cluster import SimulatedCluster

Say = Callable[[str], object]


class SimulatedHost:
    """The connection to one member."""

    def __init__(self, cluster: SimulatedCluster, name: str) -> None:
        self._cluster, self._name = cluster, name

    def connect(self, say: Say = do_nothing) -> None:
        if not self._cluster.etcd.server(self._name).reachable:
            raise SshError("Connection timed out", where=self._name)

    @property
    def boot_id(self) -> str:
        return str(self._cluster.etcd.server(self._name).starts)

    def close(self) -> None:
        pass

    def run(self, program: str, data: bytes = b"", say: Say = do_nothing) -> int:
        return self._run(("sh", "-c", program), say)

    def run_script(
        self, folder: ScriptFolder, command: Sequence[str], say: Say, files: Iterable[Path] = ()
    ) -> int:
        with TemporaryDirectory(dir=self._cluster.folder) as copy:
            for name, data in folder.contents.items():
                Path(copy, name).write_bytes(data)
            return self._run([f"{copy}/{w}" if w.endswith(".sh") else w for w in command], say)

    def _run(self, command: Sequence[str], say: Say) -> int:
        if "/var/lib/dpkg/lock-frontend" in command[-1]:  # a program of `imagegen reboot`
            if '"reboot"' in command[-1]:
                say("rebooting")
                self._cluster[self._name].restart()
            return 0
        done = self._cluster.run(self._name, *command)
        for line in (done.stdout + done.stderr).splitlines():
            say(line)
        return done.returncode

    def upload(self, file: Path, path: str, say: Say) -> None:
        self._cluster[self._name].write(path, file.read_bytes())


class SimulatedHosts(dict[str, SimulatedHost]):
    """The connections to all members, by name."""

    def __init__(
        self, simulated: SimulatedCluster, cluster: Cluster, access: MemberAccess, **_: object
    ) -> None:
        self.route, self.hurry, self.stop_asking = access.route, access.hurry, access.stop_asking
        self.try_new_login = lambda name: Logins(simulated.etcd.server(name)).try_login(
            cluster.spec.ssh.user or DEFAULT_USER, simulated.operator_keys
        )
        super().__init__({m.name: SimulatedHost(simulated, m.name) for m in cluster.members})

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass


class SimulatedAccess(MemberAccess):
    """Has a tunnel to every port. The simulated client answers in place of the socket."""

    def __init__(self, simulated: SimulatedCluster, *arguments) -> None:
        super().__init__(*arguments)
        self._simulated = simulated

    def prepare(self) -> None:
        pass

    @contextmanager
    def hurry(self, names: Sequence[str]) -> Iterator[list[str]]:
        servers = (server for server in self._simulated.etcd.servers if server.name in names)
        yield [server.name for server in servers if not server.reachable]

    def run_on_members(self, names: Sequence[str], command: Sequence[str]) -> dict[str, str]:
        servers = (server for server in self._simulated.etcd.servers if server.name in names)
        running = (server.name for server in servers if server.reachable and server.disk)
        return {name: self._simulated.run(name, *command).stdout for name in running}

    def dial(self, endpoint: Endpoint, timeout: float) -> Mock:
        return Mock()
