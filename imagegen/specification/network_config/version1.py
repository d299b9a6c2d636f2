"""Check network-config version 1: a list of devices, DNS servers and routes."""

from dataclasses import replace

from imagegen.specification.network_config.document_faults import (
    IFUPDOWN,
    NETPLAN,
    DocumentNode,
    check_destination,
    check_prefix_length,
    check_references,
    explain_mac,
    explain_unknown_key,
    is_address,
    is_network,
    normalize_mac,
)
from imagegen.specification.network_config.netplan import (
    ADDRESS,
    BOND_MODE,
    MTU,
    TAG,
    check_families,
    check_value,
)
from imagegen.specification.nics import iterate_values

#: Keys that an entry of each type requires. cloud-init ignores entries without them.
_REQUIRED_KEYS = {
    "physical": ("name",),
    "loopback": ("name",),
    "infiniband": ("name",),
    "bond": ("name", "bond_interfaces", "params"),
    "bridge": ("name", "bridge_interfaces"),
    "vlan": ("name", "vlan_id", "vlan_link"),
    "nameserver": ("address",),
    "route": ("destination",),
}
#: Other keys that an entry may have. cloud-init ignores the rest.
_DEVICE = (
    "type", "mac_address", "mtu", "subnets", "params", "accept-ra", "wakeonlan",
    "keep_configuration",
)  # fmt: skip
_ROUTE = ("type", "network", "destination", "netmask", "prefix", "gateway", "metric")
_OPTIONAL_KEYS = {"nameserver": ("type", "search", "interface"), "route": _ROUTE}
_SUBNET = (
    "type", "control", "address", "ip_address", "netmask", "prefix", "broadcast", "gateway",
    "dns_nameservers", "dns_search", "routes", "ipv4", "ipv6", "metric", "mtu", "scope",
    "pointopoint",
)  # fmt: skip
_STATIC = ("static", "static6")
_DYNAMIC = (
    "dhcp", "dhcp4", "dhcp6", "ipv6_slaac", "ipv6_dhcpv6-stateless", "ipv6_dhcpv6-stateful",
)  # fmt: skip
_TYPES = (*_STATIC, *_DYNAMIC, "manual", "link-local", "loopback")


def check_version1(config: DocumentNode) -> list[bool]:
    """Report why cloud-init could not configure a network.

    Return for each device whether it has an address or requests one.
    """
    have_addresses: list[bool] = []
    names: set[str] = set()
    devices = []
    if not isinstance(config.value, list):
        config.report("version 1 requires a list named config", "list devices below config:")
        return []
    for entry in config:
        if not entry.has_type(dict):
            continue
        kind = str(entry.value.get("type"))
        if kind not in _REQUIRED_KEYS:
            hint = f"use one of: {', '.join(_REQUIRED_KEYS)}"
            entry.get("type").report("cloud-init does not recognize this type", hint)
            continue
        required = _REQUIRED_KEYS[kind]
        _check_keys(entry, (*required, *_OPTIONAL_KEYS.get(kind, _DEVICE)))
        mac = entry.get("mac_address")
        if kind == "physical" and mac.value:
            if mac.value != normalize_mac(str(mac.value)):
                mac.report(*explain_mac(mac.value))
            if not isinstance(entry.value.get("name"), str):
                entry.report("a device with a MAC address requires a name", "add name: eth0")
        if any(key not in entry.value for key in required):
            message = (
                f"cloud-init ignores an entry of type {kind} unless it has {' and '.join(required)}"
            )
            entry.report(message, "add the missing key", frozenset())
        elif kind == "route":
            _check_route(entry)
        elif kind == "nameserver":
            _check_servers(entry.get("address"))
            if "interface" in entry.value and str(entry.value["interface"]) not in names:
                message = "this nameserver entry refers to a device that has not been defined yet"
                hint = "remove `interface`, or name a device that is defined earlier"
                entry.get("interface").report(message, hint)
        else:
            names.add(str(entry.value["name"]))
            has_address = _check_device(entry, kind)
            have_addresses += [has_address] if kind != "loopback" else []
            devices.append(entry)
    # A bond may have members that are not listed: cloud-init adds them itself.
    values = iterate_values(config.value)
    names |= {str(value) for key, value in values if key == "bond_interfaces"}
    member_keys = ("bond_interfaces", "bridge_interfaces")
    check_references(devices, names, member_keys, ("vlan_link", "bond-primary"))
    return have_addresses


