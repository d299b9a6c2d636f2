"""A script that starts a member with QEMU on x86-64, for tests on one host.

The seed is a read-only virtio disk, not a CD: Debian's cloud kernel lacks the driver for CDs
of most machine types, and only root and group disk can read the disk in the guest. The
members' network interfaces are connected through a multicast group, which needs no
privileges but has no connection to other networks (qemu-system-x86_64(1), -netdev
socket,mcast).
"""

import hashlib

from imagegen.cluster.hardware import (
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


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return the script and the seed that it attaches."""
    cluster, member = documents.cluster, documents.member
    macs = assign_mac_addresses(cluster, member)
    # A multicast address that is unique to the cluster (RFC 2365: 239.192.0.0/14).
    digest = hashlib.sha256(f"{cluster.identity.store_id}\0{cluster.name}".encode()).digest()
    group = f"239.{192 + digest[0] % 4}.{digest[1]}.{digest[2]}"
    serial = get_data_disk_serial(cluster)
    script = render_script(
        "qemu/run.sh.j2",
        size=size_machine(cluster.spec),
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
