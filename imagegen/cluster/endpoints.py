"""The names and load balancers under which clients reach a cluster (`client_endpoints`)."""

from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from urllib.parse import urlsplit

from imagegen.specification.model import MEMBER_NAMES, MemberSpec, Spec


def choose_endpoints(
    spec: Spec, members: Sequence[MemberSpec], urls: Sequence[str]
) -> tuple[str, ...]:
    """Return the URLs that clients use instead of the members' own ``urls``."""
    if not (spec.client_endpoints and members):
        return tuple(urls)
    own, hosts = urlsplit(urls[0]), []
    for entry in spec.client_endpoints:
        if entry == MEMBER_NAMES:
            hosts += [f"{m.find_own_name(spec.domain, spec.members)}:{own.port}" for m in members]
        elif urlsplit(f"//{entry}").port:
            hosts.append(entry)
        else:
            hosts.append(f"{entry}:{own.port}")
    return tuple(f"{own.scheme}://{host}" for host in dict.fromkeys(hosts))


def list_shared_hosts(spec: Spec) -> tuple[str | IPv4Address | IPv6Address, ...]:
    """Return the hosts of the endpoints that the spec does not give to particular members."""
    hosts = (_parse_host(entry) for entry in spec.client_endpoints if entry != MEMBER_NAMES)
    return tuple(host for host in hosts if not any(_has_host(m, host, spec) for m in spec.members))


def _parse_host(endpoint: str) -> str | IPv4Address | IPv6Address:
    host = urlsplit(f"//{endpoint}").hostname or ""
    try:
        return ip_address(host)
    except ValueError:
        return host


def _has_host(member: MemberSpec, host: object, spec: Spec) -> bool:
    names = (member.name, member.get_full_name(spec.domain), *member.dns_names)
    return host in (*names, member.address, member.client_address, *member.extra_addresses)
