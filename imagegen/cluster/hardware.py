"""Hardware of the members' machines, as far as the spec determines it: size, NICs and disks."""

import hashlib
import math
import re

from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster, Member
from imagegen.etcd.quota import DEFAULT_QUOTA, read_quota
from imagegen.specification.model import DataDisk, Spec
from imagegen.specification.nics import find_mac_addresses

#: Machines are sized for this quota if the spec disables the quota.
_LARGEST_ADVISED_QUOTA = 8 * 2**30

#: udev's name for a virtio disk with a serial number, which can have 20 characters.
_VIRTIO = re.compile(r"/dev/disk/by-id/virtio-([A-Za-z0-9._-]{1,20})")

#: Matches device names that a second virtio disk cannot have.
_OTHER_DISKS = re.compile(r"/dev/(disk/by-id/|disk/by-path/.*(scsi|lun)-|[sh]d|xvd|nvme|vd(?!b$))")


@frozen
class MachineSize:
    """What a member's machine needs in production. The defaults fit etcd's default quota."""

    cores: int = 2
    memory_mib: int = 4096
    #: The size of the root disk, on which backups are tested, and also of a data disk.
    disk_gib: int = 20


def size_machine(spec: Spec) -> MachineSize:
    """Return the size that follows from a spec's quota.

    etcd maps its database into memory. The disk needs room for two more copies, for
    defragmentation or for the test of a backup.
    """
    quota = spec.etcd.quota or read_quota(spec.etcd.settings)
    if quota < 0:
        quota = _LARGEST_ADVISED_QUOTA
    extra_gib = max(0, math.ceil((quota - DEFAULT_QUOTA) / 2**30))
    default = MachineSize()
    return MachineSize(
        memory_mib=default.memory_mib + 1024 * extra_gib, disk_gib=default.disk_gib + 3 * extra_gib
    )


def list_mac_addresses(cluster: Cluster, member: Member) -> tuple[str | None, ...]:
    """Return the MAC address of each NIC in order; None if the spec does not set it."""
    entry = member.plan
    # Several machines can share a network_config that lists the NICs of all of them.
    foreign_macs = {m.plan.mac for m in cluster.members if m is not member} - {None}
    if macs := [mac for mac in find_mac_addresses(entry.network_config) if mac not in foreign_macs]:
        # The member's `mac` belongs to a NIC that network_config identifies by name.
        member_mac = iter(() if entry.mac in macs else (entry.mac,))
        return tuple(mac or next(member_mac, None) for mac in macs)
    return (entry.mac, *(nic.mac for nic in entry.nics))


def assign_mac_addresses(cluster: Cluster, member: Member) -> tuple[str, ...]:
    """Return the MAC address of each NIC. Derive missing addresses from the member's name."""
    addresses = []
    for index, mac in enumerate(list_mac_addresses(cluster, member)):
        seed = f"{cluster.identity.store_id}\0{cluster.name}\0{member.name}\0{index}"
        digest = hashlib.sha256(seed.encode()).digest()
        addresses.append(mac or "52:54:00:" + digest[:3].hex(":"))
    return tuple(addresses)


def suggest_virtio_device(disk: DataDisk) -> str:
    """Suggest a device name for a second virtio disk; return "" if the name is correct."""
    if _VIRTIO.fullmatch(disk.device) or not _OTHER_DISKS.match(disk.device):
        return ""
    return f"/dev/disk/by-id/virtio-{disk.label}"


def get_data_disk_serial(cluster: Cluster) -> str | None:
    """Return the serial number in the data disk's name: "" if it has none; None without a disk."""
    disk = cluster.spec.data_disk
    if disk is None:
        return None
    match = _VIRTIO.fullmatch(disk.device)
    return match[1] if match else ""
