"""Save a snapshot of a running cluster."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError
from imagegen.base.transfer import report_pieces
from imagegen.base.values import frozen
from imagegen.client.client import Caller, CallerFactory, create_caller
from imagegen.client.errors import DeniedError, describe_error
from imagegen.client.messages import Status
from imagegen.etcd.destructive_advice import RESCUE
from imagegen.etcd.ids import format_id
from imagegen.health.cluster_state import ClusterState
from imagegen.health.facts import Fact
from imagegen.health.findings.data import describe_data
from imagegen.health.former_members import find_former_members
from imagegen.health.hash_check import hash_members
from imagegen.health.probe import probe_members
from imagegen.health.proof_of_running import save_proof_on_answer
from imagegen.operations.member.agreement import wait_for_agreement
from imagegen.session.expected import ExpectedCluster
from imagegen.session.session import Session
from imagegen.session.snapshot import Snapshot, write_snapshot
from imagegen.specification.model import Spec
from imagegen.store.former_members import find_generation
from imagegen.store.runs import read_runs
from imagegen.store.store import Store


@frozen
class SnapshotSource:
    """The member to take a snapshot from, and its status."""

    name: str
    url: str
    status: Status
    #: The names of the cluster's members; an ID if a member has no name yet.
    members: tuple[str, ...]
    #: Whether the names come from the store, because only this member was queried.
    as_recorded: bool
    #: The active alarms. They do not prevent a snapshot.
    alarms: Fact
    #: Whether all members have the same data.
    data: Fact


@frozen
class SavedSnapshot:
    """A complete snapshot on disk, and the member that it came from."""

    snapshot: Snapshot
    source: SnapshotSource


def choose_source(
    spec: Spec, pki: Path, *, name: str | None = None, who: CallerFactory = create_caller
) -> SnapshotSource:
    """Choose the member to take a snapshot from: the member called ``name``, or a follower.

    A named member does not need a quorum. A member whose data differs from that of the majority, or
    that has a CORRUPT alarm, is used only if it is named. ``name`` can also be the address of a
    former member. ``pki`` is the directory that contains the stores.
    """
    expected = _find_serving_cluster(Session.from_spec(spec, pki).expected, who)
    is_current = name in expected.record.current_members
    if name is None:
        caller = who(expected.store_path)
        state = hash_members(wait_for_agreement(expected, caller), caller)
        candidates = _list_consistent_members(state)
        followers = (candidates - {state.leader}) or candidates
        member_id = max(sorted(followers), key=lambda number: state.statuses[number].raft_index)
        members = [member.name or format_id(member.member_id) for member in state.members]
    else:
        state, member_id = _probe_member(expected, name, who)
        if is_current:
            members = list(expected.record.current_members)
        else:
            members = [member.name for member in state.members]
    return SnapshotSource(
        name=name or state.get_name(member_id),
        url=state.urls[member_id],
        status=state.statuses[member_id],
        members=tuple(sorted(members)),
        as_recorded=is_current,
        alarms=state.facts.alarms,
        data=describe_data(state),
    )


def _find_serving_cluster(expected: ExpectedCluster, who: CallerFactory) -> ExpectedCluster:
    """Return the old cluster while a restore has not reached most members, else ``expected``."""
    if not read_runs(expected.store_path, expected.record).restore:
        return expected
    probes = probe_members(expected, who=who)
    for cluster_id, count in Counter(probe.cluster_id for probe in probes if probe.status).items():
        is_old = cluster_id != expected.record.cluster_id and 2 * count > len(probes)
        if is_old and (found := find_generation(expected.history, cluster_id)):
            return replace(expected, stored=replace(expected.stored, record=found[1]))
    return expected


def _list_consistent_members(state: ClusterState) -> frozenset[int]:
    """Return the members with the same data as the majority."""
    if state.data.is_different:
        if state.majority:
            return state.majority
        raise ImagegenError(
            describe_data(state).why,
            where=state.get_name(state.leader),
            hint="Choose a member, and save its data with --from NAME. To see which members have "
            "the same data: imagegen status SPEC --compare-data",
        )
    alarms = state.alarms
    consistent = (number for number in state.serving if "CORRUPT" not in alarms.get(number, ()))
    return frozenset(consistent) or state.serving


def _probe_member(
    expected: ExpectedCluster, name: str, who: CallerFactory
) -> tuple[ClusterState, int]:
    """Return the state according to one member, and the member's ID."""
    record = expected.record
    names = [m.name for m in expected.cluster.members if m.name in record.current_members]
    names += expected.adopted
    if name not in names:
        for probe in find_former_members(expected, who(expected.store_path)):
            if probe.status and name == urlsplit(probe.client_url).hostname:
                return ClusterState(cluster_id=probe.cluster_id, probes=(probe,)), probe.member_id
        raise ImagegenError(
            f"--from: {name} is not a member", hint=f"Specify one of: {', '.join(sorted(names))}"
        )
    state = ClusterState(
        cluster_id=record.cluster_id, probes=probe_members(expected, who=who, names=[name])
    )
    # If the spec has changed the member's address, the old address was probed as well.
    probes = [probe for probe in state.probes if probe.name == name]
    probe = next((probe for probe in probes if probe.status), probes[0])
    if probe.status is None:
        if isinstance(probe.error, DeniedError):
            raise probe.error
        message = f"does not answer at {probe.client_url}: {describe_error(probe.error)}"
        hint = (
            "etcd may have started without a quorum, in which case it does not serve clients."
            f" Save the data from the member's disk instead: {RESCUE.format(name=name)}"
        )
        raise ImagegenError(message, where=name, hint=hint)
    if state.is_foreign(probe):
        raise ImagegenError(
            f"belongs to cluster {format_id(probe.cluster_id)}, not {format_id(record.cluster_id)}",
            where=probe.client_url,
            hint=f"To save that data anyway: {RESCUE.format(name=name)}",
        )
    return state, probe.status.member_id


def save_snapshot(
    spec: Spec,
    pki: Path,
    file: Path,
    *,
    name: str | None = None,
    who: CallerFactory = create_caller,
    say: Callable[[str], object] = do_nothing,
) -> SavedSnapshot:
    """Save the cluster's data to ``file``, which appears only once the snapshot is complete.

    :func:`choose_source` chooses the member. ``who`` creates the connection to it. If etcd's
    authentication is enabled, this needs a user with the root role. ``say`` receives the progress
    of a long transfer.
    """
    with save_proof_on_answer(Store(pki, spec.cluster), who) as recording:
        source = choose_source(spec, pki, name=name, who=recording)
    caller = who(pki / spec.cluster)
    snapshot = download_snapshot(caller, source.url, file, size=source.status.db_size, say=say)
    return SavedSnapshot(snapshot=snapshot, source=source)


def download_snapshot(
    caller: Caller, url: str, file: Path, *, size: int, say: Callable[[str], object]
) -> Snapshot:
    """Save the data of the etcd at a URL, whichever cluster it is in. ``size`` is an estimate."""
    with caller.connect(url) as etcd:
        pieces = report_pieces(etcd.stream_snapshot(), say, caller.clock.now, size)
        return write_snapshot(pieces, file, source=url)
