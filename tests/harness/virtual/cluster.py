"""Run the members of one imagegen output directory as containers or virtual machines."""

import json
import random
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from tests.harness.base import BaseCluster
from tests.harness.virtual.container import Container
from tests.harness.virtual.host import TimedOutError, wait_for
from tests.harness.virtual.machine import Machine
from tests.harness.virtual.power_cut import survive_power_cut
from tests.harness.virtual.vm import VirtualMachine

if TYPE_CHECKING:
    from tests.harness.virtual.testbed import Testbed

# In the order of Software's fields.
_WHAT_RUNS = r"""
. /etc/os-release; echo "$PRETTY_NAME"
uname -m; uname -r
systemctl --version | sed -n '1s/.*(\(.*\))/\1/p'
python3 --version | cut -d ' ' -f 2
dpkg-query --show --showformat '${Version}\n' cloud-init 2>/dev/null || echo unknown
etcd=/proc/$(pidof etcd)/exe
"$etcd" --version | sed -n 's/^etcd Version: //p'
readlink "$etcd"
"""
_LAST_MESSAGES = "journalctl --boot --unit etcd --lines 20 --no-pager --output cat"

# The last module of cloud-init prints this line. `cloud-init status` has the result.
CLOUD_INIT_DONE = r"Cloud-init v\..* finished at"
# Time limits for machines that share two emulated cores with other work.
FIRST_BOOT = 2400.0
LATER_BOOT = 1500.0
# The slowest command reboots one member after another.
_COMMAND_TIME = 2 * LATER_BOOT


@dataclass(frozen=True, order=True)
class Software:
    """The software versions on a member as it reports them, and the path of its etcd."""

    distribution: str
    architecture: str
    kernel: str
    systemd: str
    python: str
    cloud_init: str
    etcd: str
    program: str

    def __str__(self) -> str:
        """Format the versions for a report."""
        return (
            f"{self.distribution} ({self.architecture}): Linux {self.kernel}, systemd "
            f"{self.systemd}, Python {self.python}, cloud-init {self.cloud_init}, "
            f"etcd {self.etcd} as {self.program}"
        )


@dataclass(frozen=True)
class Figures:
    """Duration of a first boot in seconds after power-on."""

    member: str
    cloud_init_done: float
    healthy: float
    steps: dict[str, float]
    """Seconds of each step of first boot, as the member has them on record."""


@dataclass(frozen=True)
class Member:
    """A member in the manifest, and its machine."""

    name: str
    member_id: str
    client_url: str
    machine: Machine

    def state_line(self, state: str) -> str:
        """Return a pattern for the console line that reports a state."""
        return rf"imagegen: {re.escape(self.name)}: {state}:"

    def sh(self, script: str) -> str:
        """Run a shell script in the guest, and return its output."""
        return self.machine.sh(script)

    def software(self) -> Software:
        """Return the software versions on this member, whose etcd has to be running."""
        return Software(*self.sh(_WHAT_RUNS).splitlines())

    def result(self) -> dict[str, Any]:
        """Return the member's result.json."""
        text = self.machine.read("/var/lib/imagegen/result.json")
        return json.loads(text) if text else {}


