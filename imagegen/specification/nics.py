"""The NICs of members: their names, their addresses and the network features that they need."""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_interface, ip_network
from typing import Any, NamedTuple

from imagegen.specification.distributions import EARLY_DHCP, get_cloud_init_version, get_family
from imagegen.specification.model import MemberSpec, NetworkSpec, Nic, Spec
from imagegen.specification.network_renderers import (
    LONGEST_NAME,
    NetworkFeature,
    Renderer,
    find_losses,
)
from imagegen.specification.setting_types import ALL_ADDRESSES, Address, Interface

#: Hint for a NIC that is listed twice, such as for two VLANs.
SEVERAL_NETWORKS_HINT = "to use several networks on one NIC, give the member a `network_config`"


def localize_network(network: NetworkSpec, member: MemberSpec) -> NetworkSpec:
    """Return the section `network` with a member's own prefix and gateway, if it has them."""
    return replace(
        network, prefix=member.prefix or network.prefix, gateway=member.gateway or network.gateway
    )


def list_nics(network: NetworkSpec | None, member: MemberSpec) -> list[Nic]:
    """Return the member's NICs. The first one has the settings of the section `network`."""
    network = network and localize_network(network, member)
    addresses: tuple[Interface, ...] = ()
    # A longer prefix is either reported as an error, or unused because the member has a
    # network_config.
    if (
        network
        and network.prefix
        and not network.dhcp
        and network.prefix <= member.address.max_prefixlen
    ):
        addresses = (ip_interface(f"{member.address}/{network.prefix}"),)
    keys = ("gateway", "routes", "mtu", "vlan", "accept_ra")
    first = Nic(
        mac=member.mac,
        interface=member.interface,
        addresses=addresses,
        dhcp=not addresses,
        **{key: getattr(network, key) for key in keys if network},
    )
    return [first, *member.nics]


def uses_dhcp(network: NetworkSpec | None, member: MemberSpec) -> bool:
    """Tell whether the member's address comes from a server or the image, and not from its seed."""
    if member.network_config:
        return find_addresses(member.network_config) is None
    return list_nics(network, member)[0].dhcp


def matches_any_nic(network: NetworkSpec | None, member: MemberSpec) -> bool:
    """Return whether the settings are for the machine's only NIC, whatever its name is.

    Only netplan supports this. Other renderers apply the settings to eth0.
    """
    return allows_netplan_form(network) and not (member.mac or member.interface or member.nics)


def allows_netplan_form(network: NetworkSpec | None) -> bool:
    """Tell whether network-config may rely on netplan, which gets version 2 unchanged."""
    return not network or (network.renderer in (None, Renderer.NETPLAN) and network.version != 1)


def list_avoidable_names(spec: Spec, member: MemberSpec) -> list[str]:
    """Return the names that only imagegen has chosen, if the image may be unable to rename NICs."""
    if spec.distribution not in EARLY_DHCP or not allows_netplan_form(spec.network):
        return []
    if member.network_config or not (spec.network or member.nics):
        return []
    nics = list_nics(spec.network, member)
    named = zip(nics, name_nics(nics), strict=True)
    return [name for nic, name in named if nic.mac and not nic.interface]


def name_nics(nics: Sequence[Nic]) -> list[str]:
    """Return the name of each NIC. A NIC that is identified only by `mac` gets an unused name."""
    used_names = {nic.interface for nic in nics}
    names = []
    for index, nic in enumerate(nics):
        free = (f"eth{number}" for number in range(index, index + len(nics) + 1))
        name = nic.interface or next(name for name in free if name not in used_names)
        used_names.add(name)
        names.append(name)
    return names


def name_vlans(nics: Sequence[Nic]) -> list[str]:
    """Return the name of the VLAN on each NIC, or an empty string for a NIC without one."""
    used_names: set[str] = set()
    names = []
    for nic, nic_name in zip(nics, name_nics(nics), strict=True):
        candidates = (
            f"{nic_name}.{nic.vlan}",
            f"vlan{nic.vlan}",
            *(f"vlan{nic.vlan}-{n}" for n in range(9)),
        )
        free = (name for name in candidates if len(name) <= LONGEST_NAME and name not in used_names)
        names.append(next(free) if nic.vlan else "")
        used_names.add(names[-1])
    return names


def accepts_ra(nic: Nic) -> bool | None:
    """Return whether a NIC accepts router advertisements, or None without a static IPv6 address.

    By default it does not. Otherwise it would get a second address, which etcd may connect from
    although its certificate does not contain it.
    """
    if not any(address.version == 6 for address in nic.addresses):
        return None
    return bool(nic.accept_ra)


