"""Findings about members that may still have the earlier certificate of a renewed CA.

A renewed CA has the same name and key, and etcd does not send it, so no connection shows which one
a member has. There are two other signs. etcd reads its CAs only when it starts. And a certificate
that outlasts the earlier CA can reach a member only together with the new CA.
"""

from collections import defaultdict
from collections.abc import Iterator
from datetime import timedelta
from enum import Enum

from imagegen.base.timestamps import SOON
from imagegen.health.findings.context import Finding, FindingContext, note, warning
from imagegen.health.kinds import Kind
from imagegen.health.probe import MemberProbe
from imagegen.pki.model import Role
from imagegen.pki.pem import parse_certificates
from imagegen.store.earlier import RenewedAuthority, list_earlier_certificates
from imagegen.store.generation import name_member_pair
from imagegen.store.migration import list_outdated_members

#: A member reports the start of its etcd only in whole seconds.
_TOLERANCE = timedelta(seconds=2)
_HINT = (
    "Run `imagegen certs renew SPEC --before 0`. etcd restarts once on each member that does not"
    " have the new certificate yet."
)


class _State(Enum):
    """The CA certificate that a member has, worded for a finding."""

    NEW = "use the new certificate"
    EARLIER = "are still using the old certificate"
    NOT_ASKED = "could not be queried, and may still be using the old certificate"
    UNKNOWN = "have restarted since the renewal, but may still be using the old certificate"


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Warn until each member has the new certificate of each renewed CA."""
    for authority in context.expected.renewed_authorities:
        remaining = authority.earlier_expiry - context.at
        if remaining < -SOON:
            continue  # members that still have it do not work, which other findings report
        names = defaultdict(list)
        for probe in context.state.probes:
            if probe.member:
                names[_find_state(context, authority, probe)].append(probe.name)
        tense = "expires" if remaining > timedelta() else "expired"
        for state, members in names.items():
            message = (
                f"was renewed. These members {state.value}, which {tense} on "
                f"{authority.earlier_expiry:%Y-%m-%d}: {', '.join(members)}"
            )
            is_soon = timedelta() < remaining < SOON
            if state is _State.EARLIER or (state is _State.NOT_ASKED and is_soon):
                yield warning(Kind.CERTIFICATE_EXPIRY, authority.name, message, _HINT)
            elif state is _State.UNKNOWN and is_soon:
                yield note(Kind.CERTIFICATE_EXPIRY, authority.name, message, _HINT)


def _find_state(context: FindingContext, authority: RenewedAuthority, probe: MemberProbe) -> _State:
    pki, uptime = context.expected.stored.pki, probe.metrics.uptime
    if uptime is not None and timedelta(seconds=uptime) > context.at - authority.at + _TOLERANCE:
        return _State.EARLIER
    role = Role.SERVER if authority.name == pki.ca.name else Role.PEER
    presented = probe.certificates if role is Role.SERVER else probe.peer.certificates
    if not presented or probe.name not in pki.members:
        return _State.NOT_ASKED
    stored_pem = pki.members[probe.name].get_credential(role).certificate_pem
    if presented[0].not_valid_after_utc > authority.earlier_expiry:
        is_certain = _needs_script(context, authority, probe.name, role, stored_pem)
        return _State.NEW if is_certain else _State.UNKNOWN
    # The script would have replaced a certificate that ends together with the earlier CA.
    is_unchanged = presented[0].not_valid_after_utc == authority.earlier_expiry
    is_renewed = parse_certificates(stored_pem)[0].not_valid_after_utc > authority.earlier_expiry
    return _State.EARLIER if is_unchanged and is_renewed else _State.UNKNOWN


def _needs_script(
    context: FindingContext, authority: RenewedAuthority, name: str, role: Role, stored_pem: str
) -> bool:
    """Tell whether a member's certificate outlasts the CA and must have come from a script.

    A member does not fetch one while its present certificate lasts as long as its CA.
    """
    expected, renewal = context.expected, context.expected.cluster.spec.renewal
    if not (renewal and renewal.url):
        return True
    pair = name_member_pair(name, expected.stored.pki.get_role_at(role))
    return name not in list_outdated_members(expected.record, expected.received) and any(
        old.not_valid_after_utc == authority.earlier_expiry
        for old in list_earlier_certificates(expected.history, pair, stored_pem)
    )
