"""Check the members' networks."""

from collections.abc import Iterator
from dataclasses import replace
from ipaddress import ip_network

from imagegen.base.problems import Severity
from imagegen.specification.distributions import get_cloud_init_version
from imagegen.specification.model import MemberSpec, NetworkSpec, Nic, Route
from imagegen.specification.network_config.validate import (
    describes_network,
    find_faults,
    rate_faults,
)
from imagegen.specification.network_renderers import (
    LEAST_IPV6_MTU,
    NetworkFeature,
    Renderer,
    find_losses,
)
from imagegen.specification.nics import (
    SEVERAL_NETWORKS_HINT,
    choose_config_version,
    find_addresses,
    find_destination_fault,
    find_needs,
    is_network_config_disabled,
    iterate_values,
    list_needs,
    list_nics,
    list_renderers,
    matches_any_nic,
)
from imagegen.specification.partial_spec import (
    PartialSpec,
    SettingProblem,
    create_seed_error,
    create_warning,
)
from imagegen.specification.setting_types import ALL_ADDRESSES, Address, Network
from imagegen.specification.yaml_nodes import Path, format_path


def check_nics(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that each additional NIC can be identified, gets an address and reaches its routers."""
    for path, nic in spec.iterate(Nic, "members", int, "nics", int):
        if not nic.mac and not nic.interface:
            message = "requires `mac` or `interface`"
            yield SettingProblem(path, message, "set one of them to identify the NIC")
        if not nic.addresses and not nic.dhcp:
            hint = 'write `addresses: ["10.1.0.11/24"]` or `dhcp: true`'
            yield SettingProblem(path, "has neither `addresses` nor `dhcp`", hint)
        for index, interface in enumerate(nic.addresses):
            yield from _check_host((*path, "addresses", index), interface.ip, interface.network)
        yield from _check_routers(path, nic)


def _check_routers(path: Path, nic: Nic) -> Iterator[SettingProblem]:
    routers = [((*path, "gateway"), nic.gateway)] if nic.gateway else []
    routers += [((*path, "routes", n, "via"), route.via) for n, route in enumerate(nic.routes)]
    networks = [interface.network for interface in nic.addresses]
    is_alone = any(lan.num_addresses == 1 for lan in networks)
    for router_path, router in routers if networks and not nic.dhcp else ():
        lan = next((lan for lan in networks if router in lan), None)
        if router in [interface.ip for interface in nic.addresses]:
            message = f"{router} is this NIC's own address"
            yield SettingProblem(router_path, message, "use the address of the router")
        elif lan and lan.version == 4:  # IPv6 routers also answer at the first address
            yield from _check_host(router_path, router, lan)
        # A link-local address is valid on every link. A NIC that is alone in its network can reach
        # any gateway.
        elif not (lan or router.is_link_local or (is_alone and router == nic.gateway)):
            yield SettingProblem(
                router_path,
                f"{router} is outside the NIC's networks: {', '.join(map(str, networks))}",
                "use a router in one of these networks; for a gateway outside them, give the NIC "
                f"an address with prefix length {router.max_prefixlen}",
            )


def _iterate_routes(spec: PartialSpec) -> Iterator[tuple[Path, Route]]:
    yield from spec.iterate(Route, "network", "routes", int)
    yield from spec.iterate(Route, "members", int, "nics", int, "routes", int)


def check_route_destinations(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Report networks without a prefix length, which are routes to a single address."""
    for path, route in _iterate_routes(spec):
        fault = find_destination_fault(spec.get_text(*path, "to"))
        if fault and fault.is_useless:
            hint = f'write `to: "{fault.meant}"`, or replace the route with `gateway: {route.via}`'
            yield create_seed_error((*path, "to"), fault.what, hint)
        elif fault:
            hint = (
                f'add the prefix length, as in `to: "{fault.meant}"`; for a host route, write '
                f"{route.to}"
            )
            yield create_warning((*path, "to"), fault.what, hint)


def check_routes(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that a route and its router have the same IP version."""
    for path, route in _iterate_routes(spec):
        if route.to.version != route.via.version:
            yield SettingProblem(
                (*path, "via"),
                f"an IPv{route.via.version} router cannot be used for an IPv{route.to.version} "
                "network; netplan would reject the whole configuration",
                f"use the router's IPv{route.to.version} address",
            )


def _iterate_nics(spec: PartialSpec) -> Iterator[tuple[Path, MemberSpec, Path, Nic]]:
    """Yield each member with each of its NICs. Skip members with a network_config."""
    network = spec.get(NetworkSpec, "network")
    for path, member in spec.iterate(MemberSpec, "members", int):
        for index, nic in enumerate(() if member.network_config else list_nics(network, member)):
            yield path, member, (*path, "nics", index - 1) if index else ("network",), nic


def check_mtu(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the MTU of NICs with IPv6 addresses is large enough."""
    for _, member, path, nic in _iterate_nics(spec):
        addresses = [*nic.addresses, *([member.address] if path == ("network",) else [])]
        has_ipv6 = any(address.version == 6 for address in addresses)
        if has_ipv6 and nic.mtu and nic.mtu < LEAST_IPV6_MTU:
            message = f"the kernel removes IPv6 addresses if the MTU is below {LEAST_IPV6_MTU}"
            yield SettingProblem((*path, "mtu"), message, f"use {LEAST_IPV6_MTU} or more")


def check_interface_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the interface names of a member are unique."""
    first_paths: dict[tuple[str | int, str], Path] = {}
    shapes = (("members", int, "interface"), ("members", int, "nics", int, "interface"))
    for path, name in (item for shape in shapes for item in spec.iterate(str, *shape)):
        first = first_paths.setdefault((path[1], name), path)
        if first != path:
            message = f"the interface name {name} is already used by {format_path(first[:-1])}"
            hint = f"give each NIC its own name, or use only `mac`; {SEVERAL_NETWORKS_HINT}"
            yield SettingProblem(path, message, hint)


def check_vlan_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about VLANs defined only by a name such as ens3.20, which only ifupdown supports."""
    network = spec.get(NetworkSpec, "network")
    if network and network.renderer == Renderer.IFUPDOWN:
        return
    for path, member, nic_path, nic in _iterate_nics(spec):
        parent, _, tag = (nic.interface or "").rpartition(".")
        if nic.mac or not parent or not tag.isdecimal() or not (network or member.nics):
            continue
        is_first = nic_path == ("network",)
        yield create_warning(
            (*(path if is_first else nic_path), "interface"),
            f"netplan and networkd treat {nic.interface} as a NIC name and do not create a VLAN",
            f"write `interface: {parent}` and `{'network.' if is_first else ''}vlan: {tag}`; "
            f"{SEVERAL_NETWORKS_HINT}",
        )


def check_duplicate_routes(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about several routes of a member to the same network, such as two gateways.

    The kernel accepts only one of them if they have the same metric.
    """
    routers: dict[tuple[Path, Network, int | None], Address] = {}
    for member_path, _, path, nic in _iterate_nics(spec):
        routes = [((*path, "routes", n), route) for n, route in enumerate(nic.routes)]
        if nic.gateway:
            everywhere = ALL_ADDRESSES[nic.gateway.version]
            routes.insert(0, ((*path, "gateway"), Route(to=everywhere, via=nic.gateway)))
        for route_path, route in routes:
            first = routers.setdefault((member_path, route.to, route.metric), route.via)
            if first is route.via:
                continue
            target = f"route to {route.to}"
            hint = "remove one of them, or give them different metrics"
            if route.to.prefixlen == 0:
                target = "default route"
                hint = "remove this gateway, and list the networks behind it in the NIC's `routes`"
            message = (
                f"{route.via} adds a second {target} (the first is via {first}); the kernel may "
                "use either gateway"
            )
            yield create_warning(route_path, message, hint)


def check_members_network(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the members' network is static or uses DHCP, and that its addresses are valid."""
    network = spec.get(NetworkSpec, "network")
    for path, member in spec.iterate(MemberSpec, "members", int):
        if member.prefix or member.gateway:
            yield from _check_own_network(path, member, network)
    if network is None:
        return
    if network.dhcp:
        for key in ("prefix", "gateway"):
            if getattr(network, key) is not None:
                message = "cannot be combined with `dhcp`"
                yield SettingProblem(("network", key), message, "remove one of them")
    elif network.prefix is None:
        hint = "write `prefix: 24` for static addresses, or `dhcp: true`"
        yield SettingProblem(("network",), "requires `prefix` or `dhcp`", hint)
    else:
        yield from _check_static(spec, network, network.prefix)


def _check_own_network(
    path: Path, member: MemberSpec, network: NetworkSpec | None
) -> Iterator[SettingProblem]:
    """Check the prefix and the gateway of a member at another site."""
    setting = (*path, "prefix" if member.prefix else "gateway")
    if member.network_config:
        yield SettingProblem(
            setting, "cannot be combined with `network_config`", "remove one of them"
        )
        return
    if network is None or network.dhcp or network.prefix is None:
        hint = "set network.prefix, and do not use network.dhcp"
        yield SettingProblem(setting, "requires static addresses", hint)
        return
    nic = list_nics(network, member)[0]
    if not nic.addresses:
        message = f"the prefix is too long for {member.address}"
        yield SettingProblem(setting, message, f"use at most {member.address.max_prefixlen}")
        return
    lan = nic.addresses[0].network
    yield from _check_host((*path, "address"), member.address, lan)
    yield from _check_routers(path, replace(nic, routes=()))
    if nic.gateway is None:
        message = "requires a gateway to the other members' networks"
        yield SettingProblem(setting, message, "give this member a `gateway`")
    for route in nic.routes:
        if route.via not in lan and not route.via.is_link_local:
            message = f"the router {route.via} of network.routes is outside the network {lan}"
            yield SettingProblem(setting, message, "give this member a `network_config` instead")


def _check_static(spec: PartialSpec, network: NetworkSpec, prefix: int) -> Iterator[SettingProblem]:
    members = []
    for path, member in spec.iterate(MemberSpec, "members", int):
        if member.address == network.gateway:
            message = f"{member.address} is the gateway's address"
            yield SettingProblem((*path, "address"), message, "give the member its own address")
        if member.network_config:
            continue  # the member's network_config may use another network
        if not (member.prefix or member.gateway):
            members.append((path, member))
    if members:
        yield from _check_shared_network(members, network, prefix)


def _check_shared_network(
    members: list[tuple[Path, MemberSpec]], network: NetworkSpec, prefix: int
) -> Iterator[SettingProblem]:
    first = members[0][1].address
    if prefix > first.max_prefixlen:
        message = f"{prefix} is too long for {first}"
        yield SettingProblem(("network", "prefix"), message, f"use at most {first.max_prefixlen}")
        return
    # The first member's address determines the members' network.
    lan = ip_network(f"{first}/{prefix}", strict=False)
    is_alone = lan.num_addresses == 1  # each member is alone in its network
    for path, member in members:
        if member.address in lan:
            yield from _check_host((*path, "address"), member.address, lan)
        elif not is_alone or member.address.version != lan.version:
            message = f"{member.address} is outside the network {lan}"
            hint = (
                "check the address and network.prefix. If this member is at another site, give it"
                " its own `gateway`, and its own `prefix` if that differs"
            )
            yield SettingProblem((*path, "address"), message, hint)
    if is_alone and network.gateway is None:
        message = f"with a /{prefix} prefix, members can reach each other only through a gateway"
        yield SettingProblem(("network",), message, "set network.gateway, or check network.prefix")
    if first != network.gateway:  # reported above
        yield from _check_routers(("network",), list_nics(network, members[0][1])[0])


def check_listening_addresses(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that the addresses on which a member listens are assigned to its NICs."""
    if spec.get(str, "etcd", "listen") == "any" or spec.get(bool, "network", "vpn"):
        return
    for path, member in spec.iterate(MemberSpec, "members", int):
        if member.network_config:
            addresses = find_addresses(member.network_config)
            severity = Severity.WARNING  # something else may assign the address, such as a VPN
        else:
            nics = list_nics(spec.get(NetworkSpec, "network"), member)
            static = frozenset(interface.ip for nic in nics for interface in nic.addresses)
            addresses = None if any(nic.dhcp for nic in nics) else static
            severity = Severity.ERROR
        if addresses is None:
            continue
        for key in ("peer_address", "client_address"):
            address = getattr(member, key)
            if address not in (None, member.address, *addresses):
                yield SettingProblem(
                    (*path, key),
                    f"{address} is not assigned to any of this member's NICs",
                    "add it to the member's `nics` or `network_config`. If a VPN or another program"
                    " assigns it, set `network.vpn: true`. If it is a NAT address,"
                    " instead set `etcd.listen: any`",
                    severity,
                )


def _check_host(path: Path, address: Address, lan: Network) -> Iterator[SettingProblem]:
    # IPv6 has no broadcast address. A network of two addresses does not reserve any.
    ends = {lan.network_address, lan.broadcast_address if lan.version == 4 else None}
    if lan.num_addresses > 2 and address in ends:
        message = f"{address} is the first or last address of {lan}, which a host cannot use"
        yield SettingProblem(path, message, "use another address in this network")


def check_renderer_losses(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about network settings that cloud-init would drop in the members' image."""
    network, distribution = spec.get(NetworkSpec, "network"), spec.get(str, "distribution")
    if any((*check_nics(spec), *check_members_network(spec))) or not spec.has_value("network"):
        return
    # Cloud images have netplan. Assume another program only if the spec names it.
    renderer = Renderer((network and network.renderer) or Renderer.NETPLAN)
    remedy = "use an image with netplan, and remove `network.renderer`"
    if renderer is Renderer.NETPLAN:
        remedy = "use version 2 of network-config"
    cloud_init = ".".join(map(str, get_cloud_init_version(distribution)))
    hint = f"cloud-init {cloud_init} silently drops this setting; {remedy}"
    for path, member in spec.iterate(MemberSpec, "members", int):
        if member.network_config:
            setting_path: Path = (*path, "network_config")
            requested = find_needs(member.network_config)
            is_version2 = ("version", 2) in iterate_values(member.network_config)
        else:
            setting_path = ("network",)
            requested = needs = list_needs(network, list_nics(network, member))
            if all(nic is None or nic.accept_ra is None for nic in (network, *member.nics)):
                requested -= {NetworkFeature.ACCEPT_RA}  # the operator did not ask for it
            version = choose_config_version(distribution, network, needs)
            is_version2 = version == 2 or matches_any_nic(network, member)
        config_version = 2 if is_version2 else 1
        if lost := find_losses(renderer, distribution, config_version, requested):
            features = " and ".join(sorted(lost))
            message = f"{features} would be lost if {renderer} configures the network"
            yield create_warning(setting_path, message, hint)


def _find_faults(spec: PartialSpec, member: MemberSpec) -> Iterator[SettingProblem]:
    """Yield the reasons why cloud-init or netplan would reject a member's network_config."""
    if describes_network(member.network_config):
        images = list_renderers(spec.get(str, "distribution"), spec.get(NetworkSpec, "network"))
        for fault, severity in rate_faults(find_faults(member.network_config), images):
            if fault.breaks_device:
                severity = Severity.ERROR
            affects_others = fault.renderers and images[0] not in fault.renderers
            if severity is not Severity.ERROR and affects_others:
                continue  # not a problem in cloud images, which use another renderer
            yield SettingProblem(fault.path, fault.what, fault.hint, severity, fault.blocks_seeds)


def check_network_config(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that a network_config is valid and assigns the member's addresses."""
    for path, member in spec.iterate(MemberSpec, "members", int):
        if not member.network_config:
            continue
        faults = list(_find_faults(spec, member))
        yield from (f._replace(path=(*path, "network_config", *f.path)) for f in faults)
        if member.nics:
            message = "has no effect, because `network_config` replaces it"
            yield SettingProblem((*path, "nics"), message, "describe all NICs in `network_config`")
        if is_network_config_disabled(member.network_config):
            message = f"is disabled, so the image itself must configure {member.address}"
            yield SettingProblem((*path, "network_config"), message, severity=Severity.NOTE)
        addresses = find_addresses(member.network_config)
        is_readable = all(fault.severity is not Severity.ERROR for fault in faults)
        if is_readable and addresses is not None and member.address not in addresses:
            message = (
                f"does not assign {member.address}, the address that the member must listen on"
            )
            hint = "add this address, with its prefix length"
            yield SettingProblem((*path, "network_config"), message, hint)
