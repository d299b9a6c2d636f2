"""Derive the facts about a member from its answers, and combine those of all members."""

from collections.abc import Mapping
from dataclasses import fields

from imagegen.base.values import frozen
from imagegen.client.errors import Cause, DeniedError, RefusedError, describe_error, get_cause
from imagegen.health.facts import Fact, Known, bad, good, unknown
from imagegen.health.probe import MemberProbe

#: The causes of a request without an answer if the member does not accept connections.
NO_CONNECTION = (Cause.UNREACHABLE, Cause.CLOSED)
_TLS_FAILURES: dict[Cause | None, str] = {
    Cause.SERVER_CERTIFICATE: "imagegen rejects its certificate",
    Cause.CLIENT_CERTIFICATE: "it rejects imagegen's client certificate",
    Cause.NO_TLS: "it does not accept TLS connections",
}


@frozen
class Facts:
    """The facts about a cluster or a member, each independent of the others."""

    #: Whether the members accept connections.
    reached: Fact
    tls: Fact
    #: Whether etcd's authentication permits the requests of a status check.
    authentication: Fact
    #: Whether the members serve reads that need a quorum.
    quorum: Fact
    alarms: Fact

    def to_json(self) -> dict[str, dict[str, str]]:
        """Return the facts for ``--json``."""
        return {field.name: getattr(self, field.name).to_json() for field in fields(self)}


def derive_facts(probe: MemberProbe, alarms: Fact) -> Facts:
    """Return the facts about one member. Its ``alarms`` also depend on the other members."""
    cause, why = get_cause(probe.error), describe_error(probe.error)
    has_answered = bool(probe.status) or isinstance(probe.error, RefusedError)
    reached, tls = unknown(why), unknown(why)
    if cause in NO_CONNECTION:
        reached = bad(why)
    elif cause or has_answered:
        reached = good("it accepts connections")
    if cause in _TLS_FAILURES:
        tls = bad(f"{_TLS_FAILURES[cause]}: {why}")
    elif cause is Cause.INVALID_RESPONSE or has_answered:
        tls = good("both sides accept the other's certificate")
    return Facts(
        reached=reached,
        tls=tls,
        authentication=_check_authentication(probe),
        quorum=probe.quorum_read if probe.status else unknown(why),
        alarms=alarms,
    )


def _check_authentication(probe: MemberProbe) -> Fact:
    error = probe.authentication_error or probe.error
    if isinstance(error, DeniedError):
        return bad(describe_error(error))
    if probe.status and probe.quorum_read.is_good:
        return good("all requests were permitted")
    return unknown("etcd did not answer any request that requires authorization")


def group_by_reason(reasons: Mapping[str, str]) -> str:
    """Format reasons by name, such as "a, b: Connection refused; c: it has no leader"."""
    return "; ".join(
        f"{', '.join(name for name in reasons if reasons[name] == reason)}: {reason}"
        for reason in dict.fromkeys(reasons.values())
    )


def combine_facts(facts: Mapping[str, Fact]) -> Fact:
    """Return the worst fact of all members, with the names that it applies to."""
    for level in (Known.BAD, Known.UNKNOWN):
        if reasons := {name: fact.why for name, fact in facts.items() if fact.known is level}:
            return Fact(level, group_by_reason(reasons))
    return next(iter(facts.values()), unknown("no member answers"))
