"""Findings about running members that do not reach each other."""

from collections.abc import Iterator

from imagegen.health.faults import list_unlinked
from imagegen.health.findings.context import (
    FIX_CERTIFICATE_FIRST,
    Finding,
    FindingContext,
    error,
    note,
)
from imagegen.health.kinds import Kind


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report each broken link once. The cluster may work until the next election."""
    state, narrow = context.state, context.state.faults.narrow_links
    probes = {probe.member_id: probe for probe in state.own_probes}
    peer_urls = {member.member_id: ", ".join(member.peer_urls) for member in state.members}
    for source_id, target_id in state.broken_links:
        if target_id in list_unlinked(narrow, source_id):
            continue  # the finding `mtu` has the cause
        source, target = probes[source_id], probes[target_id]
        is_mutual = (target_id, source_id) in state.broken_links
        if state.is_split_off(target) or (is_mutual and target.name < source.name):
            continue
        message = f"{source.name} cannot reach {target.name} at {peer_urls[target_id]}"
        if is_mutual:
            message += f", and {target.name} cannot reach {source.name} at {peer_urls[source_id]}"
        hint = (
            "Check routes, firewalls and the MTU between these machines. `journalctl --unit=etcd` "
            f"on {source.name} shows failed connections; on {target.name}, it shows rejected "
            "connections."
        )
        if any(map(context.has_invalid_peer_certificate, (source, target))):
            hint = FIX_CERTIFICATE_FIRST
        yield error(Kind.LINK, f"{source.name}, {target.name}", message, hint)
    for name in sorted(map(state.get_name, state.faults.untested)):
        yield note(
            Kind.LINK,
            name,
            "the SSH user cannot connect to any other member, and may not use sudo without a"
            " password. So it is unknown whether etcd could connect again after a restart",
            "Check that this member's firewall allows etcd's outgoing connections.",
        )
