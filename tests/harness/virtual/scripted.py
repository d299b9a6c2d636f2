"""Start a member with the script of target qemu, instead of on the lab's hardware."""

from dataclasses import replace
from pathlib import Path

from tests.harness.virtual.agent import AGENT_OPTIONS
from tests.harness.virtual.cluster import VirtualCluster
from tests.harness.virtual.network import Network
from tests.harness.virtual.vm import MEMORY, VirtualMachine


def script_first_member(cluster: VirtualCluster) -> None:
    """Let the first member boot through its run.sh. Call this before entering the cluster."""
    member = cluster.members[0]
    script = cluster.output / "members" / member.name / "qemu/run.sh"
    machine = ScriptedMachine(member.machine, cluster.network, script)
    cluster.members[0] = replace(member, machine=machine)


class ScriptedMachine(VirtualMachine):
    """A machine whose disks and devices come from the script of target qemu."""

    def __init__(self, template: VirtualMachine, network: Network, script: Path) -> None:
        super().__init__(template.folder / template.name, template.image, network, mac=template.mac)
        self._script = script

    def _start_qemu(self) -> None:
        (port,) = self._cards
        settings = (
            *(f"IMAGE={self.image.disk}", "DISKS=disks"),
            f"NET_0=tap,ifname={port},script=no,downscript=no",
            *(f"MEMORY={MEMORY}", "CPUS=1", f"ACCEL={self.image.release.architecture.accelerator}"),
        )
        self._network.spawn(
            *("env", f"--chdir={self.folder}", *settings, str(self._script)),
            *("-qmp", "unix:monitor.sock,server=on,wait=off", *AGENT_OPTIONS),
            log=self.folder / "console.log",
        )
