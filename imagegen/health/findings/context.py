"""The findings of a status check, and the data that they are based on."""

import contextlib
from dataclasses import dataclass, fields
from datetime import datetime, timedelta
from functools import cached_property, partial

from imagegen.base.problems import Problem, Severity
from imagegen.base.values import frozen
from imagegen.client.errors import Cause, get_cause
from imagegen.client.messages import ListedMember
from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice
from imagegen.etcd.ids import format_id
from imagegen.etcd.versions import Version
from imagegen.health.cluster_state import ClusterState, is_joining
from imagegen.health.etcdctl import format_etcdctl
from imagegen.health.kinds import Kind
from imagegen.health.probe import MemberProbe
from imagegen.pki.pem import name_certificate_file
from imagegen.session.expected import ExpectedCluster

#: Smaller differences are not measurable: a Date header has whole seconds, plus network latency.
MEASURABLE_SKEW = timedelta(seconds=5)
#: The hint of all findings that can be fixed only with a quorum.
RESTORE_QUORUM_FIRST = "Restore quorum first: a member can be replaced only while there is a quorum"
FIX_CERTIFICATE_FIRST = (
    "Fix the `peer-certificate` error first: members reject a peer whose certificate is invalid."
)
HIDDEN_DATA = "A mount may be missing, or hide the data: see `imagegen docs seeds hidden-data`."
RECLAIM = (
    "Run `imagegen reclaim SPEC` to compact old revisions and defragment one member at a time."
    " Each disk needs space for a second copy of the data."
)


@frozen
class Finding(Problem):
    """A problem of a running cluster; docs/troubleshooting.md explains each ``kind``."""

    @classmethod
    def from_problem(cls, problem: Problem, *, kind: Kind) -> Finding:
        """Convert a problem from a package that does not know the kinds of findings."""
        values = {item.name: getattr(problem, item.name) for item in fields(problem)}
        values["kind"] = kind.value
        return cls(**values)


def _create(severity: Severity, kind: Kind, where: str, what: str, hint: str) -> Finding:
    return Finding(kind=kind.value, where=where, what=what, hint=hint, severity=severity)


#: Create a finding that makes the cluster unhealthy.
error = partial(_create, Severity.ERROR)
#: Create a finding that may become an error if the user does not act.
warning = partial(_create, Severity.WARNING)
#: Create a finding that needs no action.
note = partial(_create, Severity.NOTE)


@dataclass(frozen=True, kw_only=True)
class FindingContext:
    """The expected state of a cluster, and its members' answers at one point in time."""

    expected: ExpectedCluster
    state: ClusterState
    at: datetime
    #: The answers of running former members, of this cluster or of its predecessors.
    former_probes: tuple[MemberProbe, ...] = ()

    def get_clock_skew(self, probe: MemberProbe) -> timedelta:
        """Return how far a member's clock is ahead of this machine's; 0 if not measurable."""
        skew = probe.clock_skew or timedelta()
        return skew if abs(skew) > MEASURABLE_SKEW else timedelta()

    def explain_peer_rejection(self, probe: MemberProbe) -> str:
        """Return a hint if the member rejects the store's peer certificates, else an empty text.

        The cause is certain if TLS reports a rejected certificate. If etcd rejects only the
        client's address, it closes the connection without a TLS alert.
        """
        if get_cause(probe.peer.error) is not Cause.CLIENT_CERTIFICATE:
            return ""
        pki, store = self.expected.stored.pki, self.expected.store_path
        ca, peer_ca = (store / name_certificate_file(item.name) for item in (pki.ca, pki.peer_ca))
        return (
            "The member's peer port rejects the store's certificates. Either its CA files are not "
            "from this store, or its clock is wrong. Check the clock, and compare "
            f"ETCD_PEER_TRUSTED_CA_FILE with {peer_ca} and ETCD_TRUSTED_CA_FILE with {ca}. etcd "
            "reads CA files only at startup."
        )

    def has_invalid_peer_certificate(self, probe: MemberProbe) -> bool:
        """Tell whether the member's peer certificate has expired or is not valid yet."""
        return any(
            not certificate.not_valid_before_utc <= self.at <= certificate.not_valid_after_utc
            for certificate in probe.peer.certificates[:1]
        )

    def identify_machine(self, probe: MemberProbe) -> str:
        """Return the other member whose certificate is presented at this address; else ""."""
        expected = self.expected
        if probe.name not in expected.record.current_members or probe.name in expected.moved_names:
            return ""  # the spec has renamed or moved members, which findings.membership reports
        chains = (probe.certificates, probe.peer.certificates)
        owners = {name for chain in chains for name in expected.list_key_owners(chain)}
        return "" if probe.name in owners else min(owners, default="")

    def advise(self, step: Advice, probe: MemberProbe, *evidence: Evidence) -> str:
        """Return a destructive hint for a member, or an empty text if evidence is missing."""
        member = self.state.find_listed_member(probe)
        all_evidence = {*self.state.collect_evidence(member), *evidence}
        member_id = format_id(member.member_id) if member else "ID"
        hint = give_advice(step, all_evidence, name=probe.name, id=member_id)
        return hint and self._suggest_undoing_addition(member) + hint

    def _suggest_undoing_addition(self, replaced: ListedMember | None) -> str:
        """Return how to end an addition that is stuck. It prevents any other change."""
        state, first_ids = self.state, {first.member_id for first in self.expected.record.members}
        for member in state.members:
            if (
                is_joining(member, first_ids)
                and member != replaced
                and member.member_id not in state.statuses
            ):
                name = self.member_names.get(member.member_id) or format_id(member.member_id)
                undo = give_advice(Advice.TAKE_BACK, state.collect_evidence(member), name=name)
                return (
                    f"start by removing {name}, whose unfinished join blocks other changes:"
                    f" {undo}. Once it is gone: "
                )
        return ""

    def format_etcdctl(self, arguments: str) -> str:
        """Return a complete etcdctl command for this cluster."""
        return format_etcdctl(self.expected.store_path, self.state, arguments)

    @cached_property
    def versions(self) -> dict[str, Version]:
        """Return the etcd version of each member that answers, by name."""
        versions = {}
        for probe in self.state.own_probes:
            with contextlib.suppress(ValueError):
                versions[probe.name] = Version.parse(probe.status.version if probe.status else "")
        return versions

    @cached_property
    def member_names(self) -> dict[int, str]:
        """Return the name of each member by ID: as the cluster lists it, else as recorded."""
        recorded = {member_id: name for name, member_id in self.expected.member_ids.items()}
        return recorded | {m.member_id: m.name for m in self.state.members if m.name}


def format_clock_skew(skew: timedelta) -> str:
    """Describe how far a member's clock is from this machine's."""
    direction = "ahead of" if skew > timedelta() else "behind"
    duration = timedelta(seconds=round(abs(skew).total_seconds()))
    return f"its clock is {duration} {direction} this machine's"
