"""Start a member with the script of target qemu, instead of on the lab's hardware."""

from dataclasses import replace
from datetime import datetime
from pathlib import Path

from tests.harness.virtual.cluster import VirtualCluster
from tests.harness.virtual.machine import AGENT_OPTIONS, MEMORY, Machine
from tests.harness.virtual.network import Network


def script_first_member(cluster: VirtualCluster) -> None:
    """Let the first member boot through its run.sh. Call this before entering the cluster."""
    member = cluster.members[0]
    script = cluster.output / "members" / member.name / "qemu/run.sh"
    machine = ScriptedMachine(member.machine, cluster.network, script)
    cluster.members[0] = replace(member, machine=machine)


class ScriptedMachine(Machine):
    """A machine whose disks and devices come from the script of target qemu."""

    def __init__(self, template: Machine, network: Network, script: Path) -> None:
        super().__init__(template.folder / template.name, template.image, network, mac=template.mac)
        self._network, self._script = network, script

    def _start(self, at: datetime | None) -> None:
        assert at is None, "the script cannot set the clock"
        (port,) = self._cards
        settings = (
            *(f"IMAGE={self.image.disk}", "DISKS=disks"),
            f"NET_0=tap,ifname={port},script=no,downscript=no",
            *(f"MEMORY={MEMORY}", "CPUS=1", f"ACCEL={self.image.release.architecture.accelerator}"),
        )
        console = self.folder / "console.log"
        console.unlink(missing_ok=True)
        self._network.spawn(
            *("env", f"--chdir={self.folder}", *settings, str(self._script)),
            *("-qmp", "unix:monitor.sock,server=on,wait=off", *AGENT_OPTIONS),
            log=console,
        )
        self.wait(lambda: self.process, "starts", 60)
