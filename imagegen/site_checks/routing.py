"""Predict which source address Linux chooses on a machine with a given network-config."""

from collections.abc import Iterator, Mapping, Sequence
from ipaddress import ip_address, ip_interface, ip_network
from typing import Any

from imagegen.base.values import frozen
from imagegen.specification.setting_types import ALL_ADDRESSES, Address, Interface, Network

_MAIN_TABLE = 254
#: The priority of the rule that selects the main table.
_MAIN_PRIORITY = 32766
_DEVICE_SECTIONS = ("ethernets", "bonds", "bridges", "vlans")


@frozen
class _Route:
    """A route, with the addresses of its device."""

    to: Network
    addresses: tuple[Interface, ...]
    via: Address | None = None
    source: Address | None = None
    metric: int = 0
    table: int = _MAIN_TABLE


@frozen
class _Rule:
    """A policy rule that applies before a connection has a source address."""

    to: Network
    table: int


@frozen
class Routing:
    """The static addresses and routes of a machine."""

    addresses: frozenset[Address]
    routes: tuple[_Route, ...]
    rules: tuple[_Rule, ...]
    #: The IP versions for which DHCP adds addresses and routes.
    dynamic_versions: frozenset[int]

    def choose_sources(self, destination: Address) -> list[Address] | None:
        """Return the addresses between which the kernel chooses, or None if they are unknown.

        The list is empty if the machine does not have a route to the destination.
        """
        routes = self._find_routes(destination)
        is_direct = routes and not any(route.via for route in routes)
        if destination.version in self.dynamic_versions and not is_direct:
            return None
        if not routes:  # router advertisements may add IPv6 routes
            return [] if destination.version == 4 else None
        choices = [_choose_on_device(route, destination) for route in routes]
        if not all(choices):
            return None
        return sorted({source for sources in choices for source in sources}, key=int)

    def _find_routes(self, destination: Address) -> list[_Route]:
        """Return the best routes. Between several, the order in which devices come up decides."""
        tables = [rule.table for rule in self.rules if destination in rule.to]
        for table in (*tables, _MAIN_TABLE):
            routes = [r for r in self.routes if r.table == table and destination in r.to]
            if routes:
                best = min(map(_rank, routes))
                return [route for route in routes if _rank(route) == best]
        return []


def _rank(route: _Route) -> tuple[int, int]:
    return -route.to.prefixlen, route.metric


def _choose_on_device(route: _Route, destination: Address) -> list[Address]:
    if route.source:
        return [route.source]
    addresses = [
        address
        for address in route.addresses
        if address.version == destination.version and not address.is_link_local
    ]
    if not addresses:
        return []
    if destination.version == 4:  # see inet_select_addr in net/ipv4/devinet.c
        next_hop = route.via or destination
        return [next((a for a in addresses if next_hop in a.network), addresses[0]).ip]
    # Rule 8 of RFC 6724. In a tie, the order in which the addresses were added decides.
    lengths = {address.ip: _count_common_bits(address, destination) for address in addresses}
    return [address for address, length in lengths.items() if length == max(lengths.values())]


def _count_common_bits(address: Interface, destination: Address) -> int:
    different = (int(address.ip) ^ int(destination)).bit_length()
    return min(address.max_prefixlen - different, address.network.prefixlen)


def read_routing(config: Mapping[str, Any]) -> Routing | None:
    """Return the routing of a network-config, or None unless all of it is understood."""
    try:
        content = config.get("network", config)
        if content["version"] == 1:
            return _read_devices([_convert_version_1(entry) for entry in content["config"]])
        if content.keys() - {"version", "renderer", *_DEVICE_SECTIONS}:
            return None
        sections = (content.get(name, {}) for name in _DEVICE_SECTIONS)
        return _read_devices([device for section in sections for device in section.values()])
    except AttributeError, KeyError, TypeError, ValueError:
        return None