def list_addresses_by_nic(member: MemberSpec) -> list[list[Address]]:
    """Return the addresses that a platform must assign to each of the member's NICs, in order.

    A NIC that uses DHCP has an empty list.
    """
    return [[member.address], *([address.ip for address in nic.addresses] for nic in member.nics)]


def list_network_settings(spec: Spec) -> list[str]:
    """Return the settings that need more than DHCP on the first NIC."""
    keys = ("prefix", "addresses", "gateway", "dns", "search", "routes", "mtu", "vlan", "accept_ra")
    nics = [nic for member in spec.members for nic in member.nics]
    names = [f"network.{key}" for key in keys if getattr(spec.network, key, None)]
    names += [f"nics.{key}" for key in (*keys, "dhcp") if any(getattr(n, key, None) for n in nics)]
    has_config = any(member.network_config for member in spec.members)
    return [*names, *(["network_config"] if has_config else [])]


def is_network_config_disabled(config: Mapping[str, Any]) -> bool:
    """Return whether a network-config makes cloud-init leave the network to the image."""
    inner = config.get("network", config)
    return isinstance(inner, Mapping) and inner.get("config") == "disabled"


def find_addresses(config: Mapping[str, Any]) -> frozenset[Address] | None:
    """Return all addresses in a network-config, or None if a server or the image may add others."""
    values = list(iterate_values(config))
    if is_network_config_disabled(config) or any(
        (key.startswith("dhcp") and value is True)
        or (key == "type" and re.search("dhcp|slaac", str(value)))
        for key, value in values
    ):
        return None
    addresses = set()
    for _, value in values:
        with suppress(ValueError):
            addresses.add(ip_interface(str(value)).ip)
    return frozenset(addresses)


def find_own_addresses(config: Mapping[str, Any]) -> tuple[Address, ...]:
    """Return the addresses in a network-config that belong to only one machine.

    These have the prefix length of their network. An address that several machines share has a
    full-length prefix. Loopback and link-local networks are the same on every machine.
    """
    addresses = []
    for key, value in iterate_values(config):
        if key in ("address", "addresses") and "/" in str(value):
            with suppress(ValueError):
                interface = ip_interface(str(value))
                is_local = interface.ip.is_loopback or interface.ip.is_link_local
                if interface.network.num_addresses > 1 and not is_local:
                    addresses.append(interface.ip)
    return tuple(addresses)


def may_have_name_servers(config: Mapping[str, Any]) -> bool:
    """Return whether a machine may get a DNS server through a network-config."""
    return find_addresses(config) is None or any(
        "nameserver" in f"{key} {value}" or (key == "accept-ra" and value is True)
        for key, value in iterate_values(config)
    )


def find_mac_addresses(config: Mapping[str, Any]) -> tuple[str | None, ...]:
    """Return the MAC address by which a network-config identifies each NIC, or None.

    MAC addresses of bonds, VLANs and bridges are left out, because they do not identify a NIC.
    """
    inner = config.get("network", config)
    content = inner if isinstance(inner, Mapping) else {}
    devices, ethernets = content.get("config"), content.get("ethernets")
    macs: list[Any] = []
    if isinstance(devices, list):
        nics = (nic for nic in devices if isinstance(nic, Mapping))
        macs += [nic.get("mac_address") for nic in nics if nic.get("type") == "physical"]
    elif isinstance(ethernets, Mapping):
        matches = (isinstance(nic, Mapping) and nic.get("match") for nic in ethernets.values())
        macs += [isinstance(match, Mapping) and match.get("macaddress") for match in matches]
    return tuple(mac.lower() if isinstance(mac, str) else None for mac in macs)


def iterate_values(value: Any, key: str = "") -> Iterator[tuple[str, Any]]:
    """Yield each name and value in a document, with the key that contains it."""
    if isinstance(value, Mapping):
        for name, item in value.items():
            yield key, name  # an address may have options: {"10.0.0.1/24": {label: a}}
            yield from iterate_values(item, str(name))
    elif isinstance(value, list):
        for item in value:
            yield from iterate_values(item, key)
    else:
        yield key, value


def list_needs(network: NetworkSpec | None, nics: Sequence[Nic]) -> frozenset[NetworkFeature]:
    """Return the features that a member's NICs need (see :func:`list_nics`)."""
    needs = {need for nic in nics for need in _find_needs_of_nic(nic)}
    needs |= {
        NetworkFeature.VLAN if "." in name else NetworkFeature.LONG_VLAN
        for name in name_vlans(nics)
        if name
    }
    if network and nics[0].dhcp and network.dns:
        needs.add(NetworkFeature.DNS_WITH_DHCP)
    elif network and nics[0].dhcp and network.search:
        needs.add(NetworkFeature.SEARCH_WITH_DHCP)
    return frozenset(needs)


