"""Take over the IDs of a cluster that was restored, and of members that were replaced since."""

import secrets
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

from imagegen.base.problems import ImagegenError
from imagegen.cluster.identity import RecordedMember
from imagegen.etcd.ids import compute_cluster_id, compute_member_id, format_id
from imagegen.health.cluster_state import ClusterState
from imagegen.health.probe import MemberProbe
from imagegen.operations.drift.reports import MemberState
from imagegen.session.expected import ExpectedCluster
from imagegen.store.former_members import list_cluster_ids
from imagegen.store.record import (
    ClusterRecord,
    Event,
    MemberAdded,
    MemberPromoted,
    MemberRemoved,
    ObservedStatus,
)


def take_over_ids(
    expected: ExpectedCluster,
    states: Mapping[str, MemberState],
    probes: Sequence[MemberProbe],
    now: datetime,
) -> tuple[ClusterRecord, list[str]]:
    """Return the record with the IDs on the members' disks, and a line for each new ID."""
    record, lines = expected.record, []
    if cluster_id := _find_unknown_cluster(expected, states):
        record = _describe_restored_cluster(expected, cluster_id, states, now)
        lines.append(f"the ID of cluster {format_id(cluster_id)}")
    state = ClusterState(cluster_id=record.cluster_id, probes=tuple(probes))
    members = _list_members(expected, record, states, state)
    learners = {member.member_id for member in state.members if member.is_learner}
    for event in _list_events(record, members, learners, now):
        record = record.add_event(event)
        if isinstance(event, MemberAdded):
            lines.append(f"the ID of {event.name}: {format_id(event.member.member_id)}")
        elif isinstance(event, MemberRemoved):
            lines.append(f"the removal of {event.name}")
    return record, lines


def _find_unknown_cluster(expected: ExpectedCluster, states: Mapping[str, MemberState]) -> int:
    """Return the ID of a cluster on the members' disks that the store does not know, or 0."""
    counts = Counter(state.report["ids"][1] for state in states.values() if state.report["ids"])
    known_ids = list_cluster_ids(expected.history)
    unknown = [number for number in counts if format_id(number) not in known_ids]
    if not unknown:
        return 0
    [(most_common, count)] = counts.most_common(1)
    if 2 * count > len(expected.cluster.members) or len(counts) == 1:
        return most_common if most_common in unknown else 0
    raise ImagegenError(
        f"the members have the data of different clusters: {', '.join(map(format_id, counts))}",
        where=expected.cluster.name,
        hint="Start the machines that are off, and run this command again. If a restore was"
        " interrupted, see `imagegen docs other-restores an-unknown-cluster`",
    )


def _describe_restored_cluster(
    expected: ExpectedCluster, cluster_id: int, states: Mapping[str, MemberState], now: datetime
) -> ClusterRecord:
    """Return the record of the bootstrap from which etcd has computed this ID."""
    in_spec = {member.name: member.peer_url for member in expected.cluster.members}
    for settings in (state.settings for state in states.values()):
        token = settings.get("ETCD_INITIAL_CLUSTER_TOKEN", "")
        entries = settings.get("ETCD_INITIAL_CLUSTER", "").split(",")
        for urls in (dict(entry.partition("=")[::2] for entry in entries), in_spec):
            members = tuple(
                RecordedMember(name=name, peer_url=url, member_id=compute_member_id([url], token))
                for name, url in urls.items()
            )
            if compute_cluster_id([member.member_id for member in members]) != cluster_id:
                continue
            # This event shows that the cluster has run. The old date keeps its seeds from
            # bootstrapping another one for 30 more days.
            counters = dict.fromkeys(ObservedStatus.COUNTERS, 0)
            seen = ObservedStatus(at=now, cluster_id=cluster_id, members=members, **counters)
            record = replace(
                expected.record,
                store_id=secrets.token_hex(16),
                token=token,
                cluster_id=cluster_id,
                members=members,
                observed=(),
            )
            return record.add_event(seen)
    raise ImagegenError(
        f"the members' settings do not show how cluster {format_id(cluster_id)} was bootstrapped",
        where=expected.cluster.name,
        hint="Move its data to a new cluster: see `imagegen docs other-restores"
        " an-unknown-cluster`",
    )


def _list_members(
    expected: ExpectedCluster,
    record: ClusterRecord,
    states: Mapping[str, MemberState],
    cluster_state: ClusterState,
) -> tuple[RecordedMember, ...]:
    """Return the members that the cluster lists. Without a quorum, only their disks show IDs."""
    names = {member.peer_url: member.name for member in expected.cluster.specified_members}
    names |= {member.peer_url: name for name, member in record.current_members.items()}
    if cluster_state.serving:
        return tuple(
            RecordedMember(
                name=member.name or names.get(member.peer_urls[0], format_id(member.member_id)),
                peer_url=member.peer_urls[0],
                member_id=member.member_id,
            )
            for member in cluster_state.members
        )
    members = record.current_members
    for name, state in states.items():
        ids, url = state.report["ids"], state.settings.get("ETCD_INITIAL_ADVERTISE_PEER_URLS")
        if ids and url and ids[1] == record.cluster_id and ids[0] not in record.former_ids:
            members[name] = RecordedMember(name=name, peer_url=url, member_id=ids[0])
    return tuple(members.values())


def _list_events(
    record: ClusterRecord,
    members: tuple[RecordedMember, ...],
    learners: Collection[int],
    now: datetime,
) -> Iterator[Event]:
    recorded = record.current_members
    members = tuple(sorted(members, key=lambda member: member.name))
    for name in sorted(recorded.keys() - {member.name for member in members}):
        yield MemberRemoved(at=now, name=name)
    for member in members:
        old = recorded.get(member.name)
        if old and old.member_id == member.member_id:
            continue
        replaces = old.member_id if old else None
        yield MemberAdded(at=now, name=member.name, members=members, replaces=replaces)
        if member.member_id not in learners:
            yield MemberPromoted(at=now, name=member.name)
