"""The state of a cluster, derived from the answers of all members.

All commands decide from this one record, which tests can also construct.
"""

import re
from collections import Counter
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

from imagegen.base.problems import Problem
from imagegen.client.errors import Cause, describe_error, get_cause
from imagegen.client.messages import ListedMember, Status
from imagegen.etcd.destructive_advice import (
    Evidence,
)
from imagegen.etcd.ids import format_id
from imagegen.etcd.versions import Version
from imagegen.health.data_comparison import DataComparison, KeyHash
from imagegen.health.facts import Fact, bad, good, unknown
from imagegen.health.faults import Faults
from imagegen.health.member_facts import (
    NO_CONNECTION,
    Facts,
    combine_facts,
    derive_facts,
    group_by_reason,
)
from imagegen.health.probe import MemberProbe
from imagegen.session.expected import select_counters

#: An alarm in the text format of protocol buffers, whose spaces vary and which omits a 0.
_ALARM = re.compile(r"(?:memberID:(\d+)\s+)?alarm:(\w+)")


@dataclass(frozen=True, kw_only=True)
class ClusterState:
    """The state of the cluster with this ID, according to the answers of its members."""

    cluster_id: int
    probes: tuple[MemberProbe, ...]
    #: Members that were removed after they had been probed.
    removed_ids: frozenset[int] = frozenset()
    #: Hashes of the members' data by member ID, and the reason if there are none. Only
    #: :func:`imagegen.health.hash_check.hash_members` fetches them.
    hashes: Mapping[int, KeyHash] = field(default_factory=dict)
    hash_problem: Problem | None = None
    #: Pairs of member IDs. Only :func:`imagegen.health.fault_check.check_faults` finds them.
    failing_links: frozenset[tuple[int, int]] = frozenset()
    faults: Faults = field(default_factory=Faults)

    def without_member(self, member_id: int) -> ClusterState:
        """Return the state after the removal of a member."""
        return replace(self, removed_ids=self.removed_ids | {member_id})

    @cached_property
    def own_probes(self) -> tuple[MemberProbe, ...]:
        """Return the probes of members that answer and belong to this cluster."""
        return tuple(
            probe
            for probe in self.probes
            if probe.status
            and probe.cluster_id == self.cluster_id
            and probe.member_id not in self.removed_ids
        )

    def group_by_cluster(self) -> dict[str, list[MemberProbe]]:
        """Return the members whose etcd answers at either port by cluster ID, the most first."""
        groups: dict[str, list[MemberProbe]] = {}
        for probe in self.probes:
            if probe.cluster_id and not probe.peer.waiting:
                groups.setdefault(format_id(probe.cluster_id), []).append(probe)
        return dict(sorted(groups.items(), key=lambda group: len(group[1]), reverse=True))

    def is_foreign(self, probe: MemberProbe) -> bool:
        """Tell whether a member of another cluster answered."""
        return probe.cluster_id not in (0, self.cluster_id)

    @cached_property
    def statuses(self) -> Mapping[int, Status]:
        """Return the status of each member that answers, by member ID."""
        return {probe.member_id: probe.status for probe in self.own_probes if probe.status}

    @cached_property
    def urls(self) -> Mapping[int, str]:
        """Return the client URL of each member that answers, by member ID."""
        return {probe.member_id: probe.client_url for probe in self.own_probes}

    @cached_property
    def serving(self) -> frozenset[int]:
        """Return the IDs of the members that serve reads with this cluster's quorum."""
        return frozenset(
            probe.member_id
            for probe in self.own_probes
            if probe.quorum_read.is_good and not self.is_split_off(probe)
        )

    @cached_property
    def data(self) -> DataComparison:
        """Compare the data of the members that serve reads.

        Other members may have log entries that they have not applied to their data yet.
        """
        member_ids = tuple(sorted(self.serving))
        positions = {p.member_id: p.position for p in self.own_probes if p.position}
        return DataComparison(member_ids=member_ids, positions=positions, hashes=self.hashes)

    @cached_property
    def majority(self) -> frozenset[int]:
        """Return the members with the same data if they are a majority; otherwise none."""
        largest = self.data.groups[0] if self.data.groups else ()
        return frozenset(largest) if len(largest) >= self.quorum_size else frozenset()

    @cached_property
    def different_ids(self) -> frozenset[int]:
        """Return the members whose data certainly differs from the majority's data."""
        return frozenset(
            member_id
            for member_id in self.serving
            if any(self.data.have_same_data(member_id, other) is False for other in self.majority)
        )

    @cached_property
    def members(self) -> tuple[ListedMember, ...]:
        """Return the cluster's member list.

        Prefer the list that most members with a quorum have, then that of any other member.
        """
        probes = [p for p in self.probes if p.cluster_id == self.cluster_id and p.known_members]
        votes = Counter(p.member_list for p in probes if p.quorum_read.is_good and p.member_list)
        probes.sort(
            key=lambda probe: (
                not probe.quorum_read.is_good,
                probe.member_list is None,
                -votes[probe.member_list or ()],
            )
        )
        members = probes[0].known_members if probes else ()
        remaining = (member for member in members if member.member_id not in self.removed_ids)
        return tuple(sorted(remaining, key=lambda member: member.member_id))

    @property
    def is_settled(self) -> bool:
        """Tell whether all members with a quorum have the same member list."""
        lists = {
            frozenset(probe.member_list)
            for probe in self.own_probes
            if probe.quorum_read.is_good and probe.member_list
        }
        return len(lists) == 1

    def is_split_off(self, probe: MemberProbe) -> bool:
        """Tell whether a member has a quorum with another member list: a split brain.

        ETCD_FORCE_NEW_CLUSTER causes it. For a moment it is also true of a member that lags.
        """
        listed_ids = {member.member_id for member in probe.member_list or ()} - self.removed_ids
        member_ids = {member.member_id for member in self.members}
        return probe.quorum_read.is_good and bool(listed_ids) and listed_ids != member_ids

    @property
    def may_be_transient(self) -> bool:
        """Tell whether a second check may have another result, as during an election."""
        return any(p.quorum_read.is_bad or self.is_split_off(p) for p in self.own_probes)

    @cached_property
    def broken_links(self) -> tuple[tuple[int, int], ...]:
        """Return each pair of running members in which the first cannot reach the second."""
        running = self.statuses.keys() & {member.member_id for member in self.members}
        return tuple(
            (probe.member_id, other)
            for probe in self.own_probes
            if probe.member_id in running and not self.is_split_off(probe)
            for other in sorted(running - {probe.member_id})
            if probe.metrics.reaches(other) is False
            or (probe.member_id, other) in self.failing_links
        )

    @cached_property
    def voters(self) -> tuple[ListedMember, ...]:
        """Return the members that have a vote."""
        return tuple(member for member in self.members if not member.is_learner)

    @property
    def leader(self) -> int:
        """Return the leader's ID according to the newest raft term; 0 without a leader."""
        statuses = [status for status in self.statuses.values() if status.leader]
        return max(statuses, key=lambda status: status.raft_term).leader if statuses else 0

    @property
    def downgrade_target(self) -> Version | None:
        """Return the version of a downgrade in progress; only etcd 3.6 and newer report it."""
        downgrades = (status.downgrade for status in self.statuses.values())
        return next((Version.parse(item.target) for item in downgrades if item.enabled), None)

    @cached_property
    def lowest_counters(self) -> Mapping[str, int]:
        """Return the lowest term, index and revision of the serving members.

        Each of them has at least what was acknowledged before the check. The highest revision would
        be wrong, because a corrupt member may report a revision that is too high.
        """
        return select_counters(min, [self.statuses[member_id] for member_id in self.serving])

    @cached_property
    def highest_counters(self) -> Mapping[str, int]:
        """Return the highest term, index and revision of the members that answer."""
        return select_counters(max, self.statuses.values())

    def count_entries_behind(self, status: Status) -> int | None:
        """Return how many log entries a member is behind the leader; None without a leader."""
        leader = self.statuses.get(self.leader)
        return max(0, leader.raft_index - status.raft_index) if leader else None

    def put_leader_last(self, names: Iterable[str]) -> list[str]:
        """Return members in the order in which to change them, which causes only one election."""
        leader = self.get_name(self.leader)
        return sorted(names, key=lambda name: name == leader)

    def choose_member_url(self, *, excluded_id: int = 0) -> str:
        """Return the URL to send changes to: the leader's if possible, or another member's."""
        candidates = sorted(self.serving - {excluded_id})
        return self.urls[self.leader if self.leader in candidates else candidates[0]]

    def find_probe(self, member: ListedMember) -> MemberProbe | None:
        """Return the probe of a listed member; None if it was not probed."""
        by_id = (p for p in self.own_probes if p.member_id == member.member_id)
        by_url = (p for p in self.probes if p.client_url in member.client_urls)
        return next(by_id, None) or next(by_url, None)

    def find_listed_member(self, probe: MemberProbe) -> ListedMember | None:
        """Return the member that the cluster lists with the probed URL."""
        return next((m for m in self.members if probe.client_url in m.client_urls), None)

    def has_not_joined(self, probe: MemberProbe) -> bool:
        """Tell whether etcd is running on a member but does not serve clients yet."""
        is_running = bool(probe.peer.certificates) and not probe.peer.waiting
        return is_running and get_cause(probe.error) is Cause.SILENT

    def is_lost(self, member: ListedMember) -> bool:
        """Tell whether etcd is certainly not running on a listed member.

        A member that accepts a connection without answering may be paused, and continue. If it
        accepts none, the reason may be the network, or a firewall that rejects only this machine.
        So the other members must have lost their connection to it, too.
        """
        probe, connected = self.find_probe(member), self.is_connected(member.member_id)
        if not member.client_urls or probe is None:
            return not connected
        if probe.status or probe.certificates:
            return self.is_foreign(probe)
        return get_cause(probe.error) in NO_CONNECTION and connected is False

    def is_connected(self, member_id: int) -> bool | None:
        """Tell whether any other member is connected to this one; None if unknown.

        Ask only members with a quorum: a member without quorum may itself be disconnected.
        """
        connections = {
            probe.metrics.reaches(member_id)
            for probe in self.own_probes
            if probe.quorum_read.is_good and probe.member_id != member_id
        } - {None}
        return any(connections) if connections else None

    def is_probe_connected(self, probe: MemberProbe) -> bool | None:
        """Tell whether any other member is connected to the probed member; None if unknown."""
        member = self.find_listed_member(probe)
        return self.is_connected(member.member_id) if member else None

    def collect_evidence(self, member: ListedMember | None) -> frozenset[Evidence]:
        """Return the evidence that justifies or permits removing a member."""
        if member is None:
            return frozenset()
        voters = {voter.member_id for voter in self.voters} - {member.member_id}
        holds = {
            Evidence.OTHERS_SERVE: len(self.serving & voters) > len(voters) // 2,
            Evidence.GONE: self.is_lost(member),
            Evidence.CORRUPT: "CORRUPT" in self.alarms.get(member.member_id, ()),
            Evidence.SOME_CORRUPT: "CORRUPT" in self.alarms.get(0, ()),
            Evidence.DIFFERENT: member.member_id in self.different_ids,
            Evidence.LEARNER: member.is_learner,
            Evidence.NEVER_STARTED: not member.client_urls,
            Evidence.NOTHING_NEWER: not self.explain_unique_data(member),
            Evidence.ANSWERS: member.member_id in self.statuses,
        }
        if probe := self.find_probe(member):
            is_connected = self.is_connected(member.member_id) is True
            holds |= {
                Evidence.EMPTY: bool(probe.peer.refusal_reason),
                Evidence.OTHER_CLUSTER: self.is_foreign(probe),
                Evidence.STUCK: is_connected and self.has_not_joined(probe),
                Evidence.APART: self.is_split_off(probe),
            }
        return frozenset(evidence for evidence, is_true in holds.items() if is_true)

    def explain_unique_data(self, member: ListedMember) -> str:
        """Return why a member's disk may have writes that the others lack; "" if it cannot.

        Raft gives the others every acknowledged write, but they lose some if they are restored
        from older backups. So only a comparison with the member shows that they have all.
        """
        member_id, probe = member.member_id, self.find_probe(member)
        if probe and self.is_foreign(probe):
            return f"its data belongs to cluster {format_id(probe.cluster_id)}"
        if member.is_learner or not member.client_urls or (probe and probe.peer.refusal_reason):
            return ""
        if member_id not in self.statuses:
            return "the member does not answer, so its data cannot be compared"
        others = self.serving - {member_id}
        is_different = any(self.data.have_same_data(member_id, other) is False for other in others)
        if member_id in self.serving and (member_id in self.majority or not is_different):
            return ""
        status, lowest = self.statuses[member_id], self.lowest_counters
        reason = (
            "its data differs"
            if is_different
            else "it does not follow the same leader as the others"
        )
        return (
            f"{reason} (this member: revision {status.revision}, raft index {status.raft_index};"
            f" cluster: revision {lowest['revision']}, raft index {lowest['raft_index']})"
        )

    def explain_down(self, member: ListedMember) -> str:
        """Return why a member does not count as running."""
        probe = self.find_probe(member)
        if not member.client_urls or probe is None:
            return "it has never started"
        if self.is_foreign(probe):
            return (
                f"a member of another cluster ({format_id(probe.cluster_id)}) answers at its"
                " address"
            )
        return describe_error(probe.error) if probe.error else probe.quorum_read.why

    def get_name(self, member_id: int) -> str:
        """Return a member's name in the cluster; its ID if it has none."""
        names = (member.name for member in self.members if member.member_id == member_id)
        return next(names, "") or format_id(member_id)

    @cached_property
    def alarms(self) -> Mapping[int, tuple[str, ...]]:
        """Return the active alarms by member ID, or by 0 if etcd does not know the member."""
        alarms: dict[int, tuple[str, ...]] = {}
        texts = [text for status in self.statuses.values() for text in status.errors]
        for number, alarm in _ALARM.findall("\n".join(texts)):
            member_id = int(number or 0)
            alarms[member_id] = tuple(dict.fromkeys((*alarms.get(member_id, ()), alarm)))
        return alarms

    @cached_property
    def facts(self) -> Facts:
        """Return the facts about the whole cluster."""
        by_member = {probe.name: self.get_facts(probe) for probe in self.probes}
        # Users and roles are the same on every member, so the answer of one member is enough.
        authentication = {name: facts.authentication for name, facts in by_member.items()}
        authentication = {name: fact for name, fact in authentication.items() if fact.is_known}
        raised = [
            f"{', '.join(alarms)} raised by"
            f" {self.get_name(number) if number else 'an unknown member'}"
            for number, alarms in self.alarms.items()
        ]
        return Facts(
            reached=combine_facts({name: facts.reached for name, facts in by_member.items()}),
            tls=combine_facts({name: facts.tls for name, facts in by_member.items()}),
            authentication=combine_facts(authentication),
            quorum=self._quorum,
            alarms=bad("; ".join(raised))
            if raised
            else combine_facts({name: facts.alarms for name, facts in by_member.items()}),
        )

    def get_facts(self, probe: MemberProbe) -> Facts:
        """Return the facts about one member."""
        return derive_facts(probe, self._get_member_alarms(probe))

    def _get_member_alarms(self, probe: MemberProbe) -> Fact:
        if not self.own_probes:
            return unknown("no member answers")
        member = probe.status or self.find_listed_member(probe)
        if member and (alarms := self.alarms.get(member.member_id)):
            return bad(", ".join(alarms))
        if alarms := self.alarms.get(0):
            return unknown(
                f"etcd has raised {', '.join(alarms)} but does not report which member is affected"
            )
        return good("no active alarm")

    @property
    def _quorum(self) -> Fact:
        """Return whether there is a quorum. It counts as lost only if too few members can vote."""
        if self.serving:
            verb = "member serves" if self.voter_count == 1 else "members serve"
            return good(f"{len(self.serving)} of {self.voter_count} voting {verb} reads")
        urls = {url for member in self.voters for url in member.client_urls}
        voters = [probe for probe in self.probes if not urls or probe.client_url in urls]
        absent = {probe.name: why for probe in voters if (why := self._explain_absence(probe))}
        if self.voter_count - len(absent) < self.quorum_size:
            why = group_by_reason(absent)
            return bad(f"{len(absent)} of {self.voter_count} voters are not participating: {why}")
        reasons = {p.name: describe_error(p.error) or p.quorum_read.why for p in voters}
        return unknown(group_by_reason(reasons | absent))

    def _explain_absence(self, probe: MemberProbe) -> str:
        """Return why a member certainly does not vote in this cluster; "" if that is unknown."""
        if self.is_foreign(probe):
            return "it belongs to another cluster"
        if probe.peer.waiting:
            return "its etcd has not started"
        return probe.quorum_read.why if probe.quorum_read.is_bad else ""

    @property
    def has_too_few_disks(self) -> bool:
        """Tell whether a quorum is impossible, because too many members have lost their data."""
        empty = [probe for probe in self.probes if probe.peer.refusal_reason]
        return self.voter_count - len(empty) < self.quorum_size

    @property
    def awaited_voter(self) -> ListedMember | None:
        """Return the member that was added with a vote to a cluster of one, but never started.

        Its machine can start without a quorum, because the other member has all data.
        """
        never_started = [member for member in self.voters if not member.client_urls]
        is_second = len(self.members) == 2 and len(never_started) == 1 and bool(self.statuses)
        return never_started[0] if is_second and not self.facts.quorum.is_good else None

    @property
    def newest_member(self) -> MemberProbe | None:
        """Return the answering member that has the newest data."""
        survivors = ((p.status.raft_index, p.name, p) for p in self.own_probes if p.status)
        return max(survivors, default=(0, "", None))[2]

    @property
    def voter_count(self) -> int:
        """Return the number of voting members, or of probed members without a member list."""
        return len(self.voters) or len(self.probes)

    @property
    def quorum_size(self) -> int:
        """Return how many voting members are a majority."""
        return self.voter_count // 2 + 1


