"""Start a cloud, and use it with the real client."""

import json
import re
import shlex
import subprocess
from contextlib import ExitStack
from typing import Any, Self

from tests.conftest import ROOT, require_program
from tests.harness.virtual.container_cluster import ContainerCluster
from tests.harness.virtual.host import BootError, wait_for
from tests.harness.virtual.network import end
from tests.harness.virtual.testbed import Testbed

from ..drill import require
from .services.catalog import PORTS, describe_login, get_url

#: What the printed steps ask the user to export.
PLACE = {"IMAGE": "debian", "FLAVOR": "medium", "NETWORK": "lan", "SECURITY_GROUP": "etcd"}


def format_exports(user: str, **variables: str) -> str:
    """Return the shell's line that logs a user in, and exports further variables."""
    login = {f"OS_{name.upper()}": value for name, value in describe_login(user).items()}
    return shlex.join(("export", *map("=".join, (login | variables).items())))


class Cloud:
    """The services run while this context is open. User ``user`` has no admin rights."""

    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.folder = testbed, testbed.work / "cloud"
        self._running = ExitStack()

    def __enter__(self) -> Self:
        self.folder.mkdir()
        with ExitStack() as running:
            # Nova's hosts report to Placement when they start.
            for services in (("identity", "placement"), ("compute", "network", "volume", "image")):
                processes = {service: self._start(service, running) for service in services}
                for service, process in processes.items():
                    self._wait_for_api(service, process)
            self._furnish()
            self._running = running.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._running.close()

    def _start(self, service: str, running: ExitStack) -> subprocess.Popen[bytes]:
        python = ("env", f"--chdir={ROOT}", require_program("python-with-openstack"))
        module = f"{__package__}.services.{service}"
        log = self.folder / f"{service}.log"
        process = self.testbed.network.spawn(*python, "-m", module, str(self.folder), log=log)
        running.callback(end, process)
        return process

    def _wait_for_api(self, service: str, process: subprocess.Popen[bytes]) -> None:
        def check() -> None:
            if process.poll() is not None:
                raise BootError((self.folder / f"{service}.log").read_text()[-5000:])

        def answers() -> bool:
            return not self.testbed.network.client("curl", get_url(service)).returncode

        wait_for(answers, what=f"{service} on port {PORTS[service]}", timeout=600, alive=check)

    def _furnish(self) -> None:
        """Create what a cloud and a project have before the steps begin."""
        (image := self.folder / "debian.raw").write_bytes(bytes(1 << 20))
        self.ask(f"image create --public --file {image} debian", user="admin")
        self.ask("flavor create --vcpus 2 --ram 4096 --disk 20 medium", user="admin")
        self.ask("security group create etcd")
        self.create_network("lan", "10.240.0.0/24")

    def create_network(self, name: str, prefix: str, *, is_shared: bool = False) -> str:
        """Create the project's network, or a shared one of another project. Return its ID."""
        user, option = ("admin", "--share") if is_shared else ("user", "")
        network = self.ask(f"network create {option} {name}", user=user)
        subnet = f"subnet create --no-dhcp --network {name} --subnet-range {prefix} {name}"
        self.ask(subnet, user=user)
        return network["id"]

    def run(self, command: str, *, user: str = "user") -> str:
        """Run a command of the client that must succeed."""
        script = f"{format_exports(user)}; openstack {command}"
        done = self.testbed.network.client("sh", "-c", script, timeout=600)
        require(done.returncode == 0, f"openstack {command}: {done.stderr}")
        return done.stdout

    def ask(self, command: str, *, user: str = "user") -> Any:
        """Run a command of the client, and return its result."""
        return json.loads(self.run(f"{command} --format json", user=user))

    def post(self, path: str, body: object = None) -> None:
        """Send Nova a request as its administrator."""
        headers = ("--header", "X-Auth-Token: admin", "--json", json.dumps(body))
        done = self.testbed.network.client("curl", "--fail", *headers, get_url("compute") + path)
        require(done.returncode == 0, done.stderr)


class Operator(ContainerCluster):
    """A directory with a spec for this target, in which the printed commands run."""

    def __init__(self, cloud: Cloud, members: int, **settings: object) -> None:
        super().__init__(cloud.testbed, members, **({"targets": ["openstack"]} | settings))
        del self.spec["network"]
        for member in self.spec["members"]:
            del member["interface"]
        self.cloud = cloud

    def try_typing(self, *commands: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run commands as the cloud's user, until one fails."""
        return self.try_sh("\n".join((format_exports("user", **(PLACE | variables)), *commands)))

    def type(self, *commands: str, **variables: str) -> str:
        """Run commands that must succeed, and return both streams."""
        done = self.try_typing(*commands, **variables)
        require(done.returncode == 0, "\n".join((*commands, done.stdout, done.stderr)))
        return done.stdout + done.stderr

    def refuse(self, *commands: str, **variables: str) -> str:
        """Run commands that must fail, and return their messages."""
        done = self.try_typing(*commands, **variables)
        require(done.returncode == 1, "\n".join((*commands, done.stdout, done.stderr)))
        return done.stderr


def list_commands(output: str) -> list[str]:
    """Return the commands for OpenStack that imagegen or one of its scripts has printed."""
    return re.findall(r"(?m)^  +((?:openstack |\S*/openstack/\w+-server\b).*)", output)
