"""A pattern in /dev/disk/by-path finds the data disk, whether Linux calls it sda or sdb."""

from collections.abc import Iterator
from pathlib import Path

from imagegen.targets.target import load_target
from tests.harness.virtual.host import run
from tests.harness.virtual.testbed import Testbed, example

from .drill import require
from .selection import CLOUD_TRIXIE, NeedsVm, Scenarios

#: The SCSI ID of each disk. Both are blank, so only the pattern protects the other one.
SCSI_IDS = {"other": 0, "data": 1}


def _attach_disks(folder: Path, order: tuple[str, str]) -> Iterator[str]:
    """Create the disks, and yield QEMU's options. Linux names them in their controllers' order."""
    for name in order:
        run("truncate", "--size=8G", str(folder / name))
        yield from ("-drive", f"if=none,format=raw,cache=unsafe,id={name},file={folder / name}")
        yield from ("-device", f"virtio-scsi-pci,id={name}-bus")
        yield from ("-device", f"scsi-hd,bus={name}-bus.0,scsi-id={SCSI_IDS[name]},drive={name}")


def disk_order(testbed: Testbed) -> str:
    """Boot a new virtual machine for each order of two SCSI disks."""
    pattern, devices = load_target("vsphere").data_disk_device, set()
    for order in (("other", "data"), ("data", "other")):
        folder = testbed.work / f"{order[0]}-first"
        output = testbed.build(folder.name, example(1, data_disk={"device": pattern}))
        with testbed.cluster(output) as cluster:
            [member] = cluster.members
            member.machine.options = list(_attach_disks(folder, order))
            member.machine.power_on()
            cluster.wait_for_state("healthy")
            devices.add(member.sh("findmnt --noheadings --output SOURCE /var/lib/etcd").strip())
        require((folder / "other").stat().st_blocks == 0, "the other disk was written to")
    require(devices == {"/dev/sda", "/dev/sdb"}, f"the data disk was {devices}")
    return f"{pattern} found the data disk as sda and as sdb"


SCENARIOS = [Scenarios("events", [CLOUD_TRIXIE], {"disk-order": disk_order}, NeedsVm.DISK_ORDER)]
