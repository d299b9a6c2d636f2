"""libvirt: scripts that upload a member's disks and install its machine, and the domain XML.

The seed is attached as a read-only virtio disk, not with virt-install's --cloud-init, which
builds its own seed, attaches it only for the first boot (virt-install(1)) and cannot be used
in domain XML. The seed must stay attached: if an image's datasource_list ends in None,
cloud-init would otherwise treat the second boot as the first boot of another instance
(canonical/cloud-init#3777). Members also read exactly the seed that was checked at build time.
Debian's cloud kernel has a driver for virtio disks, and in the guest only root and group disk
can read them.
"""

from __future__ import annotations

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
from imagegen.targets.needs import SIZE_VARIABLES, Need, fill_in_size
from imagegen.targets.target import (
    Addressing,
    KeysDisk,
    Payload,
    PayloadOptions,
    Proof,
    Target,
    render_bash_script,
)

#: With an empty URI, virsh uses its default.
_VIRSH = 'virsh -c "${URI_N-}"'
#: The usual directory of the storage pool named default.
_POOL_DIRECTORY = "/var/lib/libvirt/images"

_UPLOAD = r"""
# Uploads the member's disks to a storage pool, also on a remote libvirt host. The root and
# data disks are created once and never overwritten. The seed and the disk with private keys
# are replaced; a running machine uses the new ones after its next start. Settings:
#   IMAGE      a cloud image in qcow2 format; required for the first upload, and copied
#   POOL       the storage pool, which must store files (default: default)
#   DISK_SIZE  size of the root disk (default: <disk_gib>G, unless IMAGE is larger)
#   DATA_SIZE  size of the data disk, if the spec has one (default: <disk_gib>G)
#   CONNECT  libvirt's URI of the member's host (default: LIBVIRT_DEFAULT_URI)
[ -z "${CONNECT:-}" ] || export LIBVIRT_DEFAULT_URI=$CONNECT
here=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
pool=${POOL:-default}

has() { virsh --quiet vol-info --pool "$pool" "$1" >/dev/null 2>&1; }

upload() { # FILE VOLUME FORMAT
  local size
  size=$(($(wc -c <"$1")))
  virsh --quiet vol-create-as "$pool" "$2" "${size}B" --format "$3"
  if ! virsh --quiet vol-upload --pool "$pool" "$2" "$1"; then
    virsh --quiet vol-delete --pool "$pool" "$2"
    exit 1
  fi
}

replace() { # FILE VOLUME
  if has "$2"; then
    virsh --quiet vol-delete --pool "$pool" "$2"
  fi
  upload "$1" "$2" raw
}

uri=$(virsh --quiet uri)
if ! virsh --quiet pool-info "$pool" >/dev/null; then
  if [[ $uri == *session* ]]; then
    echo "$uri is your user's own daemon. For the host's pools and networks, join group libvirt" \
      "and run: export LIBVIRT_DEFAULT_URI=qemu:///system" >&2
  else
    directory=/var/lib/libvirt/images
    [ "$pool" = default ] || directory+=/$pool
    echo "Set POOL to a pool from virsh pool-list, or create one:" \
      "virsh pool-define-as $pool dir --target $directory &&" \
      "virsh pool-build $pool && virsh pool-start $pool && virsh pool-autostart $pool" >&2
  fi
  exit 1
fi
if ! has "$root"; then
  : "${IMAGE:?set it to a cloud image in qcow2 format}"
  if [ "$(head -c 3 -- "$IMAGE" | LC_ALL=C tr -d '\0')" != QFI ]; then
    echo "$IMAGE is not in qcow2 format: convert it with qemu-img convert -O qcow2" >&2
    exit 1
  fi
  upload "$IMAGE" "$root" qcow2
  # Bytes 24 to 31 of a qcow2 file are the size of its disk.
  bytes=$((16#$(od -An -tx1 -j24 -N8 <"$IMAGE" | tr -d ' \n')))
  if [ -n "${DISK_SIZE:-}" ] || ((bytes < <disk_gib> * 1024 ** 3)); then
    virsh --quiet vol-resize --pool "$pool" "$root" "${DISK_SIZE:-<disk_gib>G}"
  fi
fi
if [ -n "$data" ] && ! has "$data"; then
  virsh --quiet vol-create-as "$pool" "$data" "${DATA_SIZE:-<disk_gib>G}" \
    --allocation 0 --format qcow2
fi
replace "$here/seed.iso" "$seed"
if [ -n "$keys" ] && [ -e "$here/../keys.iso" ]; then
  replace "$here/../keys.iso" "$keys"
fi
"""

