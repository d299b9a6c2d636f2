"""Warn if a member would connect to its peers from an address that its certificate lacks.

Routes that were added by hand, NAT or DNS can make such a cluster work, so each warning is
uncertain.
"""

import re
from collections.abc import Iterator

from imagegen.base.problems import Problem, create_uncertain_warning
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.network_config import compose_network_config
from imagegen.documents.site_config import list_file_paths, list_texts
from imagegen.pki.model import ImportedPki
from imagegen.pki.pem import get_sans, parse_certificates
from imagegen.site_checks.routing import read_routing
from imagegen.specification.model import Spec
from imagegen.specification.setting_types import Address

#: Commands and files that may change routes or source addresses.
_CHANGES_ROUTES = re.compile(
    r"\bip( -\w+)* (r|ro|route|rule|a|addr|address|addrlabel) |\broute add|netplan|nmcli"
    r"|systemd/network/|/etc/network/|NetworkManager|\b(frr|bird2?|wg-quick|(?i:snat|masquerade))\b"
)


def predict_sources(cluster: Cluster, member: Member) -> dict[str, list[Address]]:
    """Return the addresses from which a member may connect, by the name of the peer.

    A peer is left out if that is unknown, and has an empty list if there is no route to it.
    """
    config = compose_network_config(cluster.spec, member.plan)
    routing = read_routing(config) if config else None
    # With DHCP, NAT or a VPN, the network-config does not show how the peers are reached.
    if not routing or member.peer_address not in routing.addresses or _may_differ(cluster.spec):
        return {}
    peers = (peer for peer in cluster.members if peer.name != member.name)
    choices = {peer.name: routing.choose_sources(peer.peer_address) for peer in peers}
    return {name: sources for name, sources in choices.items() if sources is not None}


def _may_differ(spec: Spec) -> bool:
    """Tell whether anything but the network-config may decide on a member's source address."""
    settings = str(spec.etcd.settings).replace("_", "").lower()
    if spec.has_unread_files or "setmemberlocaladdr" in settings:
        return True
    texts = (*list_file_paths(spec), *(text for _, text in list_texts(spec)))
    return any(map(_CHANGES_ROUTES.search, texts))


def check_source_addresses(cluster: Cluster, imported: ImportedPki | None) -> Iterator[Problem]:
    """Warn about members that their peers would reject, or that cannot reach their peers."""
    for index, member in enumerate(cluster.members):
        predicted = predict_sources(cluster, member)
        where = f"members[{index}]"
        if member.plan.network_config:
            where += ".network_config"
        elif member.plan.nics:
            where += ".nics"
        if unreachable := [name for name, sources in predicted.items() if not sources]:
            message = f"{member.name} does not have a route to {', '.join(unreachable)}"
            hint = (
                "add a gateway, or a route to the other members' networks. It must be in the main"
                " routing table, because etcd does not choose its source address"
            )
            yield create_uncertain_warning(where, message, hint)
        sources = {source for sources in predicted.values() for source in sources}
        sources -= {*member.peer_addresses}
        if sources and imported and (credentials := imported.members.get(member.name)):
            sources -= {*get_sans(parse_certificates(credentials.peer.certificate_pem)[0])}
        if sources:
            yield _report_sources(where, member, sorted(sources, key=int))


def _report_sources(where: str, member: Member, sources: list[Address]) -> Problem:
    message = (
        f"{member.name} may connect to its peers from {' or '.join(map(str, sources))}, and etcd"
        " rejects a source that is not in the certificate"
    )
    addresses = ", ".join(f'"{address}"' for address in (*member.plan.extra_addresses, *sources))
    hint = (
        f"set `extra_addresses: [{addresses}]` for this member before its first boot. If it has"
        " booted, first run `imagegen status SPEC --ssh`, and follow its hints"
    )
    return create_uncertain_warning(where, message, hint)
