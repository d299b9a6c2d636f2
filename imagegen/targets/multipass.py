"""Multipass: user-data, and the settings for a second NIC with the member's address.

Multipass assigns the address of the first NIC, and does not accept network-config. So the member's
address is on a bridge, as in Multipass's guide "Configure static IPs". First boot waits for it.
"""

from collections.abc import Iterator
from dataclasses import replace

from imagegen.base.problems import Problem, create_warning
from imagegen.cluster.hardware import assign_mac_addresses
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.yaml_layout import format_yaml_block
from imagegen.media.encodings import Encoding
from imagegen.specification.model import Spec
from imagegen.targets import generic
from imagegen.targets.needs import Need
from imagegen.targets.target import (
    Addressing,
    KeysDisk,
    NetworkCoverage,
    Payload,
    PayloadOptions,
    Target,
)


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:
    """Return user-data, and a file for netplan."""
    payload = generic.package(documents, options, name="multipass", encoding=Encoding.PLAIN)
    netplan = {f"{documents.folder}/multipass/netplan.yaml": render_netplan(documents).encode()}
    return replace(
        payload, files={**payload.files, **netplan}, network=NetworkCoverage.FIRST_ADDRESS
    )


def render_netplan(documents: NodeDocuments) -> str:
    """Return the settings of the NIC on the bridge."""
    cluster, address = documents.cluster, documents.member.plan.address
    network = cluster.spec.network
    prefix = (
        documents.member.plan.prefix
        or (network and network.prefix)
        or (24 if address.version == 4 else 64)
    )
    mac = assign_mac_addresses(cluster, documents.member)[0]
    nic = {"match": {"macaddress": mac}, "addresses": [f"{address}/{prefix}"]}
    return format_yaml_block({"network": {"version": 2, "ethernets": {"etcd": nic}}}) + "\n"


def _check_spec(spec: Spec) -> Iterator[Problem]:
    if spec.data_disk:
        message = (
            "Multipass cannot attach a data disk, so first boot would stall waiting for the disk"
        )
        yield create_warning("data_disk", message, "remove data_disk to use this target")


TARGETS = (
    Target(
        name="multipass",
        output="members/NAME/multipass/: user-data, and netplan.yaml with the member's address",
        encoding=Encoding.PLAIN,
        provides=Need.SIZE,
        package=package,
        instructions="set BRIDGE to a bridge on this machine that connects to the members' network."
        " Set IMAGE to match the spec's distribution: an Ubuntu release such as 24.04, or the URL"
        " of a cloud image."
        ' Then run: `multipass launch "$IMAGE" --name NAME --cpus {{ size.cores }}'
        " --memory {{ size.memory_mib }}M"
        " --disk {{ size.disk_gib }}G"
        ' --network "name=$BRIDGE,mode=manual,mac=MAC"'
        " --cloud-init members/NAME/multipass/user-data`"
        " `multipass transfer members/NAME/multipass/netplan.yaml NAME:netplan.yaml`"
        " `multipass exec NAME -- sudo install -m 600 netplan.yaml /etc/netplan/60-etcd.yaml`"
        " `multipass exec NAME -- sudo netplan apply`",
        addressing=Addressing.BY_PLATFORM,
        default_user=lambda _: "ubuntu",
        source="https://documentation.ubuntu.com/multipass/latest/reference/command-line-interface/launch/;"
        " https://canonical.com/multipass/docs/latest/how-to-guides/manage-instances/configure-static-ips/",
        unverified="booting with Multipass, which parses user-data and rewrites it with its own"
        " additions",
        has_vendor_data=True,
        keys_disk=KeysDisk.IMPOSSIBLE,
        check=_check_spec,
    ),
)
