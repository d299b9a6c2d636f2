"""A script that starts a member with QEMU on x86-64, for tests on one host.

The seed is a read-only virtio disk, not a CD: Debian's cloud kernel lacks the driver for CDs
of most machine types, and only root and group disk can read the disk in the guest. The
members' network interfaces are connected through a multicast group, which needs no
privileges but has no connection to other networks (qemu-system-x86_64(1), -netdev
socket,mcast).
"""

from __future__ import annotations

import hashlib

from imagegen.cluster.hardware import (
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

_SCRIPT = r"""
# Starts the member with its console on this terminal. To shut it down, press Ctrl-a c and
# enter system_powerdown; Ctrl-a x stops it immediately. Arguments are passed to QEMU. Settings:
#   IMAGE      a cloud image, qcow2 or raw; required for the first start, never modified
#   DISKS      directory for the member's disks, which are kept between builds
#              (default: ~/.local/state/imagegen/CLUSTER/NAME)
#   DISK_SIZE  size of a new root disk (default: <disk_gib>G, unless IMAGE is larger)
#   DATA_SIZE  size of the data disk, if the spec has one (default: <disk_gib>G)
#   NET_0      value of QEMU's -netdev for the first NIC, without id=; NET_1 for the second.
#              For the host's bridge br0 (must be allowed in /etc/qemu/bridge.conf):
#              NET_0=bridge,br=br0. For an existing tap device:
#              NET_0=tap,ifname=tap0,script=no,downscript=no
#              Default: a network for the cluster's members on this host, without router and
#              DHCP server. It is a multicast group that other hosts may be able to join, so
#              use it only for tests.
#   MEMORY     memory in MiB (default: <memory_mib>)
#   CPUS       number of CPUs (default: <cores>)
#   ACCEL      kvm or tcg (default: kvm if this user may use it)
here=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
disks=${DISKS:-${XDG_STATE_HOME:-$HOME/.local/state}/imagegen/$cluster/$name}
keys=$here/../keys.iso

umask 077
mkdir -p -- "$disks"
disk=$disks/root.qcow2
if [ ! -e "$disk" ]; then
  if [ ! -e "${IMAGE:?set it to a cloud image, qcow2 or raw}" ]; then
    echo "$name: IMAGE does not exist: $IMAGE" >&2
    exit 1
  fi
  # The disk refers to the image itself, because a link to it could change later.
  image=$IMAGE
  while [ -L "$image" ]; do
    link=$(readlink -- "$image")
    [[ $link == /* ]] || link=$(dirname -- "$image")/$link
    image=$link
  done
  image=$(CDPATH='' cd -P -- "$(dirname -- "$image")" && pwd)/${image##*/}
  if [ "$split" = yes ] && [ ! -e "$keys" ]; then
    echo "$name: $keys is missing: the member cannot start etcd without its keys" >&2
    exit 1
  fi
  format=raw
  if [ "$(head -c 3 -- "$image" | LC_ALL=C tr -d '\0')" = QFI ]; then
    format=qcow2
  fi
  qemu-img create -q -f qcow2 -F "$format" -b "$image" "$disk.new"
  # Bytes 24 to 31 of a qcow2 file are the size of its disk.
  bytes=$((16#$(od -An -tx1 -j24 -N8 <"$disk.new" | tr -d ' \n')))
  if [ -n "${DISK_SIZE:-}" ] || ((bytes < <disk_gib> * 1024 ** 3)); then
    qemu-img resize -q "$disk.new" "${DISK_SIZE:-<disk_gib>G}"
  fi
  mv -- "$disk.new" "$disk"
fi

accel=tcg
if [ -r /dev/kvm ] && [ -w /dev/kvm ]; then
  accel=kvm
fi
accel=${ACCEL:-$accel}
# QEMU's emulation of cmpxchg16b causes random failures of Linux 6.12 and later.
cpu=Westmere,cx16=off
if [ "$accel" = kvm ]; then
  cpu=host
fi

# Network interfaces come first, so that the first one is named ens3.
devices=()
for index in "${!macs[@]}"; do
  network=NET_$index
  devices+=(
    -netdev "${!network:-socket,mcast=${segments[index]}},id=net$index"
    -device "virtio-net-pci,netdev=net$index,mac=${macs[index]}"
  )
done
devices+=(
  -drive "if=none,id=root,format=qcow2,discard=unmap,file=${disk//,/,,}"
  -device "virtio-blk-pci,drive=root,bootindex=0"
)
if [ "$data" = yes ]; then
  if [ ! -e "$disks/data.qcow2" ]; then
    qemu-img create -q -f qcow2 "$disks/data.qcow2" "${DATA_SIZE:-<disk_gib>G}"
  fi
  devices+=(
    -drive "if=none,id=data,format=qcow2,discard=unmap,file=${disks//,/,,}/data.qcow2"
    -device "virtio-blk-pci,drive=data${serial:+,serial=$serial}"
  )
fi
devices+=(
  -drive "if=none,id=seed,format=raw,readonly=on,file=${here//,/,,}/seed.iso"
  -device "virtio-blk-pci,drive=seed"
)
# When the member has its keys, keys.iso can be deleted.
if [ "$split" = yes ] && [ -e "$keys" ]; then
  devices+=(
    -drive "if=none,id=keys,format=raw,readonly=on,file=${keys//,/,,}"
    -device "virtio-blk-pci,drive=keys"
  )
fi

exec "${QEMU:-qemu-system-x86_64}" -name "$name" -machine "pc,accel=$accel" -cpu "$cpu" \
  -smp "${CPUS:-<cores>}" -m "${MEMORY:-<memory_mib>}" -display none -serial mon:stdio \
  -device virtio-rng-pci "${devices[@]}" "$@"
"""


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return the script and the seed that it attaches."""
    cluster, member = documents.cluster, documents.member
    macs = assign_mac_addresses(cluster, member)
    # A multicast address that is unique to the cluster (RFC 2365: 239.192.0.0/14).
    digest = hashlib.sha256(f"{cluster.identity.store_id}\0{cluster.name}".encode()).digest()
    group = f"239.{192 + digest[0] % 4}.{digest[1]}.{digest[2]}"
    serial = get_data_disk_serial(cluster)
    script = render_bash_script(
        fill_in_size(_SCRIPT, size_machine(cluster.spec)),
        name=member.name,
        cluster=cluster.name,
        macs=macs,
        segments=[f"{group}:{20000 + index}" for index in range(len(macs))],
        split=documents.secrets == Secrets.SPLIT,
        data=serial is not None,
        serial=serial or "",
    )
    folder = f"{documents.folder}/qemu"
    files = {f"{folder}/run.sh": script, f"{folder}/{SEED}": documents.seed()}
    return Payload(files=files)


TARGETS = (
    Target(
        name="qemu",
        output="members/NAME/qemu/: seed.iso and run.sh (starts the member with QEMU)",
        encoding="ISO 9660",
        makes_seed=True,
        instructions="export IMAGE (the path of a cloud image) and run each script in its own"
        " terminal: `members/NAME/qemu/run.sh`. The comments at the top of the script describe"
        f" more settings. {SIZE_VARIABLES}",
        provides=Need.SIZE,
        source="https://www.qemu.org/docs/master/system/invocation.html;"
        " https://docs.cloud-init.io/en/latest/reference/datasources/nocloud.html",
        addressing=Addressing.BY_SCRIPTED_MAC,
        makes_data_disk=True,
        package=package,
        keys_disk=KeysDisk.BY_SCRIPT,
        proof=Proof.BOOTED,
        keys_removal="once the member is healthy, run.sh no longer needs keys.iso",
    ),
)
