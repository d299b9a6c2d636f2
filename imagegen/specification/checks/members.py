"""Check the members, the clients and their names."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_address
from typing import Any

from imagegen.base.problems import Severity
from imagegen.specification.model import MEMBER_NAMES, MemberSpec, Nic
from imagegen.specification.nics import (
    SEVERAL_NETWORKS_HINT,
    find_mac_addresses,
    find_own_addresses,
)
from imagegen.specification.partial_spec import PartialSpec, SettingProblem, create_warning
from imagegen.specification.yaml_nodes import Path, format_path

#: Every cluster has client/ca.pem and client/client.pem.
RESERVED_CLIENTS = frozenset({"ca", "client"})


def check_cluster_size(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn if the number of members tolerates few failures or slows down writes."""
    count = spec.count("members", int)
    if count == 1:
        message, hint = ("a single-member cluster has no fault tolerance", "use 3 or 5 members")
    elif count and count % 2 == 0:
        message = (
            f"a cluster of {count} members tolerates no more failures than a cluster of"
            f" {count - 1} (at most {(count - 1) // 2})"
        )
        hint = "use 3 members" if count == 2 else f"use {count - 1} or {count + 1} members"
    elif count > 7:
        message, hint = (f"{count} members slow down every write", "etcd recommends at most 7")
    else:
        return
    yield create_warning(("members",), message, hint)


def check_duplicates(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that names, addresses and MAC addresses are unique."""
    for path in (("members",), ("clients",), ("users",), ("install", "apt", "sources")):
        yield from _find_duplicates(spec.iterate(str, *path, int, "name"), "use unique names")
    yield from _check_duplicate_addresses(spec)
    yield from _find_duplicates(
        _list_mac_addresses(spec), "give each NIC its own MAC address", SEVERAL_NETWORKS_HINT
    )


def _list_mac_addresses(spec: PartialSpec) -> list[tuple[Path, str | None]]:
    """Return each NIC's MAC address only once, even if both `nics` and network_config have it."""
    addresses: list[tuple[Path, str | None]] = [
        *spec.iterate(str, "members", int, "mac"),
        *spec.iterate(str, "members", int, "nics", int, "mac"),
    ]
    for path, config in _list_unshared_configs(spec):
        listed_macs = {mac for address_path, mac in addresses if address_path[:2] == path[:2]}
        addresses += [
            (path, mac)
            for mac in dict.fromkeys(find_mac_addresses(config))
            if mac not in listed_macs
        ]
    return addresses


def _list_unshared_configs(spec: PartialSpec) -> list[tuple[Path, dict[str, Any]]]:
    """Return each network_config that is for one member only.

    Members may also share a network_config that lists all their NICs.
    """
    configs = list(spec.iterate(dict, "members", int, "network_config"))
    documents = [config for _, config in configs]
    return [
        (path, config)
        for path, config in configs
        if not 1 < documents.count(config) <= len(find_mac_addresses(config))
    ]


def _check_duplicate_addresses(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Report duplicate addresses, as warnings if they are in a network_config.

    The operator may have given such an address to several machines on purpose.
    """
    addresses = sorted(_list_addresses(spec), key=lambda address: _get_entry(address[0]))
    for path, config in _list_unshared_configs(spec):
        addresses += [(path, address) for address in find_own_addresses(config)]
    for problem in _find_duplicates(addresses, "give each member its own address"):
        is_sure = problem.path[-1] != "network_config"
        yield problem if is_sure else problem._replace(severity=Severity.WARNING)


def _list_addresses(spec: PartialSpec) -> Iterator[tuple[Path, object]]:
    for key in ("address", "peer_address", "client_address"):
        yield from spec.iterate(object, "members", int, key)
    for path, nic in spec.iterate(Nic, "members", int, "nics", int):
        yield from ((path, interface.ip) for interface in nic.addresses)


def _find_duplicates(
    values: Iterable[tuple[Path, object]], hint: str, hint_within: str = ""
) -> Iterator[SettingProblem]:
    """Report duplicate values in different entries, and with ``hint_within`` inside each."""
    first_paths: dict[object, Path] = {}
    for path, value in values:
        if value is None:
            continue
        first = first_paths.setdefault(value, path)
        is_other_entry = _get_entry(first) != _get_entry(path)
        if is_other_entry or (hint_within and first != path):
            message = f"{value} is already used by {format_path(_get_entry(first))}"
            yield SettingProblem(path, message, hint if is_other_entry else hint_within)


def _get_entry(path: Path) -> Path:
    """Return the path of the list entry that contains a value, such as a member."""
    return path[: [isinstance(part, int) for part in path].index(True) + 1]


def check_endpoint_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that each member has a name, if the clients are to use names."""
    if MEMBER_NAMES not in (spec.get(tuple, "client_endpoints") or ()):
        return
    members, domain = spec.get(tuple, "members") or (), spec.get(str, "domain")
    if unnamed := [member.name for member in members if not member.find_own_name(domain, members)]:
        message = f"{unnamed[0]} does not have a DNS name of its own"
        hint = "set `domain`, or give each member its own entry in dns_names"
        yield SettingProblem(("client_endpoints",), message, hint)


def check_dns_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about IP addresses in dns_names, where TLS clients do not look for them."""
    for path, name in spec.iterate(str, "members", int, "dns_names", int):
        with suppress(ValueError):
            yield create_warning(
                path,
                f"{ip_address(name)} is an IP address, but the certificates would list it as a "
                "DNS name",
                "move it to extra_addresses",
            )


def check_address_families(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that certificates have an address for each IP version that members connect with."""
    members = list(spec.iterate(MemberSpec, "members", int))
    versions = {(member.peer_address or member.address).version for _, member in members}
    for path, member in members:
        addresses = (member.peer_address, member.address, *member.extra_addresses)
        for version in sorted(versions - {address.version for address in addresses if address}):
            yield create_warning(
                path,
                f"connects to other members over IPv{version}, but its certificate does not have "
                f"an IPv{version} address, so they would reject the connection",
                f"add its IPv{version} address to extra_addresses",
            )


def check_client_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Check that no client's files overwrite other files."""
    for path, name in spec.iterate(str, "clients", int, "name"):
        if name in RESERVED_CLIENTS:
            message = f"{name} is reserved: imagegen always creates client/{name}.pem"
            yield SettingProblem(path, message, "use another name")
        elif name.endswith("-key"):
            message = f"{name}.pem could collide with another client's private key file"
            yield SettingProblem(path, message, "use a name that does not end in -key")


def check_host_names(spec: PartialSpec) -> Iterator[SettingProblem]:
    """Warn about lines for /etc/hosts that have no effect, or that redirect a member's name."""
    members = {name: path[:2] for path, name in spec.iterate(str, "members", int, "name")}
    for path, name in spec.iterate(str, "hosts", int, "names", int):
        if name.startswith("*."):
            hint = "list each name; only a DNS server supports wildcards"
            yield create_warning(path, "has no effect: /etc/hosts does not support wildcards", hint)
        elif name in members:
            message = f"{name} is already the name of {format_path(members[name])}"
            yield create_warning(path, message, "remove it, or use another name")