def is_running(state: ClusterState, member: ListedMember) -> bool:
    """Return whether a member seems to be running, even if it cannot be reached from here."""
    member_id, probe = member.member_id, state.find_probe(member)
    is_cut_off = (probe and probe.quorum_read.is_bad) or state.is_connected(member_id) is False
    return member_id in state.serving or not (is_cut_off or state.is_lost(member))


def list_contradicting(state: ClusterState, member_id: int) -> set[int]:
    """Return the serving members whose data certainly differs from that of this member."""
    return {
        other for other in state.serving if state.data.have_same_data(member_id, other) is False
    }


def may_be_copied(state: ClusterState, member_id: int) -> bool:
    """Tell whether no member contradicts this one, or a majority of the voters does not."""
    contradicting = list_contradicting(state, member_id)
    return not contradicting or len(state.serving - contradicting) >= state.quorum_size


def is_joining(member: ListedMember, first_ids: Container[int]) -> bool:
    """Tell whether a member was added, and has not finished joining.

    A first member of a new or restored cluster was not added, even if it has never started.
    """
    return member.is_learner or not (member.client_urls or member.member_id in first_ids)


def find_name(state: ClusterState, member: ListedMember) -> str:
    """Return a member's name, from the spec if it has never started; else its ID."""
    names = (p.name for p in state.probes if p.member and p.member.peer_url in member.peer_urls)
    return member.name or next(names, format_id(member.member_id))