def _read_devices(devices: Sequence[Mapping[str, Any]]) -> Routing:
    addresses: set[Address] = set()
    routes: list[_Route] = []
    policies: list[Mapping[str, Any]] = []
    for device in devices:
        if "activation-mode" in device:
            raise ValueError("the device may stay down")
        entries = dict(map(_read_address, device.get("addresses", ())))
        addresses.update(address.ip for address in entries)
        routes += _read_routes(device, entries)
        policies += device.get("routing-policy", ())
    policies.sort(key=lambda policy: int(policy.get("priority", 0)))
    return Routing(
        addresses=frozenset(addresses),
        routes=tuple(routes),
        rules=tuple(rule for policy in policies for rule in _read_policy(policy)),
        dynamic_versions=frozenset(n for n in (4, 6) if any(d.get(f"dhcp{n}") for d in devices)),
    )


def _read_address(entry: str | Mapping[str, Any]) -> tuple[Interface, bool]:
    """Return an address, and whether it is deprecated: the kernel then avoids it as a source."""
    if isinstance(entry, str):
        return ip_interface(entry), False
    [(text, options)] = entry.items()
    address = ip_interface(text)
    return address, address.version == 6 and str(options.get("lifetime")) == "0"


def _read_routes(device: Mapping[str, Any], entries: Mapping[Interface, bool]) -> Iterator[_Route]:
    preferred = tuple(address for address, is_deprecated in entries.items() if not is_deprecated)
    for network in dict.fromkeys(address.network for address in entries):
        yield _Route(to=network, addresses=preferred, metric=0 if network.version == 4 else 256)
    gateways = filter(None, (device.get("gateway4"), device.get("gateway6")))
    for route in (*device.get("routes", ()), *({"to": "default", "via": via} for via in gateways)):
        if route.get("type", "unicast") != "unicast":
            raise ValueError("the route does not lead to a device")
        via = ip_address(route["via"]) if "via" in route else None
        if route["to"] == "default":
            to = ALL_ADDRESSES[ip_address(route["via"]).version]
        else:
            to = ip_network(route["to"], strict=False)
        yield _Route(
            to=to,
            addresses=preferred,
            via=None if via is None or via.is_unspecified else via,
            source=ip_interface(route["from"]).ip if "from" in route else None,
            metric=int(route.get("metric", 0 if to.version == 4 else 1024)),
            table=int(route.get("table", _MAIN_TABLE)),
        )


def _read_policy(policy: Mapping[str, Any]) -> Iterator[_Rule]:
    # etcd does not bind its connections to an address, so a rule for one does not match.
    if "from" in policy and ip_network(policy["from"], strict=False).prefixlen:
        return
    is_late = int(policy.get("priority", 0)) >= _MAIN_PRIORITY
    if is_late or policy.keys() - {"from", "to", "table", "priority"}:
        raise ValueError("the rule depends on more than the destination")
    to = ip_network(policy.get("to") or policy["from"], strict=False)
    yield _Rule(to=to, table=int(policy.get("table", _MAIN_TABLE)))


def _convert_version_1(entry: Mapping[str, Any]) -> dict[str, Any]:
    """Return an entry of version 1 as a device of version 2."""
    if entry["type"] == "route":
        raise ValueError("the route does not name its device")
    device: dict[str, Any] = {"addresses": [], "routes": []}
    for subnet in entry.get("subnets", ()):
        if subnet["type"] in ("static", "static6"):
            device["addresses"].append(_join_prefix(subnet["address"], subnet))
        elif subnet["type"] != "manual":
            device["dhcp6" if "6" in subnet["type"] else "dhcp4"] = True
        if "gateway" in subnet:
            device["routes"].append({"to": "default", "via": subnet["gateway"]})
        for route in subnet.get("routes", ()):
            to = _join_prefix(route.get("destination") or route["network"], route)
            metric = {"metric": route["metric"]} if "metric" in route else {}
            device["routes"].append({"to": to, "via": route["gateway"], **metric})
    return device


def _join_prefix(address: str, entry: Mapping[str, Any]) -> str:
    if "/" in address:
        return address
    return f"{address}/{entry['prefix'] if 'prefix' in entry else entry['netmask']}"
