"""Reclaim space in the members' databases: compact, defragment, and disarm the alarm NOSPACE."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, Problem, raise_errors
from imagegen.client.client import Caller, CallerFactory, create_caller
from imagegen.client.errors import RefusedError
from imagegen.health.absence import find_lasting_obstacles, list_cut_from_leader
from imagegen.health.cluster_state import ClusterState
from imagegen.health.findings.performance import format_size, has_lower_quota
from imagegen.operations.member.agreement import examine_cluster
from imagegen.rollout.executor import MembershipExecutor
from imagegen.rollout.runner import Rollout
from imagegen.session.expected import ExpectedCluster
from imagegen.session.session import Session
from imagegen.specification.model import Spec
from imagegen.store.runs import Task

#: Seconds for a member to compact or to defragment a large database on a slow disk.
WORK_TIMEOUT = 900.0
#: Seconds between two measurements of a database during its compaction.
COMPACTION_PAUSE = 1.0


def reclaim_space(
    spec: Spec,
    pki: Path,
    *,
    keep: int = 0,
    who: CallerFactory = create_caller,
    say: Callable[[str], object] = do_nothing,
) -> None:
    """Delete all but the last ``keep`` old revisions, and shrink the members' databases.

    A member does not answer while it defragments. So this takes one member at a time, and never
    the leader. ``say`` receives a line for each step. After an error, call it again.
    """
    reclamation = _Reclamation(Session.from_spec(spec, pki).expected, who, say)
    reclamation.compact(keep)
    for name in reclamation.list_members():
        reclamation.defragment(name)
    reclamation.finish()


def reclaim_over_ssh(rollout: Rollout, *, keep: int, say: Callable[[str], object]) -> None:
    """Like :func:`reclaim_space`, but lock the members, and record the run.

    So no other run restarts a member while one is paused.
    """
    reclamation = _Reclamation(rollout.expected, rollout.who, say)
    built = {member.name for member in rollout.expected.cluster.members}
    names = reclamation.list_members()
    task = Task(command="reclaim", arguments=("--keep-revisions", str(keep)) if keep else ())
    own_names = [name for name in names if name in built]
    rollout.deliver(
        task, own_names, reclamation.defragment, commit=partial(reclamation.compact, keep)
    )
    for name in (name for name in names if name not in built):  # adopted members have no lock
        reclamation.defragment(name)
    reclamation.finish()


class _Reclamation:
    """The steps for one cluster. Its state is read and checked first, and after each member."""

    def __init__(
        self, expected: ExpectedCluster, who: CallerFactory, say: Callable[[str], object]
    ) -> None:
        self._expected, self._say = expected, say
        self._executor = MembershipExecutor(expected.store_path, who, say)
        self._patient = replace(self._executor.caller, timeout=WORK_TIMEOUT)
        self._state = self._read_state()
        #: The URL of the member that has confirmed the compaction.
        self._compacted = ""

    def _read_state(self) -> ClusterState:
        state = examine_cluster(self._expected, self._executor.caller)
        _check_ready(state, self._expected.cluster.name)
        return state

    def list_members(self) -> list[str]:
        """Return the members that serve, the leader last."""
        return self._state.put_leader_last(
            sorted(map(self._state.get_name, _list_ready(self._state)))
        )

    def compact(self, keep: int) -> None:
        """Delete all but this many old revisions."""
        revision = self._state.lowest_counters["revision"] - keep
        self._compacted = _compact(self._state, self._patient, revision, self._say)

    def defragment(self, name: str) -> bool:
        """Shrink a member's database, unless it has stopped serving. Return True."""
        state = self._state
        for member_id in (
            number for number in _list_ready(state) if state.get_name(number) == name
        ):
            self._executor.relieve_leader(state, member_id)
            if state.urls[member_id] != self._compacted:
                _wait_for_compaction(self._patient, state.urls[member_id])
            _defragment(state, self._patient, member_id, self._say)
            self._state = self._read_state()
        return True

    def finish(self) -> None:
        """Disarm the alarm, and check that it will not return at once."""
        _disarm(self._state, self._executor.caller, self._say)
        raise_errors(_check_sizes(self._state, self._expected))


def _list_ready(state: ClusterState) -> frozenset[int]:
    """Return the members that serve, or will do so after a handover."""
    return state.serving | list_cut_from_leader(state)


