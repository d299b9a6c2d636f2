"""Faults in network-config that keep cloud-init's renderers from configuring a network."""

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from difflib import get_close_matches
from ipaddress import ip_address, ip_network
from typing import Any

from imagegen.specification.network_renderers import Renderer
from imagegen.specification.nics import find_destination_fault, iterate_values
from imagegen.specification.yaml_nodes import Path

#: Renderers for which cloud-init itself converts version 2, instead of passing it on.
CONVERTED = frozenset({Renderer.NETWORKD, Renderer.IFUPDOWN})
NETPLAN, IFUPDOWN = frozenset({Renderer.NETPLAN}), frozenset({Renderer.IFUPDOWN})
#: The renderers that are checked. Images for members do not have NetworkManager.
ALL = NETPLAN | CONVERTED


@dataclass(frozen=True, slots=True)
class Fault:
    """A faulty value, and the renderers that cannot configure a network because of it."""

    path: Path
    what: str
    hint: str
    renderers: frozenset[Renderer] = ALL
    #: Whether the fault depends on something unknown, such as a version.
    is_uncertain: bool = False
    #: Whether only this device does not work, although the image accepts the document.
    breaks_device: bool = False
    #: Whether the image accepts the document, but a member would not work with it.
    blocks_seeds: bool = False


@dataclass(frozen=True, slots=True)
class DocumentNode:
    """A value in a document, with its path and the list to which its faults are added."""

    value: Any
    faults: list[Fault]
    path: Path = ()

    def get(self, key: str, default: Any = None) -> DocumentNode:
        """Return a value of a mapping."""
        return DocumentNode(self.value.get(key, default), self.faults, (*self.path, key))

    def __iter__(self) -> Iterator[DocumentNode]:
        """Yield the values of a list."""
        for index, value in enumerate(self.value):
            yield DocumentNode(value, self.faults, (*self.path, index))

    def items(self) -> Iterator[tuple[Any, DocumentNode]]:
        """Yield the keys and values of a mapping."""
        for key, value in self.value.items():
            yield key, DocumentNode(value, self.faults, (*self.path, str(key)))

    @property
    def name(self) -> str:
        """Return the value's name for messages."""
        key = self.path[-1]
        return key if isinstance(key, str) else f"an entry of {self.path[-2]}"

    def report(
        self,
        what: str,
        hint: str,
        renderers: frozenset[Renderer] = ALL,
        *,
        is_uncertain: bool = False,
        breaks_device: bool = False,
    ) -> None:
        """Add a fault in this value."""
        fault = Fault(self.path, what, hint, renderers, is_uncertain, breaks_device)
        self.faults.append(fault)

    def has_type(self, kind: type, renderers: frozenset[Renderer] = ALL) -> bool:
        """Return whether the value is a mapping or a list, and report it if it is not."""
        if isinstance(self.value, kind):
            return True
        if kind is dict:
            message, hint = "a mapping", "write it as `key: value` lines"
        else:
            message, hint = "a list", "start each item with a dash and a space"
        self.report(f"{self.name} is not {message}", hint, renderers)
        return False


def explain_mac(mac: object) -> tuple[str, str]:
    """Return a message and a hint for a MAC address that cloud-init or netplan does not accept."""
    if isinstance(mac, int):
        return (
            "YAML reads this MAC address as a number, so it does not match any device",
            'write it in quotes, such as "52:54:00:12:34:56"; YAML reads digits with colons as a '
            "base-60 number",
        )
    return (
        "the MAC address must be lowercase and colon-separated, because cloud-init compares it as"
        " text",
        f'write "{normalize_mac(str(mac)) or "52:54:00:12:34:56"}"',
    )


def check_destination(to: DocumentNode, renderers: frozenset[Renderer] = ALL) -> None:
    """Check the destination of a route, which cloud-init itself must parse."""
    if not is_network(to.value):
        hint = f"write {to.name}: 10.1.0.0/16"
        to.report("the route does not have a valid destination", hint, renderers)


def check_prefix_length(to: DocumentNode, mask: object = None) -> None:
    """Report the destination of a route if its prefix length, which may be ``mask``, is wrong."""
    has_mask = mask is not None and "/" not in str(to.value)
    if fault := find_destination_fault(f"{to.value}/{mask}" if has_mask else str(to.value)):
        hint = f'`{to.name}: "{fault.meant}"`'
        hint = f"write {hint}" if fault.is_useless else f"add the prefix length, as in {hint}"
        hint += ", and remove the `netmask` or `prefix` key" if has_mask else ""
        to.faults.append(
            Fault(to.path, fault.what, hint, frozenset(), blocks_seeds=fault.is_useless)
        )


def explain_unknown_key(
    key: object, mapping: Iterable[object], keys: Iterable[str]
) -> tuple[str, str]:
    """Return a message and a hint for a key of a mapping that cloud-init ignores."""
    name, similar = identify_key(key, mapping, keys)
    hint = f"write {similar}" if similar else "use a key that docs.cloud-init.io lists"
    return f"cloud-init does not recognize {name} and ignores it", hint


def identify_key(key: object, mapping: Iterable[object], keys: Iterable[str]) -> tuple[str, str]:
    """Return the name of an unknown key for messages, and the known key that was probably meant.

    The name does not repeat text that may be a password. The known key is not in the mapping yet.
    """
    name = str(key)
    others = {other for other in mapping if other != key}
    unused = [known for known in keys if others.isdisjoint((known, known.replace("_", "-")))]
    similar = get_close_matches(name[:40], unused, n=1, cutoff=0.75)
    is_plain = re.fullmatch(r"[A-Za-z][\w-]{0,31}", name, re.ASCII)
    return name if is_plain else "this key", similar[0] if similar else ""


def is_network(value: Any) -> bool:
    """Return whether a value is an IP address or network, with or without a prefix length."""
    try:
        ip_network(str(value), strict=False)
    except ValueError:
        return False
    return True


def is_address(value: Any) -> bool:
    """Return whether a value is an IP address without a prefix length."""
    try:
        ip_address(value if isinstance(value, str) else "")
    except ValueError:
        return False
    return True


def normalize_mac(text: str) -> str:
    """Return a MAC address as the kernel writes it, or an empty string if it is not valid."""
    digits = re.sub("[:.-]", "", text.lower())
    is_valid = re.fullmatch("[0-9a-f]{12}|[0-9a-f]{40}", digits)
    return ":".join(re.findall("..", digits)) if is_valid else ""


def check_references(
    devices: Iterable[DocumentNode],
    names: Collection[str],
    member_keys: Collection[str],
    other_keys: Collection[str],
) -> None:
    """Check that devices refer only to ``names``, and are in only one bond or bridge.

    The values of ``member_keys`` are the parts of bonds and bridges.
    """
    used_members: set[str] = set()
    for device in devices:
        values = list(iterate_values(device.value))
        members = [str(value) for key, value in values if key in member_keys]
        references = [str(value) for key, value in values if key in other_keys and value]
        missing = next((name for name in (*members, *references) if name not in names), None)
        if missing is not None:
            is_bridge = "bridges" in device.path or "bridge_interfaces" in device.value
            renderers = NETPLAN | IFUPDOWN if is_bridge and missing in members else NETPLAN
            message = f"the device refers to {missing}, which is not defined in this network-config"
            device.report(
                message, "add that device; an entry with only its name is enough", renderers
            )
        if not used_members.isdisjoint(members):
            message = "one of its interfaces already belongs to another bond or bridge"
            device.report(message, "list each device once", NETPLAN)
        used_members.update(members)
