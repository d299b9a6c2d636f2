"""Findings about an adopted cluster: its old members, and the next step of its move."""

from collections.abc import Iterator
from shlex import quote

from imagegen.client.errors import Cause, describe_error, get_cause
from imagegen.cluster.identity import MemberAdopted
from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice
from imagegen.etcd.ids import format_id
from imagegen.health.findings.certificates import warn_before_expiry
from imagegen.health.findings.context import (
    RESTORE_QUORUM_FIRST,
    Finding,
    FindingContext,
    error,
    note,
    warning,
)
from imagegen.health.kinds import Kind
from imagegen.pki.pem import parse_certificates

RENEW_YOURSELF = (
    "Renew the certificate with the tool that built this member, or move the member to a new "
    "machine: see `imagegen docs adopt`"
)


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report the members that are still old, or what is left to do after the last one."""
    expected = context.expected
    if not expected.record.is_adopted:
        return
    remaining = [old for old in expected.adopted.values() if not has_left(context, old.name)]
    for old in expected.adopted.values():
        if old not in remaining:
            yield _report_departure(context, old)
    if remaining:
        yield from _check_certificates(context)
        yield from _report_remaining(context, remaining)
    elif not expected.adopted:
        yield from _check_shared_ca(context)


def has_left(context: FindingContext, name: str) -> bool:
    """Tell whether a quorum no longer lists the adopted member with this name."""
    state = context.state
    return bool(state.serving and state.members) and all(m.name != name for m in state.members)


def _report_departure(context: FindingContext, old: MemberAdopted) -> Finding:
    evidence = {Evidence.ADOPTED, Evidence.UNLISTED}
    if successor := context.expected.cluster.find_successor(old):
        hint = f"Replace it: {give_advice(Advice.REPLACE_DEPARTED, evidence, name=successor.name)}"
    else:
        removal = give_advice(Advice.FORGET_DEPARTED, evidence, name=quote(old.name))
        hint = f"Record its removal: {removal}"
    return warning(Kind.OLD_MEMBERS, old.name, "is no longer in the cluster", hint)


def _check_certificates(context: FindingContext) -> Iterator[Finding]:
    """Check the certificates of adopted members, which the store does not have."""
    for probe in context.state.probes:
        if probe.name not in context.expected.adopted:
            continue
        where = f"{probe.name}: server certificate"
        if get_cause(probe.error) is Cause.SERVER_CERTIFICATE:
            yield error(Kind.SERVER_CERTIFICATE, where, describe_error(probe.error), RENEW_YOURSELF)
        for certificate in probe.certificates[:1]:
            yield from warn_before_expiry(context.at, where, certificate, RENEW_YOURSELF)


def _report_remaining(context: FindingContext, remaining: list[MemberAdopted]) -> Iterator[Finding]:
    where, names = context.expected.cluster.name, ", ".join(old.name for old in remaining)
    message = f"imagegen did not build these old members and does not modify them: {names}"
    yield note(Kind.OLD_MEMBERS, where, message, _suggest_next_step(context, remaining))


def _suggest_next_step(context: FindingContext, remaining: list[MemberAdopted]) -> str:
    """Return the next command of the move.

    A member leaves only after another has taken its place, whatever the spec leaves out.
    """
    state, cluster, record = context.state, context.expected.cluster, context.expected.record
    if not state.serving:
        return RESTORE_QUORUM_FIRST
    if len(state.voters) < len(state.members):
        return "Promote the learner first."
    if planned := [m.name for m in cluster.members if m.name not in record.current_members]:
        return f"Add the next new member: imagegen member add SPEC {planned[0]} --wait 15m"
    successors = {old: member for old in remaining if (member := cluster.find_successor(old))}
    if len(state.voters) > len(record.adopted_peer_urls):
        # Keep the members that the spec replaces at their addresses, and the leader.
        old = min(remaining, key=lambda old: (old in successors, old.member_id == state.leader))
        evidence = {Evidence.ADOPTED, Evidence.SUCCEEDED}
        removal = give_advice(Advice.REMOVE_OLD, evidence, name=quote(old.name))
        return f"Point all clients at the new endpoints, then remove an old member: {removal}"
    add = "list the machine in the spec under a new name, and run `imagegen member add SPEC NAME`"
    if not successors or len(state.voters) == 1:
        return f"To move a member to a new machine, {add}. See `imagegen docs adopt`."
    old = min(successors, key=lambda old: old.member_id == state.leader)
    words = {"name": successors[old].name, "id": format_id(old.member_id)}
    replacement = give_advice(Advice.REPLACE_OLD, {Evidence.ADOPTED}, **words)
    return (
        f"To move a member to a new machine at a different address, {add}. To reuse the same"
        f" address: {replacement}"
    )


def _check_shared_ca(context: FindingContext) -> Iterator[Finding]:
    pki = context.expected.stored.pki
    client_ca, peer_ca = (parse_certificates(ca.certificate_pem)[0] for ca in (pki.ca, pki.peer_ca))
    if client_ca.public_key() == peer_ca.public_key() and not (pki.has_one_ca or pki.rotation):
        yield note(
            Kind.SHARED_CA,
            context.expected.cluster.name,
            "all old members have been replaced, but clients and peers still share a CA, so the "
            "peer port accepts every client certificate",
            "Give the peers their own CA: imagegen certs rotate-ca SPEC --peer",
        )
