"""Check network-config version 2, which is netplan's own format.

cloud-init passes it on to netplan unchanged. For other renderers, it converts the parts that it
supports, and fails on the rest.
"""

from typing import Any

from imagegen.specification.network_config.document_faults import (
    ALL,
    CONVERTED,
    IFUPDOWN,
    DocumentNode,
    check_destination,
    check_prefix_length,
    explain_mac,
    is_address,
    is_network,
    normalize_mac,
)
from imagegen.specification.network_config.netplan import (
    RULES,
    check_netplan,
    suggest_default_route,
)
from imagegen.specification.network_renderers import Renderer

_KINDS = ("ethernets", "bonds", "bridges", "vlans", "wifis")
_NETWORKD = frozenset({Renderer.NETWORKD})
#: Parameters of bonds and bridges that netplan supports, but cloud-init does not.
_ONLY_NETPLAN = {
    "aging-time", "all-members-active", "arp-ip-targets", "packets-per-member", "resend-igmp",
}  # fmt: skip


def check_version2(config: DocumentNode) -> list[bool]:
    """Report why cloud-init or netplan could not configure a network.

    Return for each device whether it has an address or requests one.
    """
    check_netplan(config)
    have_addresses: list[bool] = []
    if "ethernets" not in config.value:
        config.report("version 2 requires ethernets", "add ethernets: {}", _NETWORKD)
    for kind, devices in config.items():
        if kind in ("version", "renderer"):
            continue
        if kind not in _KINDS:
            hint = f"use only {', '.join(_KINDS)}, or network-config version 1"
            devices.report(
                "cloud-init supports this type of device only with netplan", hint, CONVERTED
            )
            if isinstance(devices.value, dict):  # such as tunnels, which netplan supports
                have_addresses += [True] * len(devices.value)
            continue
        # cloud-init itself reads the NICs, even for netplan.
        renderers = ALL if kind == "ethernets" else CONVERTED
        for name, device in devices.items() if devices.has_type(dict, renderers) else ():
            if device.has_type(dict, renderers):
                _check_device(str(kind), str(name), device)
            else:
                device = DocumentNode({}, [])
            have_addresses.append(_has_subnets(device.value) or "accept-ra" in device.value)
    return have_addresses


def _check_device(kind: str, name: str, device: DocumentNode) -> None:
    """Check a device that cloud-init must convert if the image does not have netplan."""
    _check_match(name, device)
    if kind in ("bonds", "bridges"):
        device.get("interfaces").has_type(list, CONVERTED)
        parameters = device.get("parameters", {})
        known = {*RULES[kind]["parameters"], "arp-ip-target"}
        for key, value in parameters.items() if parameters.has_type(dict, CONVERTED) else ():
            if key not in known - _ONLY_NETPLAN:
                value.report("cloud-init does not recognize this parameter", "remove it", CONVERTED)
    overrides = [f"{key}-overrides" for key in ("dhcp4", "dhcp6") if device.value.get(key)]
    for key in ("nameservers", *overrides):
        device.get(key, {}).has_type(dict, CONVERTED)
    for key in ("gateway4", "gateway6"):
        if key in device.value:
            hint = suggest_default_route(device.value[key], device.value) or "use a route"
            device.get(key).report(f"netplan has deprecated {key}", hint, frozenset())
    addresses, routes = device.get("addresses", []), device.get("routes", [])
    for address in addresses if addresses.has_type(list, CONVERTED) else ():
        if not isinstance(address.value, str) or not is_network(address.value):
            hint = "write an address such as 10.0.0.2/24"
            address.report("this is not an IP address", hint, CONVERTED)
    for route in routes if routes.has_type(list, CONVERTED) else ():
        if route.has_type(dict, CONVERTED):
            _check_route(route, has_subnets=_has_subnets(device.value))


def _check_match(name: str, device: DocumentNode) -> None:
    """Check whether cloud-init finds the NIC of a device."""
    new_name, match = device.value.get("set-name"), device.get("match", {})
    # To rename a NIC, cloud-init waits until there is one with its MAC address.
    renderers = ALL if new_name else CONVERTED
    if "match" not in device.value or not match.has_type(dict, renderers):
        return
    mac = match.get("macaddress")
    if mac.value and mac.value != (normalize_mac(str(mac.value)) if new_name else str(mac.value)):
        mac.report(*explain_mac(mac.value), renderers)
    if match.value.get("name") != (new_name or name) and not (new_name and mac.value):
        match.report(
            "only netplan supports this `match` (without netplan, the NIC must have the same name"
            " as this entry)",
            "add set-name and match.macaddress, so that cloud-init renames the NIC",
            CONVERTED,
            is_uncertain=True,
        )


def _check_route(route: DocumentNode, *, has_subnets: bool) -> None:
    to, via = route.get("to"), route.get("via")
    if to.value == "default" and is_address(via.value):
        message = "cloud-init before 25.3 supports `to: default` only with netplan"
        to.report(message, "use network-config version 1", CONVERTED, is_uncertain=True)
    else:
        check_destination(to, CONVERTED)
        check_prefix_length(to)
    if not via.value and has_subnets:
        route.report(
            "the route does not have a gateway (`via`)",
            "add the gateway, as in `via: 10.0.0.1`",
            IFUPDOWN,
        )


def _has_subnets(device: dict[Any, Any]) -> bool:
    return any(device.get(key) for key in ("dhcp4", "dhcp6", "addresses"))
