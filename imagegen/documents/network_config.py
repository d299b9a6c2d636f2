"""Compose a network-config in version 1 or 2, whichever supports more of the settings.

Version 1 with MAC addresses is the portable form. cloud-init before 25.3 crashes on ``to: default``
in version 2, unless it passes the text to netplan (canonical/cloud-init, "network config v2" in the
change log of 25.3).
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.site_config import list_data_mounts
from imagegen.specification.model import MemberSpec, Nic, Route, Spec
from imagegen.specification.network_renderers import Renderer, find_losses
from imagegen.specification.nics import (
    accepts_ra,
    choose_config_version,
    iterate_values,
    list_avoidable_names,
    list_needs,
    list_nics,
    list_renderers,
    matches_any_nic,
    name_nics,
    name_vlans,
)
from imagegen.specification.setting_types import Address

#: By default, networkd identifies itself to a DHCP server by the machine-id. Some servers then deny
#: a replacement the address that is reserved for its MAC. Only netplan gets this from cloud-init.
_MAC_AS_IDENTIFIER = ("dhcp-identifier", "mac")
#: With netplan, this matches a machine's only NIC, whatever its name is.
ANY_NIC = {"name": "e*"}


def compose_member_network(cluster: Cluster, member: Member) -> dict[str, Any] | None:
    """Return the network-config of a member's seed, or None if cloud-init should use DHCP."""
    return compose_network_config(
        cluster.spec,
        member.plan,
        keeps_dhcp_id=member.name in cluster.identity.with_default_dhcp_id,
        labels=list_nic_labels(cluster, member),
    )


def list_nic_labels(cluster: Cluster, member: Member) -> list[str]:
    """Return the names that only stand for NICs in the seed. These NICs keep udev's names."""
    if member.name in cluster.identity.with_renamed_nics:
        return []
    return list_avoidable_names(cluster.spec, member.plan)


def identifies_by_mac(config: Mapping[str, Any] | None) -> bool:
    """Tell whether a network-config makes the MAC address the identifier for DHCP."""
    return _MAC_AS_IDENTIFIER in iterate_values(config)


def compose_network_config(
    spec: Spec, member: MemberSpec, *, keeps_dhcp_id: bool = False, labels: Collection[str] = ()
) -> dict[str, Any] | None:
    """Return a member's network-config.

    With ``keeps_dhcp_id``, the image's identifier applies. No NIC is renamed to one of ``labels``.
    """
    if member.network_config:
        return dict(member.network_config)
    network = spec.network
    if network is None and not member.nics:
        return None
    nics = list_nics(network, member)
    dhcp = "dhcp6" if member.address.version == 6 else "dhcp4"
    dns = ([str(a) for a in network.dns], list(network.search)) if network else ([], [])
    is_for_any_nic = matches_any_nic(network, member)
    version = 2
    if not is_for_any_nic and not labels:  # version 1 always names a NIC
        version = choose_config_version(spec.distribution, network, list_needs(network, nics))
    dhcp_settings: dict[str, Any] = {dhcp: True}
    if dhcp == "dhcp4" and not keeps_dhcp_id and _can_set_identifier(spec, nics, version):
        dhcp_settings.update([_MAC_AS_IDENTIFIER])
    elif version == 1:
        return {"version": 1, "config": list(_compose_version_1(nics, dhcp, *dns))}
    config = _compose_version_2(nics, dhcp_settings, *dns)
    devices = config["ethernets"] | config.get("vlans", {})
    for name in _list_optional_devices(spec, member, nics):
        devices[name]["optional"] = True
    for label in labels:
        del config["ethernets"][label]["set-name"]
    if is_for_any_nic:
        [device] = config["ethernets"].values()
        device["match"] = dict(ANY_NIC)
    return {"version": 2, **config}


def _list_optional_devices(spec: Spec, member: MemberSpec, nics: Sequence[Nic]) -> Iterator[str]:
    """Yield the further NICs whose DHCP server a boot need not wait for.

    Any of them may bring an address of etcd, the route to its packages, or a mount with its data.
    """
    static = {member.address, *(address.ip for nic in nics for address in nic.addresses)}
    has_addresses = static >= {member.peer_address, member.client_address} - {None}
    if not (has_addresses and (nics[0].gateway or nics[0].dhcp)) or list_data_mounts(spec):
        return
    for nic, name, vlan in list(zip(nics, name_nics(nics), name_vlans(nics), strict=True))[1:]:
        if nic.dhcp and not (nic.addresses or nic.routes):
            yield from filter(None, (name, vlan))


def _can_set_identifier(spec: Spec, nics: Sequence[Nic], version: int) -> bool:
    """Tell whether DHCP probably runs through netplan, and version 2 is as good as this version."""
    network, distribution = spec.network, spec.distribution
    renderers, needs = list_renderers(distribution, network), list_needs(network, nics)
    if renderers[0] is not Renderer.NETPLAN or (network and network.version == 1):
        return False
    return any(nic.dhcp for nic in nics) and all(
        find_losses(renderer, distribution, 2, needs)
        <= find_losses(renderer, distribution, version, needs)
        for renderer in renderers
    )