_INSTALL = r"""
# Creates the member's machine with the volumes that upload.sh created, and starts it now
# and whenever its host boots.
# Arguments, such as --print-xml or --boot uefi, are passed to virt-install. Settings:
#   POOL    the storage pool (default: default)
#   NET_0   value of virt-install's --network for the first NIC, such as bridge=br0
#           (default: network=default); NET_1 for the second, and so on
#   MEMORY  memory in MiB (default: <memory_mib>)
#   CPUS    number of CPUs (default: <cores>)
#   OSINFO  operating system of the image, see osinfo-query os (default: linux2020)
#   CONNECT  libvirt's URI of the member's host (default: LIBVIRT_DEFAULT_URI)
[ -z "${CONNECT:-}" ] || export LIBVIRT_DEFAULT_URI=$CONNECT
pool=${POOL:-default}

devices=(--disk "vol=$pool/$root,bus=virtio,driver.type=qcow2")
if [ -n "$data" ]; then
  devices+=(--disk "vol=$pool/$data,bus=virtio,driver.type=qcow2${serial:+,serial=$serial}")
fi
devices+=(--disk "vol=$pool/$seed,bus=virtio,driver.type=raw,readonly=on")
# When the member has its keys, remove this disk: virsh detach-disk, then virsh vol-delete.
if [ -n "$keys" ]; then
  devices+=(--disk "vol=$pool/$keys,bus=virtio,driver.type=raw,readonly=on")
fi
for index in "${!macs[@]}"; do
  network=NET_$index
  devices+=(--network "${!network:-network=default},model=virtio,mac=${macs[index]}")
done

# Without KVM, QEMU's emulation of cmpxchg16b causes random failures of Linux 6.12 and later.
host=$(virsh --quiet capabilities 2>/dev/null) || true
if [[ $host == *"<arch>x86_64<"* && $host != *"<domain type='kvm'"* ]]; then
  devices+=(--cpu "Westmere,-cx16")
fi
# With a BIOS, the GRUB of Debian 13's image needs a video device to start the kernel.
if [[ $host != *"<arch>aarch64<"* ]]; then
  devices+=(--video vga)
fi

exec virt-install --name "$name" --memory "${MEMORY:-<memory_mib>}" --vcpus "${CPUS:-<cores>}" \
  --osinfo "${OSINFO:-linux2020}" --import --autostart --graphics none --noautoconsole \
  --rng /dev/urandom "${devices[@]}" "$@"
"""


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return both scripts, the domain XML and the seed."""
    cluster, name = documents.cluster, documents.member.name
    macs, serial = assign_mac_addresses(cluster, documents.member), get_data_disk_serial(cluster)
    size = size_machine(cluster.spec)
    prefix = f"{cluster.name}.{name}"
    volumes = {  # a volume that the member does not need has no name
        "root": f"{prefix}.qcow2",
        "data": "" if serial is None else f"{prefix}.data.qcow2",
        "seed": f"{prefix}.seed.iso",
        "keys": f"{prefix}.keys.iso" if documents.secrets == Secrets.SPLIT else "",
    }
    files = {
        "upload.sh": render_bash_script(fill_in_size(_UPLOAD, size), **volumes),
        "virt-install.sh": render_bash_script(
            fill_in_size(_INSTALL, size), **volumes, name=name, serial=serial or "", macs=macs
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
        retirement="on its host, run: `virsh autostart --disable NAME`",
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
