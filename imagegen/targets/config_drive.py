"""An OpenStack config drive for each member, for platforms that do not accept a NoCloud seed.

cloud-init reads ``openstack/latest`` on a disk labelled config-2 (its
DataSourceConfigDrive; docs.cloud-init.io, reference/datasources/configdrive).
The network is described in OpenStack's format (nova, doc/api_schemas/network_data.json).
Some keys are cloud-init's own instead, because OpenStack's format lacks them or
cloud-init supports its version only partly. cloud-init 22.4 and 25.1 read these alike, and
other programs ignore them:

* ``name`` of a link: name of the interface. If the spec has no MAC address, it also
  selects the interface.
* ``gateway`` of a network, not a route to 0.0.0.0: cloud-init configures such a route for
  ifupdown with the command ``route``, which current images do not have.
* ``dns_nameservers`` and ``dns_search`` of a network: cloud-init 22.4 supports
  ``services`` only for the whole machine, and assigns them to the wrong interface.
* ``metric`` of a route.

One setting cannot be expressed: with a static IPv6 address, cloud-init ignores router
advertisements. An IPv6 network without a gateway in the spec therefore has no default
route.
"""

import json
from collections.abc import Collection
from typing import Any

from imagegen.base.problems import ImagegenError
from imagegen.documents.network_config import list_nic_labels
from imagegen.documents.node_documents import NodeDocuments
from imagegen.media.iso_writer import build_image
from imagegen.specification.model import MemberSpec, NetworkSpec, Nic
from imagegen.specification.nics import list_nics, name_nics, name_vlans
from imagegen.targets.target import DATA_DISK_FIRST, Payload, PayloadOptions, Proof, Target


def package(documents: NodeDocuments, options: PayloadOptions) -> Payload:  # noqa: ARG001
    """Return the config drive. It is read back and compared before it is returned."""
    member = documents.member
    meta_data = {"uuid": member.instance_id, "hostname": member.name, "name": member.name}
    files = {
        "meta_data.json": _format_json(meta_data),
        "user_data": documents.user_data.encode(),
        "vendor_data.json": _format_json({}),
    }
    if member.plan.network_config:
        message = f"{member.name}: a config drive does not support network_config"
        hint = "describe the network with `network` and `nics`, or use target nocloud-iso"
        raise ImagegenError(message, hint=hint)
    labels = list_nic_labels(documents.cluster, member)
    network = compose_network_data(documents.cluster.spec.network, member.plan, labels)
    if network:
        files["network_data.json"] = _format_json(network)
    contents = {f"openstack/latest/{name}": data for name, data in files.items()}
    image = build_image(contents, when=documents.cluster.identity.created, label="config-2")
    return Payload(files={f"{documents.folder}/config-drive/config-drive.iso": image})


def _format_json(value: object) -> bytes:
    return json.dumps(value, indent=1).encode() + b"\n"


def compose_network_data(
    section: NetworkSpec | None, member: MemberSpec, labels: Collection[str] = ()
) -> dict[str, Any] | None:
    """Return a member's network_data.json, or None if cloud-init should use DHCP."""
    if section is None and not member.nics:
        return None
    links: list[dict[str, Any]] = []
    networks: list[dict[str, Any]] = []
    nics = list_nics(section, member)
    if nics[0].addresses and not (member.mac or member.interface):
        message = "target config-drive requires `mac` or `interface` for a static address"
        raise ImagegenError(message, where=member.name, hint="set `mac` for each member")
    for nic, name, vlan in zip(nics, name_nics(nics), name_vlans(nics), strict=True):
        links += _build_links(nic, name, vlan)
        networks += _build_networks(nic, links[-1]["id"], member.address.version)
        if section and nic is nics[0] and networks:
            networks[0] |= _format_dns(section)
    for link in links:
        if link["id"] in labels:  # without a name, the NIC keeps the one that it has
            del link["name"]
    for index, network in enumerate(networks):
        network["id"] = f"network{index}"
    # List name servers here as well, because networkd ignores those of a network with DHCP.
    services = networks[0].get("services", []) if nics[0].dhcp else []
    return {"links": links, "networks": networks, "services": services}


def _format_dns(network: NetworkSpec) -> dict[str, Any]:
    servers = [str(server) for server in network.dns]
    names = {
        "services": [{"type": "dns", "address": server} for server in servers],
        "dns_nameservers": servers,
        "dns_search": list(network.search),
    }
    return {key: value for key, value in names.items() if value}


def _build_links(nic: Nic, name: str, vlan_name: str) -> list[dict[str, Any]]:
    mtu = {"mtu": nic.mtu} if nic.mtu else {}
    interface = {"id": name, "name": name, "type": "phy", "ethernet_mac_address": nic.mac} | mtu
    if not vlan_name:
        return [interface]
    vlan = {
        "id": vlan_name,
        "type": "vlan",
        "vlan_link": name,
        "vlan_id": nic.vlan,
        "vlan_mac_address": nic.mac,
    }
    return [interface, vlan | mtu]


def _build_networks(nic: Nic, link: str, dhcp_version: int) -> list[dict[str, Any]]:
    common = {"link": link, "network_id": link}
    if nic.dhcp:
        return [common | {"type": f"ipv{dhcp_version}_dhcp"}]
    networks: list[dict[str, Any]] = []
    # IPv6 first, as in network-config.
    for address in sorted(nic.addresses, key=lambda address: -address.version):
        network: dict[str, Any] = common | {
            "type": f"ipv{address.version}",
            "ip_address": str(address.ip),
            "netmask": str(address.netmask),
        }
        # Gateway and routes belong to the first address of their IP version only.
        if not any(previous["type"] == network["type"] for previous in networks):
            if nic.gateway and nic.gateway.version == address.version:
                network["gateway"] = str(nic.gateway)
            routes = [
                {
                    "network": str(route.to.network_address),
                    "netmask": str(route.to.netmask),
                    "gateway": str(route.via),
                    **({} if route.metric is None else {"metric": route.metric}),
                }
                for route in nic.routes
                if route.via.version == address.version
            ]
            if routes:
                network["routes"] = routes
        networks.append(network)
    return networks


TARGETS = (
    Target(
        name="config-drive",
        output="members/NAME/config-drive/config-drive.iso, a disk image labelled config-2",
        encoding="ISO 9660",
        instructions=DATA_DISK_FIRST
        + "attach members/NAME/config-drive/config-drive.iso to that member's machine"
        " as a CD or a read-only disk. If you upload it, name it CLUSTER.NAME.config-drive.iso",
        source="https://docs.cloud-init.io/en/latest/reference/datasources/configdrive.html",
        package=package,
        proof=Proof.BOOTED,
        seed_removal="detach each config-drive.iso, and delete it from the platform",
        unverified="booting on a real platform (tested only with QEMU)",
    ),
)
