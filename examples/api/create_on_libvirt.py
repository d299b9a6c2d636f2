"""Create the missing members of a cluster on x86-64 hosts with libvirt.

Needs libvirt-python. libvirt itself checks the hosts of qemu+tls:// and qemu+ssh://.
"""

import argparse
import io
import os
import shlex
import sys
from datetime import UTC, datetime
from html import escape

import libvirt

from imagegen import ImagegenError, MemberSeed, Options, build_seeds

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("spec")
parser.add_argument("--uris", nargs="+", default=["qemu:///system"], help="one for each member")
parser.add_argument("--pool", default="default", help="a storage pool for files")
parser.add_argument("--image", required=True, help="a volume with a cloud image, in that pool")
parser.add_argument("--networks", nargs="+", default=["default"], help="one for each NIC")
site = parser.parse_args()
#: The commands that delete this run's uploads. They are printed after an error.
removals: list[str] = []

VOLUME = """<volume><name>{name}</name><capacity>{size}</capacity><allocation>0</allocation>
  <target><format type="{format}"/><permissions><mode>0600</mode></permissions></target></volume>"""
DISK = """<disk type="file"><driver type="{format}"/><source file="{path}"/>
  <target dev="vd{letter}" bus="virtio"/>{options}</disk>"""
NIC = """<interface type="network">
  <mac address="{mac}"/><source network="{network}"/><model type="virtio"/></interface>"""
# The GRUB of Debian 13's image needs the video device.
DOMAIN = """<domain type="{type}">
  <name>{member.name}</name>
  <memory unit="MiB">{member.memory_mib}</memory><vcpu>{member.cores}</vcpu>{cpu}
  <os><type machine="q35">hvm</type></os><features><acpi/><apic/></features>
  <devices>{devices}<console type="pty"/><video><model type="vga"/></video>
    <rng model="virtio"><backend model="random">/dev/urandom</backend></rng></devices>
</domain>"""
CPUS = {
    "kvm": '<cpu mode="host-passthrough"/>',
    # QEMU's emulation of this instruction crashes current kernels.
    "qemu": '<cpu><model>Westmere</model><feature policy="disable" name="cx16"/></cpu>',
}


def provide_disk(pool: libvirt.virStoragePool, name: str, size: int, image: str = "") -> str:
    """Return the path of a disk. One that exists is never overwritten, because it may have data."""
    xml = VOLUME.format(name=name, size=size, format="qcow2")
    if name in pool.listVolumes():
        print(f"warning: using {name} of an earlier run, and not a new disk", file=sys.stderr)
        volume = pool.storageVolLookupByName(name)
    elif image:
        volume = pool.createXMLFrom(xml, pool.storageVolLookupByName(image))
    else:
        volume = pool.createXML(xml)
    _, capacity, _ = volume.info()
    if capacity < size:
        volume.resize(size)
    return volume.path()


def upload_iso(pool: libvirt.virStoragePool, name: str, content: bytes) -> str:
    """Upload an ISO, and return its path."""
    if name in pool.listVolumes():
        pool.storageVolLookupByName(name).delete()
    volume = pool.createXML(VOLUME.format(name=name, size=len(content), format="raw"))
    uri = pool.connect().getURI()
    removals.append(shlex.join(("virsh", "-c", uri, "vol-delete", "--pool", site.pool, name)))
    stream = pool.connect().newStream()
    volume.upload(stream, 0, len(content))
    stream.sendAll(lambda _, count, file: file.read(count), io.BytesIO(content))
    stream.finish()
    return volume.path()


def create_vm(host: libvirt.virConnect, member: MemberSeed) -> None:
    """Create a member's volumes and its VM, which starts now and with its host."""
    pool, size = host.storagePoolLookupByName(site.pool), member.disk_gib << 30
    pool.refresh()  # a running pool does not see an image that was copied into its folder
    disks = [(provide_disk(pool, f"{member.instance_id}.qcow2", size, site.image), "qcow2", "")]
    if member.has_data_disk:
        serial = f"<serial>{member.data_disk_serial or 'data'}</serial>"
        path = provide_disk(pool, f"{member.instance_id}.data.qcow2", size)
        disks.append((path, "qcow2", serial))
    for name, content in member.isos.items():
        disks.append((upload_iso(pool, name, content), "raw", "<readonly/>"))
    devices = ""
    for letter, (path, kind, options) in zip("abcdef", disks, strict=False):
        devices += DISK.format(format=kind, path=escape(path), letter=letter, options=options)
    for index, mac in enumerate(member.macs):
        devices += NIC.format(mac=mac, network=escape(site.networks[index]))
    kind = "kvm" if "domain type='kvm'" in host.getCapabilities() else "qemu"
    vm = host.defineXML(DOMAIN.format(type=kind, cpu=CPUS[kind], member=member, devices=devices))
    try:
        vm.setAutostart(True)
        vm.create()
    finally:
        if not vm.isActive():  # so that the next run tries again
            vm.undefine()


def check_vm(vm: libvirt.virDomain, member: MemberSeed) -> None:
    """Warn if an existing VM may not be this member. It is kept, because it may have data."""
    if member.instance_id not in vm.XMLDesc():
        problem = f"was not created for the instance-id {member.instance_id}"
    elif not vm.isActive():
        problem = "is not running, and keeps its earlier seed. If it has been a member, start it"
    else:
        return
    print(
        f"warning: {member.name} {problem}. For a new VM, shut this one down, disable its"
        " autostart, rename it, and run this program again",
        file=sys.stderr,
    )


def main() -> None:
    """Build the seeds, and create a VM for each member that lacks one."""
    hosts = [libvirt.open(uri) for uri in site.uris]
    existing = {vm.name(): vm for host in hosts for vm in host.listAllDomains()}
    options = Options(now=datetime.now(UTC), passphrase=os.environb.get(b"IMAGEGEN_CA_PASSPHRASE"))
    seeds = build_seeds(site.spec, options, target="libvirt", existing_vms=existing)
    for warning in seeds.warnings:
        print(warning, file=sys.stderr)
    for number, member in enumerate(seeds.members):
        if member.name in existing:
            print(f"{member.name}: exists")
            check_vm(existing[member.name], member)
            continue
        if len(site.networks) < len(member.macs):
            sys.exit(f"error: {member.name} has {len(member.macs)} NICs; pass as many --networks")
        create_vm(hosts[number % len(hosts)], member)
        print(f"{member.name}: started", flush=True)
        for step in member.waits_for:
            print(f"{member.name}: waits for {step}")


try:
    main()
    removals.clear()
except ImagegenError as error:
    sys.exit(str(error))
except libvirt.libvirtError:
    sys.exit(1)  # libvirt has printed the error
finally:
    if removals:
        advice = "These uploads may contain private keys. Unless a VM uses them, delete them:"
        print(advice, *removals, sep="\n", file=sys.stderr)
