"""Check a network-config in a spec or on a seed."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address, ip_interface
from typing import Any

from imagegen.base.problems import Severity
from imagegen.specification.network_config.document_faults import (
    ALL,
    DocumentNode,
    Fault,
    is_address,
)
from imagegen.specification.network_config.version1 import check_version1
from imagegen.specification.network_config.version2 import check_version2
from imagegen.specification.network_renderers import (
    LEAST_IPV6_MTU,
    LONGEST_NAME,
    Renderer,
    explain_interface_name,
)
from imagegen.specification.nics import is_network_config_disabled


def describes_network(document: Mapping[Any, Any]) -> bool:
    """Return whether a network-config describes a network, instead of leaving it to the image."""
    return bool(_get_config(document).value) and not is_network_config_disabled(document)


def _get_config(document: Mapping[Any, Any]) -> DocumentNode:
    root = DocumentNode(document, [])
    return root.get("network") if "network" in document else root


def find_faults(document: Mapping[Any, Any]) -> list[Fault]:
    """Return the faults of a network-config that describes a network."""
    config = _get_config(document)
    faults, have_addresses = config.faults, []
    is_mapping = isinstance(config.value, dict)
    version = config.value.get("version") if is_mapping else None
    if isinstance(version, str) or version not in (1, 2):
        hint = (
            "write `version: 1` or `version: 2`, without quotes, at the top level or under"
            " `network:`"
        )
        place = config.get("version") if is_mapping else config
        place.report("the version must be 1 or 2", hint)
    elif version == 1:
        have_addresses = check_version1(config.get("config"))
    else:
        have_addresses = check_version2(config)
    if is_mapping:
        _check_kernel_rules(config)
    if not have_addresses and not any(fault.renderers == ALL for fault in faults):
        hint = "add a device, or remove the document"
        config.report("the document does not define any devices", hint)
    elif have_addresses and not any(have_addresses):
        hint = "add dhcp4: true" if version == 2 else "add subnets: [{type: dhcp}]"
        config.report("no device has an address or uses DHCP", hint, frozenset())
    return _merge_faults(faults)


def _merge_faults(faults: list[Fault]) -> list[Fault]:
    """Merge faults in the same value for different renderers, and keep the first message."""
    merged: dict[tuple[object, ...], Fault] = {}
    for fault in faults:
        key = (fault.path, fault.is_uncertain, not fault.renderers)
        first = merged.setdefault(key, fault)
        merged[key] = replace(first, renderers=first.renderers | fault.renderers)
    return list(merged.values())


def rate_faults(
    faults: Sequence[Fault], images: Iterable[Renderer] = ALL
) -> Iterator[tuple[Fault, Severity]]:
    """Yield each fault with its severity: an error if no image would get a network."""
    renderers = ALL.intersection(images) or ALL
    broken = {
        renderer for fault in faults if not fault.is_uncertain for renderer in fault.renderers
    }
    for fault in faults:
        affected = fault.renderers & renderers
        if fault.renderers and not affected:
            continue
        severity, effect = Severity.WARNING, ""
        if affected and not fault.is_uncertain and renderers <= broken:
            severity, effect = Severity.ERROR, "; cloud-init does not configure any network"
        elif affected:
            names = " or ".join(sorted(affected)) + (" may" if fault.is_uncertain else "")
            effect = f"; images with {names} start without a network"
            if fault.is_uncertain and Renderer.NETPLAN not in affected:
                severity = Severity.NOTE  # only a note, because cloud images have netplan
        yield replace(fault, what=fault.what + effect), severity


def _check_kernel_rules(config: DocumentNode) -> None:
    """Report what the kernel would reject: names of devices, MTUs and routers."""
    for name, device in _iterate_devices(config):
        if reason := explain_interface_name(str(name)):
            message = f"{str(name)[:40]} {reason}: this device would not exist"
            hint = (
                f"use at most {LONGEST_NAME} characters: letters, digits, dots, underscores and"
                " hyphens"
            )
            device.report(message, hint, frozenset(), breaks_device=True)
        _check_routers(device)
        mtu = device.get("mtu")
        size = int(str(mtu.value)[:9]) if str(mtu.value).isdecimal() else None
        if size is not None and not 68 <= size <= 65535:
            message = "the kernel would reject this MTU and keep the default"
            mtu.report(message, "use a number from 68 to 65535, such as 1500", frozenset())
        elif size is not None and size < LEAST_IPV6_MTU and _has_ipv6(device.value):
            mtu.report(
                f"the kernel removes IPv6 addresses from a device with an MTU below "
                f"{LEAST_IPV6_MTU}",
                f"use {LEAST_IPV6_MTU} or more",
                frozenset(),
                breaks_device=True,
            )


def _iterate_devices(config: DocumentNode) -> Iterator[tuple[Any, DocumentNode]]:
    """Yield the devices of either version, with their names in the kernel."""
    entries = config.get("config")
    for entry in entries if isinstance(entries.value, list) else ():
        if isinstance(entry.value, dict) and "name" in entry.value:
            yield entry.value["name"], entry
    for kind, devices in config.items():
        is_section = isinstance(devices.value, dict) and kind not in ("openvswitch", "nm-devices")
        for key, device in devices.items() if is_section else ():
            if isinstance(device.value, dict):
                # With `match`, the key is only a label.
                label = "eth0" if "match" in device.value else key
                yield device.value.get("set-name", label), device


def _check_routers(device: DocumentNode) -> None:
    """Report IPv4 routers outside the static networks of a device in version 2."""
    addresses, routes = device.get("addresses"), device.get("routes")
    if device.value.get("dhcp4") or not isinstance(addresses.value, list):
        return
    networks = []
    for address in addresses.value:
        with suppress(ValueError):
            text = next(iter(address), "") if isinstance(address, dict) else address
            networks.append(ip_interface(str(text)).network)
    for route in routes if networks and isinstance(routes.value, list) else ():
        if not isinstance(route.value, dict) or route.value.get("on-link"):
            continue
        via = route.get("via")
        is_ipv4 = is_address(via.value) and ":" not in via.value
        if is_ipv4 and not any(ip_address(via.value) in network for network in networks):
            via.report(
                f"gateway {via.value} is not in any of the device's subnets, so the kernel rejects"
                " the route",
                "correct the address, or add `on-link: true` if the gateway is directly reachable",
                frozenset(),
            )


def _has_ipv6(device: dict[str, Any]) -> bool:
    subnets = device.get("subnets", device.get("addresses"))
    entries = subnets if isinstance(subnets, list) else ()
    addresses = (entry.get("address") if isinstance(entry, dict) else entry for entry in entries)
    return any(":" in str(address) for address in addresses)