class VirtualCluster(BaseCluster):
    """All members on one LAN, powered off at first, with an etcd client.

    With containers, the context ends with a power cut. ``no_power_cut`` is the reason why a
    scenario cannot end so.
    """

    def __init__(self, testbed: Testbed, output: Path, no_power_cut: str = "") -> None:
        self._testbed, self._no_power_cut = testbed, no_power_cut
        self.network, self.output, self.client = testbed.network, output, output / "client"
        self.folder = output.parents[1]
        self.found = testbed.found
        """What its members ran whenever it was whole."""
        manifest = json.loads((output / "manifest.json").read_text())
        self.cluster_id: str = manifest["cluster_id"]
        self.members: list[Member] = []
        directory = Path(tempfile.mkdtemp(prefix="machines-", dir=testbed.work))
        for number, entry in enumerate(manifest["members"], start=1):
            machine = self._create_machine(directory / entry["name"], number)
            member_id, client_url = entry["member_id"], entry["client_url"]
            self.members.append(Member(entry["name"], member_id, client_url, machine))
        self._power = ExitStack()

    def _create_machine(self, folder: Path, number: int) -> Machine:
        documents = self.output / "members" / folder.name
        image, seed = self._testbed.image, _find_file(documents / "seed.iso")
        if not self._testbed.has_vms:
            return Container(folder, image, self.network, seed=seed)
        mac = _read_mac(documents / "network-config") or f"52:54:00:00:00:{number:02x}"
        keys = _find_file(documents / "keys.iso")
        return VirtualMachine(folder, image, self.network, mac=mac, seed=seed, keys=keys)

    def __enter__(self) -> Self:
        for member in self.members:
            self._power.enter_context(member.machine)
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        with self._power:
            if not (failure or self._testbed.has_vms or self._no_power_cut):
                machines = [member.machine for member in self.members]
                urls = [member.client_url for member in self.members]
                store = self.folder / "pki" / self.output.name
                survive_power_cut(self.network, machines, store, urls)

    def __getitem__(self, name: str) -> Member:
        return next(member for member in self.members if member.name == name)

    @property
    def names(self) -> list[str]:
        return [member.name for member in self.members]

    def start(self, name: str) -> None:
        self[name].sh("systemctl start --no-block etcd")

    def stop(self, name: str) -> None:
        self[name].sh("systemctl stop etcd")

    def run(self, name: str, *command: str) -> subprocess.CompletedProcess[str]:
        return self[name].machine.run(*command, timeout=LATER_BOOT)

    def run_script(self, name: str, kind: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Copy a member's script to it, and run it. After a failure, add the end of etcd's log."""
        self[name].machine.write("/root/apply.sh", self.get_script(name, kind).read_text())
        done = self.run(name, "/bin/sh", "/root/apply.sh", *arguments)
        if done.returncode:
            done.stderr += self[name].sh(_LAST_MESSAGES)
        return done

    def try_imagegen(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run imagegen on the LAN. It also finds the programs in the operator's directory."""
        shell = ("sh", "-c", 'cd "$0" && PATH="$0:$PATH" exec "$@"', str(self.folder))
        return self.network.client(
            *shell, sys.executable, "-m", "imagegen", *arguments, timeout=_COMMAND_TIME
        )

    def power_on(self, *, seed: int, stagger: float) -> None:
        """Power on all members, in an order and at times that depend on ``seed``."""
        chance = random.Random(seed)
        for member in chance.sample(self.members, len(self.members)):
            member.machine.power_on()
            self.pause(chance.uniform(0, stagger))

    def check(self) -> None:
        """Raise an error if a machine has crashed."""
        for member in self.members:
            member.machine.check()

    def pause(self, seconds: float) -> None:
        """Wait for some seconds while checking all consoles."""
        end = time.monotonic() + seconds
        self.wait(lambda: time.monotonic() >= end, "time passes", seconds + 1)

    def wait[T](self, condition: Callable[[], T | None], what: str, timeout: float) -> T:
        """Wait for a condition while all machines are running."""
        timeout = min(timeout, self.members[0].machine.longest_wait)
        try:
            return wait_for(condition, what=what, timeout=timeout, alive=self.check)
        except TimedOutError as error:
            consoles = (f"{m.name}:\n{m.machine.console.tail()}" for m in self.members)
            raise TimedOutError("\n".join([str(error), *consoles])) from None

    def wait_for_state(
        self, state: str, members: Iterable[Member] | None = None, timeout: float = FIRST_BOOT
    ) -> None:
        """Wait until the members' consoles have reported a state in this boot."""
        for member in self.members if members is None else members:
            self.wait(
                lambda member=member: member.machine.console.find(member.state_line(state)),  # type: ignore[misc]
                f"{member.name} is {state}",
                timeout,
            )

    def serves(self, member: Member) -> bool:
        """Tell whether a request to a single member gets a linearizable answer."""
        return self.etcdctl("endpoint", "health", members=[member]).returncode == 0

    def wait_until_serving(self, members: Iterable[Member] | None = None) -> None:
        """Wait until each of the members answers such requests."""
        for member in self.members if members is None else members:
            self.wait(
                lambda member=member: self.serves(member),  # type: ignore[misc]
                f"{member.name} serves",
                LATER_BOOT,
            )

    def leader(self) -> Member:
        """Return the present leader."""
        result = self.etcdctl("endpoint", "status", "-w", "json", members=self.members[:1])
        leader = json.loads(result.stdout)[0]["Status"]["leader"]
        return next(member for member in self.members if int(member.member_id, 16) == leader)

    def etcdctl(
        self, *argv: str, members: Iterable[Member] | None = None, timeout: float = 30
    ) -> subprocess.CompletedProcess[str]:
        """Run etcdctl with the client files of the build, at the advertised addresses."""
        endpoints = self.members if members is None else members
        return self.network.client(
            "etcdctl",
            f"--endpoints={','.join(member.client_url for member in endpoints)}",
            *(f"--cacert={self.client}/ca.pem", f"--cert={self.client}/client.pem"),
            f"--key={self.client}/client-key.pem",
            *argv,
            timeout=timeout,
        )


def _find_file(path: Path) -> Path | None:
    return path if path.exists() else None


def _read_mac(network_config: Path) -> str | None:
    """Return the MAC address of a member's first NIC, if its documents have one."""
    match = re.search(r"\b(?:[0-9a-f]{2}:){5}[0-9a-f]{2}\b", network_config.read_text())
    return match[0] if match else None