def find_needs(config: Mapping[str, Any]) -> frozenset[NetworkFeature]:
    """Return the features that a network-config needs and that some images do not support."""
    needs = set()
    for key, value in iterate_values(config):
        kind = str(value) if key == "type" else key.removesuffix("s")
        if kind in ("vlan", "bond", "bridge"):
            needs.add(NetworkFeature[kind.upper()])
        if key == "to" and value in ("default", "0.0.0.0/0", "::/0"):
            needs.add(NetworkFeature.GATEWAY)
        elif key == "to" or (key, value) in (("routes", "gateway"), ("type", "route")):
            needs.add(NetworkFeature.ROUTES)
        if value == "::/0":
            needs.add(NetworkFeature.GATEWAY_6)
    return frozenset(needs)


def _find_needs_of_nic(nic: Nic) -> Iterator[NetworkFeature]:
    families = {address.version for address in nic.addresses}
    gateway = nic.gateway
    routers = [route.via for route in nic.routes]
    if any(router.version in families for router in routers):
        yield NetworkFeature.ROUTES
    if any(router.version not in families for router in (*routers, gateway) if router):
        yield NetworkFeature.ROUTES_WITH_DHCP if nic.dhcp else NetworkFeature.OTHER_FAMILY
    if any(route.metric is not None for route in nic.routes):
        yield NetworkFeature.METRICS
    if gateway and gateway.version in families:
        near = gateway.is_link_local or any(gateway in a.network for a in nic.addresses)
        yield NetworkFeature.GATEWAY if near else NetworkFeature.FAR_GATEWAY
    if gateway and gateway.version == 6:
        yield NetworkFeature.GATEWAY_6
    if accepts_ra(nic) is not None:
        yield NetworkFeature.ACCEPT_RA


def list_renderers(distribution: str | None, network: NetworkSpec | None) -> tuple[Renderer, ...]:
    """Return the renderers that the members' image may have, the most likely one first."""
    if renderer := (network and network.renderer) or get_family(distribution).renderer:
        return (Renderer(renderer),)
    if (network and network.version == 2) or (distribution or "").startswith("ubuntu"):
        return (Renderer.NETPLAN,)
    return (Renderer.NETPLAN, Renderer.NETWORKD, Renderer.IFUPDOWN)


def choose_config_version(
    distribution: str | None, network: NetworkSpec | None, needs: frozenset[NetworkFeature]
) -> int:
    """Return the version of network-config that loses the fewest features.

    The most likely image counts first.
    """
    if network and network.version:
        return network.version
    renderers = list_renderers(distribution, network)
    # cloud-init 24.2 to 25.x reports version 1 as invalid if it sets accept-ra on a VLAN. Only
    # netplan supports this setting in version 2.
    may_reject = distribution is None or (24, 2) <= get_cloud_init_version(distribution) < (26, 1)
    has_vlan = not needs.isdisjoint({NetworkFeature.VLAN, NetworkFeature.LONG_VLAN})
    sets_accept_ra = has_vlan and NetworkFeature.ACCEPT_RA in needs
    if may_reject and sets_accept_ra and renderers == (Renderer.NETPLAN,):
        return 2
    losses = {
        form: [len(find_losses(renderer, distribution, form, needs)) for renderer in renderers]
        for form in (1, 2)
    }
    return min(losses, key=lambda form: (losses[form][0], sum(losses[form]), form))


class DestinationFault(NamedTuple):
    """A route's destination that is valid, but probably not what the operator meant."""

    what: str
    #: The destination that was probably meant.
    meant: str
    #: Whether the route cannot match any packet; it was then meant as the default route.
    is_useless: bool


def find_destination_fault(text: str) -> DestinationFault | None:
    """Return the fault of a destination whose prefix length is missing or matches no packet."""
    try:
        network = ip_network(text, strict=False)
    except ValueError:
        return None
    address = network.network_address
    # 0.0.0.0/8 and ::/8 are reserved. Shorter prefixes, such as the 0.0.0.0/1 of VPNs, work.
    if address.is_unspecified and network.prefixlen >= 8:
        what = f"{text} is not a default route: a default route ends in /0"
        return DestinationFault(what, str(ALL_ADDRESSES[network.version]), is_useless=True)
    prefix = 24 if network.version == 4 else 64
    if "/" not in text and ip_network((address, prefix), strict=False).network_address == address:
        what = f"{text} looks like a network, but does not have a prefix length"
        return DestinationFault(what, f"{address}/{prefix}", is_useless=False)
    return None