def _check_ready(state: ClusterState, cluster: str) -> None:
    """Check that a paused member does not block writes, and that the members' data is the same."""
    alarms = {alarm for raised in state.alarms.values() for alarm in raised}
    hint = "Run `imagegen status SPEC` and follow its advice, then run this command again"
    if "CORRUPT" in alarms or state.data.is_different:
        raise ImagegenError(
            "the data may be inconsistent between members", where=cluster, hint=hint
        )
    if "NOSPACE" not in alarms:  # otherwise the cluster already rejects all writes
        raise_errors(find_lasting_obstacles(state))
        raise_errors(
            Problem(where=member.name, what=f"is down: {state.explain_down(member)}", hint=hint)
            for member in state.voters
            if member.member_id not in _list_ready(state)
        )


def _compact(
    state: ClusterState, caller: Caller, revision: int, say: Callable[[str], object]
) -> str:
    """Compact the history, and return the URL of the member that has finished, if one has."""
    if revision < 1:
        return ""
    url = state.choose_member_url()
    try:
        with caller.connect(url) as etcd:
            etcd.compact(revision)
    except RefusedError as error:
        if error.is_temporary:
            raise _explain_uncommitted(error, url) from None
        if "has been compacted" not in error.message:
            raise
        url = ""
    say(f"compacted the history before revision {revision}")
    return url


def _explain_uncommitted(error: RefusedError, url: str) -> ImagegenError:
    return ImagegenError(
        f"the cluster did not commit the compaction in time: {error.message}",
        where=url,
        hint="Other writes may fail too. `imagegen status SPEC --ssh` tests the links, the MTU and"
        " the disks. Fix what it reports, then run this command again",
        kind="writes-stuck",
    )


def _wait_for_compaction(caller: Caller, url: str) -> None:
    """Wait until a member's database has stopped shrinking."""
    with caller.connect(url) as etcd:
        size = etcd.fetch_status().db_size_in_use
        while True:
            caller.clock.sleep(COMPACTION_PAUSE)
            previous, size = size, etcd.fetch_status().db_size_in_use
            if size >= previous:
                return


def _defragment(
    state: ClusterState, caller: Caller, member_id: int, say: Callable[[str], object]
) -> None:
    name = state.get_name(member_id)
    with caller.connect(state.urls[member_id]) as etcd:
        before = etcd.fetch_status()
        try:
            etcd.defragment()
        except RefusedError as error:
            if "no space left" not in error.message:
                raise
            raise _explain_full_disk(name, before.db_size_in_use) from None
        after = etcd.fetch_status()
    say(f"{name}: defragmented from {format_size(before.db_size)} to {format_size(after.db_size)}")


def _explain_full_disk(name: str, size: int) -> ImagegenError:
    """Return the error after which some releases of etcd panic (etcd-io/etcd#18810)."""
    return ImagegenError(
        f"its disk is full, or has no free inodes: defragmentation needs {format_size(size)} for a"
        " temporary copy of the database",
        where=name,
        hint="Free space on the members that `imagegen status SPEC --ssh` reports. etcd may crash"
        " after this error, so then restart it on this member, and run this command again",
    )


def _disarm(state: ClusterState, caller: Caller, say: Callable[[str], object]) -> None:
    for member_id, alarms in state.alarms.items():
        if "NOSPACE" in alarms:
            with caller.connect(state.choose_member_url()) as etcd:
                etcd.disarm_nospace(member_id)
            say(f"{state.get_name(member_id)}: disarmed the NOSPACE alarm")


def _check_sizes(state: ClusterState, expected: ExpectedCluster) -> Iterator[Problem]:
    for probe in state.own_probes:
        if not (probe.status and 0 < probe.metrics.quota <= probe.status.db_size):
            continue
        message = (
            f"its database is still {format_size(probe.status.db_size)}, so the next write will"
            f" exceed the quota of {format_size(probe.metrics.quota)}"
        )
        hint = (
            "Delete unneeded keys from etcd, then run this command again. Or stop the clients,"
            " raise etcd.quota in the spec, and run `imagegen apply SPEC`"
        )
        if has_lower_quota(expected, probe):
            message += ", which is lower than the spec's"
            hint = (
                "Stop the clients, and give this member the spec's quota with `imagegen apply SPEC"
                " --ssh`, or with its script. Then run this command again"
            )
        yield Problem(where=probe.name, what=message, hint=hint)
