"""Reclaim space in the members' databases: compact, defragment, and disarm the alarm NOSPACE."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, Problem, raise_errors
from imagegen.day2.member.agreement import wait_for_agreement
from imagegen.day2.member.executor import MembershipExecutor
from imagegen.live.client import Caller, CallerFactory, create_caller
from imagegen.live.cluster_state import ClusterState
from imagegen.live.errors import RefusedError
from imagegen.live.expected import ExpectedCluster
from imagegen.live.findings.performance import format_size
from imagegen.specification.model import Spec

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
    expected = ExpectedCluster.load(spec, pki)
    executor = MembershipExecutor(expected.store_path, who, say)
    read_state = partial(wait_for_agreement, expected, executor.caller)
    patient = replace(executor.caller, timeout=WORK_TIMEOUT)
    view = read_state()
    _check_ready(view, spec.cluster)
    _compact(view, patient, view.lowest_counters["revision"] - keep, say)
    for member_id in sorted(view.serving, key=lambda n: (n == view.leader, view.get_name(n))):
        executor.relieve_leader(view, member_id)
        _defragment(view, patient, member_id, say)
        view = read_state()
        _check_ready(view, spec.cluster)
    _disarm(view, executor.caller, say)
    _check_sizes(view)


def _check_ready(view: ClusterState, cluster: str) -> None:
    """Check that a paused member does not block writes, and that the members' data is the same."""
    alarms = {alarm for raised in view.alarms.values() for alarm in raised}
    hint = "Run `imagegen status SPEC` and follow its advice, then run this command again"
    if "CORRUPT" in alarms or view.data.is_different:
        raise ImagegenError(
            "the data may be inconsistent between members", where=cluster, hint=hint
        )
    if "NOSPACE" not in alarms:  # otherwise the cluster already rejects all writes
        raise_errors(
            Problem(where=member.name, what=f"is down: {view.explain_down(member)}", hint=hint)
            for member in view.voters
            if member.member_id not in view.serving
        )


def _compact(
    view: ClusterState, caller: Caller, revision: int, say: Callable[[str], object]
) -> None:
    if revision < 1:
        return
    try:
        with caller.connect(view.choose_member_url()) as etcd:
            etcd.compact(revision)
    except RefusedError as error:
        if "has been compacted" not in error.message:
            raise
    say(f"compacted the history before revision {revision}")


def _defragment(
    view: ClusterState, caller: Caller, member_id: int, say: Callable[[str], object]
) -> None:
    """Defragment a member's database once it has stopped shrinking.

    etcd confirms a compaction only for the member that was asked. The others may need longer.
    """
    name = view.get_name(member_id)
    with caller.connect(view.urls[member_id]) as etcd:
        before = etcd.fetch_status()
        while True:
            caller.clock.sleep(COMPACTION_PAUSE)
            previous, before = before, etcd.fetch_status()
            if before.db_size_in_use >= previous.db_size_in_use:
                break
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
        f"its disk is full: defragmentation needs {format_size(size)} for a temporary copy of the"
        " database",
        where=name,
        hint="etcd may crash after this error, so restart it on this member. Make sure every"
        " member has the required free space, then run this command again",
    )


def _disarm(view: ClusterState, caller: Caller, say: Callable[[str], object]) -> None:
    for member_id, alarms in view.alarms.items():
        if "NOSPACE" in alarms:
            with caller.connect(view.choose_member_url()) as etcd:
                etcd.disarm_nospace(member_id)
            say(f"{view.get_name(member_id)}: disarmed the NOSPACE alarm")


def _check_sizes(view: ClusterState) -> None:
    raise_errors(
        Problem(
            where=probe.name,
            what=f"its database is still {format_size(probe.status.db_size)}, so the next write "
            f"will exceed the quota of {format_size(probe.metrics.quota)}",
            hint="Delete unneeded keys from etcd, then run this command again. Or stop the"
            " clients, raise etcd.quota in the spec, and run `imagegen apply SPEC`",
        )
        for probe in view.own_probes
        if probe.status and 0 < probe.metrics.quota <= probe.status.db_size
    )