def _compose_version_1(
    nics: Sequence[Nic], dhcp: str, dns: list[str], search: list[str]
) -> Iterator[dict[str, Any]]:
    resolver = {"dns_nameservers": dns, "dns_search": search}
    for nic, name, vlan in zip(nics, name_nics(nics), name_vlans(nics), strict=True):
        subnets = _list_subnets(nic, dhcp)
        if nic is nics[0] and subnets:
            subnets[0] |= {key: value for key, value in resolver.items() if value}
        device: dict[str, Any] = {"type": "physical", "name": name}
        if nic.mac:
            device["mac_address"] = nic.mac
        mtu: dict[str, Any] = {"mtu": nic.mtu} if nic.mtu else {}
        settings: dict[str, Any] = {"subnets": subnets}
        if accepts_ra(nic) is not None:
            settings["accept-ra"] = accepts_ra(nic)
        yield device | mtu | ({} if vlan else settings)
        if vlan:
            vlan_device = {"type": "vlan", "name": vlan, "vlan_link": name, "vlan_id": nic.vlan}
            yield vlan_device | settings | mtu
    if nics[0].dhcp and (dns or search):
        # Set the name servers globally, because networkd ignores those of a subnet with DHCP.
        yield {"type": "nameserver", "address": dns, "search": search}


def _list_subnets(nic: Nic, dhcp: str) -> list[dict[str, Any]]:
    subnets: list[dict[str, Any]] = []
    # IPv6 first, because ifupdown applies accept-ra only to the first subnet.
    for address in sorted(nic.addresses, key=lambda address: -address.version):
        subnet: dict[str, Any] = {
            "type": "static6" if address.version == 6 else "static",
            "address": str(address),
        }
        # Only the first address of each family has the gateway and the routes.
        if not any(subnet["type"] == earlier["type"] for earlier in subnets):
            if nic.gateway and nic.gateway.version == address.version:
                subnet["gateway"] = str(nic.gateway)
            if routes := _list_routes(nic, {address.version}):
                subnet["routes"] = routes
        subnets.append(subnet)
    if nic.dhcp:
        subnets.append({"type": dhcp})
    # If an IP version has no static address, its routes are in the DHCP subnet, or in the last
    # subnet.
    families = {address.version for address in nic.addresses}
    remaining = _list_routes(nic, {4, 6} - families)
    if nic.gateway and nic.gateway.version not in families:
        default = {"destination": _get_default_route(nic.gateway), "gateway": str(nic.gateway)}
        remaining.append(default)
    if remaining:
        subnets[-1]["routes"] = [*subnets[-1].get("routes", ()), *remaining]
    return subnets


def _list_routes(nic: Nic, families: set[int]) -> list[dict[str, Any]]:
    routes = (route for route in nic.routes if route.via.version in families)
    return [_compose_route(route, "destination", "gateway") for route in routes]


def _compose_version_2(
    nics: Sequence[Nic], dhcp: Mapping[str, Any], dns: list[str], search: list[str]
) -> dict[str, Any]:
    ethernets: dict[str, Any] = {}
    vlans: dict[str, Any] = {}
    for nic, name, vlan in zip(nics, name_nics(nics), name_vlans(nics), strict=True):
        device: dict[str, Any] = {}
        if nic.mac:
            device = {"match": {"macaddress": nic.mac}, "set-name": name}
        if nic.mtu:
            device["mtu"] = nic.mtu
        settings: dict[str, Any] = dict(dhcp) if nic.dhcp else {}
        if nic.addresses:
            settings["addresses"] = [str(address) for address in nic.addresses]
        if accepts_ra(nic) is not None:
            settings["accept-ra"] = accepts_ra(nic)
        routes = [_compose_route(route, "to", "via") for route in nic.routes]
        if nic.gateway:
            is_on_link = any(nic.gateway in address.network for address in nic.addresses)
            default = {"to": _get_default_route(nic.gateway), "via": str(nic.gateway)}
            routes.insert(0, default if is_on_link or nic.dhcp else default | {"on-link": True})
        if routes:
            settings["routes"] = routes
        if nic is nics[0] and (dns or search):
            servers = {"addresses": dns, "search": search}
            settings["nameservers"] = {key: value for key, value in servers.items() if value}
        if not vlan:
            ethernets[name] = device | settings
        else:
            ethernets[name] = device
            vlans[vlan] = {"id": nic.vlan, "link": name, **settings}
    return {"ethernets": ethernets} | ({"vlans": vlans} if vlans else {})


def _get_default_route(gateway: Address) -> str:
    return "::/0" if gateway.version == 6 else "0.0.0.0/0"


def _compose_route(route: Route, to: str, via: str) -> dict[str, Any]:
    """Return a route, with the key names of the network-config version."""
    entry: dict[str, Any] = {to: str(route.to), via: str(route.via)}
    return entry if route.metric is None else entry | {"metric": route.metric}