def _check_keys(entry: DocumentNode, keys: tuple[str, ...]) -> None:
    for key, value in entry.items():
        if key in keys:
            continue
        message, hint = explain_unknown_key(key, entry.value, keys)
        if "subnets" in keys and key in _SUBNET:
            message, hint = f"cloud-init reads {key} only below subnets", "move it there"
        value.report(message, hint, frozenset())


def _check_device(device: DocumentNode, kind: str) -> bool:
    """Check a device. Return whether it has an address or requests one."""
    params = device.get("params", {})
    if params.has_type(dict):
        stp, mode = params.get("bridge_stp"), params.get("bond-mode")
        if kind == "bridge" and stp.value not in (None, True, False, "on", "off", "0", "1"):
            stp.report("bridge_stp must be on or off", "write bridge_stp: 'off'")
        if kind == "bond" and mode.value is not None:
            check_value(mode, BOND_MODE)
    if kind in ("bond", "bridge"):
        device.get(f"{kind}_interfaces").has_type(list)
    for key, rule in (("mtu", MTU), ("vlan_id", TAG)):
        if device.value.get(key) is not None:
            check_value(device.get(key), rule)
    subnets = device.get("subnets")
    is_valid = subnets.value and subnets.has_type(list)
    entries = [subnet for subnet in subnets if subnet.has_type(dict)] if is_valid else []
    for subnet in entries:
        _check_subnet(subnet)
    return any(subnet.value.get("type") != "loopback" for subnet in entries)


def _check_servers(servers: DocumentNode) -> None:
    """Check DNS servers, which are a list or text separated by spaces."""
    addresses = servers.value.split() if isinstance(servers.value, str) else servers.value
    if isinstance(addresses, list):
        check_value(replace(servers, value=addresses), [ADDRESS])


def _check_subnet(subnet: DocumentNode) -> None:
    _check_keys(subnet, _SUBNET)
    kind = subnet.get("type")
    if not isinstance(kind.value, str) or not kind.value:
        kind.report("a subnet requires a type", "write type: static or type: dhcp")
    elif kind.value not in _TYPES:
        kind.report(
            "cloud-init does not recognize this subnet type (with netplan, the device will not"
            " get an address on this subnet)",
            f"use one of: {', '.join((*_STATIC, *_DYNAMIC))}",
            IFUPDOWN,
        )
    elif kind.value in _DYNAMIC and subnet.value.get("dns_nameservers"):
        message = "with netplan or networkd, cloud-init ignores the DNS servers of a DHCP subnet"
        hint = "use network-config version 2, or let DHCP provide the DNS servers"
        subnet.get("dns_nameservers").report(message, hint, frozenset())
    elif kind.value in _STATIC:
        _check_static(subnet)
    for key in ("dns_nameservers", "dns_search"):
        if subnet.value.get(key) and not isinstance(subnet.value[key], str | list):
            subnet.get(key).report(f"{key} must be text or a list", "write a list")
    routes = subnet.get("routes", [])
    for route in routes if routes.has_type(list) else ():
        if route.has_type(dict):
            _check_route(route)


def _check_static(subnet: DocumentNode) -> None:
    address = subnet.get("address" if subnet.value.get("address") else "ip_address")
    hint = "write address: 10.0.0.2/24"
    mask = subnet.value.get("prefix") or subnet.value.get("netmask") or 0
    is_mask_valid = is_network(f"0.0.0.0/{mask}") or ":" in str(subnet.value.get("address"))
    if not is_network(address.value):
        subnet.get("address").report("a static subnet requires a valid address", hint)
    elif "/" not in str(address.value) and not is_mask_valid:
        subnet.get("netmask").report("the netmask is not valid", hint)
    _check_servers(subnet.get("dns_nameservers"))
    gateway = subnet.get("gateway")
    if gateway.value and not is_address(gateway.value):
        gateway.report("the gateway is not an IP address", "write an IP address", NETPLAN)


def _check_route(route: DocumentNode) -> None:
    to = route.get("destination" if route.value.get("destination") else "network")
    check_destination(to)
    check_prefix_length(to, route.value.get("prefix", route.value.get("netmask")))
    if not route.value.get("gateway"):
        route.report("a route requires a gateway", "add gateway: 10.0.0.1", IFUPDOWN | NETPLAN)
    check_families(route, ("network", "gateway"))
    metric = route.get("metric")
    if metric.value and not str(metric.value).isdecimal():
        metric.report("the metric is not a number", "write a number")
