"""libvirt: scripts that upload a member's disks and install its machine, and the domain XML.

The seed is attached as a read-only virtio disk, not with virt-install's --cloud-init, which
builds its own seed, attaches it only for the first boot (virt-install(1)) and cannot be used
in domain XML. The seed must stay attached: if an image's datasource_list ends in None,
cloud-init would otherwise treat the second boot as the first boot of another instance
(canonical/cloud-init#3777). Members also read exactly the seed that was checked at build time.
Debian's cloud kernel has a driver for virtio disks, and in the guest only root and group disk
can read them.
"""

import xml.etree.ElementTree as ET
from collections.abc import Sequence

from imagegen.cluster.hardware import (
    MachineSize,
    assign_mac_addresses,
    get_data_disk_serial,
    size_machine,
)
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.output_names import SEED
from imagegen.specification.secrets import Secrets
from imagegen.targets.needs import SIZE_VARIABLES, Need
from imagegen.targets.rendering import render_script
from imagegen.targets.target import (
    Addressing,
    KeysDisk,
    Payload,
    PayloadOptions,
    Proof,
    Target,
)

#: With an empty URI, virsh uses its default.
_VIRSH = 'virsh -c "${URI_N-}"'
#: The usual directory of the storage pool named default.
_POOL_DIRECTORY = "/var/lib/libvirt/images"


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return both scripts, the domain XML and the seed."""
    cluster, name = documents.cluster, documents.member.name
    macs, serial = assign_mac_addresses(cluster, documents.member), get_data_disk_serial(cluster)
    size = size_machine(cluster.spec)
    prefix = f"{cluster.name}.{name}"
    keys, is_split = f"{prefix}.keys.iso", documents.secrets == Secrets.SPLIT
    volumes = {  # a volume that the member does not need has no name
        "root": f"{prefix}.qcow2",
        "data": "" if serial is None else f"{prefix}.data.qcow2",
        "seed": f"{prefix}.seed.iso",
        "keys": keys if is_split else "",
    }
    private = volumes["seed"] if documents.secrets == Secrets.EMBED else volumes["keys"]
    files = {
        "upload.sh": render_script(
            "libvirt/upload.sh.j2",
            size=size,
            **volumes,
            private=private,
            unused_keys="" if is_split else keys,
        ),
        "virt-install.sh": render_script(
            "libvirt/virt-install.sh.j2",
            size=size,
            **volumes,
            private=private,
            name=name,
            serial=serial or "",
            macs=macs,
        ),
        "domain.xml": _render_domain(name, size, macs, volumes, serial or ""),
        SEED: documents.seed(),
    }
    folder = f"{documents.folder}/libvirt"
    return Payload(files={f"{folder}/{file}": data for file, data in files.items()})


def _render_domain(
    name: str, size: MachineSize, macs: Sequence[str], volumes: dict[str, str], serial: str
) -> bytes:
    """Return the machine as XML for ``virsh define``, with the default pool and network.

    Disks have paths, because libvirt 9.0 leaves those of type volume out of its AppArmor profile.
    """
    domain = ET.Element("domain", type="kvm")
    _add(domain, "name", name)
    _add(domain, "memory", str(size.memory_mib), unit="MiB")
    _add(domain, "vcpu", str(size.cores))
    _add(_add(domain, "os"), "type", "hvm", arch="x86_64", machine="q35")
    features = _add(domain, "features")
    _add(features, "acpi")
    _add(features, "apic")
    _add(domain, "cpu", mode="host-passthrough")
    devices = _add(domain, "devices")
    for letter, volume in zip("abcd", filter(None, volumes.values()), strict=False):
        disk = _add(devices, "disk", type="file", device="disk")
        _add(disk, "driver", name="qemu", type="raw" if volume.endswith(".iso") else "qcow2")
        _add(disk, "source", file=f"{_POOL_DIRECTORY}/{volume}")
        _add(disk, "target", dev=f"vd{letter}", bus="virtio")
        if volume.endswith(".iso"):
            _add(disk, "readonly")
        if volume == volumes["data"] and serial:
            _add(disk, "serial", serial)
        if volume == volumes["root"]:
            _add(disk, "boot", order="1")
    for mac in macs:
        interface = _add(devices, "interface", type="network")
        _add(interface, "mac", address=mac)
        _add(interface, "source", network="default")
        _add(interface, "model", type="virtio")
    _add(_add(devices, "serial", type="pty"), "target", port="0")
    _add(_add(devices, "console", type="pty"), "target", type="serial", port="0")
    _add(_add(devices, "video"), "model", type="vga")
    _add(_add(devices, "rng", model="virtio"), "backend", "/dev/urandom", model="random")
    ET.indent(domain)
    return ET.tostring(domain) + b"\n"


def _add(parent: ET.Element, tag: str, text: str = "", **attributes: str) -> ET.Element:
    element = ET.SubElement(parent, tag, attributes)
    element.text = text or None
    return element


def _describe_removal(disk: str) -> str:
    find = f"{_VIRSH} domblklist NAME | awk '/{disk}[.]iso$/ {{print $1}}'"
    return (
        f'run: `{_VIRSH} detach-disk NAME "$({find})" --persistent`'
        f' `{_VIRSH} vol-delete --pool "${{POOL:-default}}" CLUSTER.NAME.{disk}.iso`'
    )


TARGETS = (
    Target(
        name="libvirt",
        output="members/NAME/libvirt/: upload.sh and virt-install.sh, domain.xml, seed.iso",
        encoding="ISO 9660",
        makes_seed=True,
        instructions="export IMAGE (the path of a cloud image). Set URI_1, URI_2 and so on to a"
        " different host for each member, such as qemu+ssh://HOST/system, and export NET_0 for a"
        " network between them, such as bridge=br0. For a trial on one host, leave the URIs unset."
        " Then run: `CONNECT=${URI_N-} members/NAME/libvirt/upload.sh`"
        f" `CONNECT=${{URI_N-}} members/NAME/libvirt/virt-install.sh`. {SIZE_VARIABLES}."
        f" If the storage pool is in {_POOL_DIRECTORY} and the network is named 'default',"
        " 'virsh define' with members/NAME/libvirt/domain.xml and 'virsh autostart' can replace"
        " virt-install.sh",
        provides=Need.ALL,
        retirement="on its host, run: `virsh autostart --disable NAME`. If that host is down,"
        " keep it off the members' network until you have run that command, and shut the old"
        " machine down there",
        source="https://libvirt.org/formatdomain.html;"
        " https://github.com/virt-manager/virt-manager/blob/main/man/virt-install.rst",
        unverified="booting from domain.xml (checked only with libvirt's schema and parser)",
        addressing=Addressing.BY_SCRIPTED_MAC,
        makes_data_disk=True,
        package=package,
        keys_disk=KeysDisk.BY_SCRIPT,
        proof=Proof.BOOTED,
        seed_removal=_describe_removal("seed"),
        keys_removal=_describe_removal("keys"),
    ),
)
