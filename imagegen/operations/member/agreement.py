"""Read the state of a running cluster once its members agree on it."""

from dataclasses import replace
from functools import partial

from imagegen.base.problems import ImagegenError, raise_errors
from imagegen.client.client import Caller
from imagegen.client.errors import Cause, DeniedError, UnreachableError, get_cause
from imagegen.etcd.destructive_advice import suggest_move
from imagegen.health.cluster_state import ClusterState
from imagegen.health.fault_check import look_before_absence
from imagegen.health.old_store import (
    find_abandoned_cluster,
    find_members_with_replaced_cas,
    find_unknown_cluster,
)
from imagegen.health.probe import probe_members
from imagegen.health.survivor_advice import explain_survivors
from imagegen.session.expected import ExpectedCluster

#: Seconds to wait until the members agree.
AGREEMENT_TIMEOUT = 10.0


def wait_for_agreement(
    expected: ExpectedCluster, caller: Caller, joining: str = ""
) -> ClusterState:
    """Wait until the members that have a quorum agree on the member list, and return their state.

    After a leader is lost, the others need some seconds to elect another, and do not all notice
    at the same time. A lagging member of etcd 3.4 answers with outdated data.

    Do not wait for a quorum that lacks only the new member with the peer URL ``joining``.
    """
    record, cluster = expected.record, expected.cluster
    is_known = any(member.name in record.current_members for member in cluster.members)
    if not (is_known or expected.adopted):
        raise ImagegenError(
            "none of the members in the spec is in the store's member list",
            where=cluster.name,
            hint="Change the names in the spec back to those in the store:"
            f" {', '.join(record.current_members)}. imagegen identifies members by name",
            kind="members-differ",
        )
    probe = partial(
        probe_members, expected, who=lambda _: caller, names=tuple(record.current_members)
    )
    state, clock = ClusterState(cluster_id=record.cluster_id, probes=probe()), caller.clock
    # The time limit starts after the first probe: an unreachable machine alone can take longer.
    deadline = clock.now() + AGREEMENT_TIMEOUT
    while True:
        if (voter := state.awaited_voter) and joining in voter.peer_urls:
            return state
        if not _may_improve(state) or clock.now() >= deadline:
            break
        clock.sleep(0.5)
        state = replace(state, probes=probe())
    if not state.is_settled:
        raise_errors(find_unknown_cluster(expected, state))
        raise_errors(find_abandoned_cluster(expected, state.probes))
        raise_errors(find_members_with_replaced_cas(expected, state.probes))
        raise _explain_unsettled(state, expected)
    return state


def examine_cluster(expected: ExpectedCluster, caller: Caller) -> ClusterState:
    """Like :func:`wait_for_agreement`, with the evidence for a member's absence."""
    return look_before_absence(partial(wait_for_agreement, expected, caller), expected, caller)


def _may_improve(state: ClusterState) -> bool:
    """Return whether probing again may give a better result."""
    # These errors may disappear without intervention, for example after an election.
    causes = (Cause.UNREACHABLE, Cause.CLOSED, Cause.SILENT, Cause.DISCONNECTED)
    return (state.may_be_transient or not state.is_settled) and any(
        probe.status or (isinstance(probe.error, UnreachableError) and probe.error.cause in causes)
        for probe in state.probes
    )


def _explain_unsettled(cluster_state: ClusterState, expected: ExpectedCluster) -> ImagegenError:
    cluster = expected.cluster.name
    for probe in cluster_state.probes:
        if isinstance(probe.error, DeniedError):
            return probe.error
    if cluster_state.serving:
        return ImagegenError(
            "the members do not agree on the member list",
            where=cluster,
            hint="Run this command again. If the problem remains, run `imagegen status SPEC` for "
            "advice",
        )
    quorum = cluster_state.facts.quorum
    hint = "This command needs a quorum. Run `imagegen status SPEC` for advice"
    if len(expected.moved_names) > 1:
        hint = suggest_move(expected.moved_names, expected.record.current_members)
    elif cluster_state.newest_member or any(
        get_cause(p.error) is Cause.SILENT for p in cluster_state.probes
    ):
        hint = (
            "Start the members that are down: they will rejoin with their existing data. If their"
            f" disks are lost, {explain_survivors(cluster_state)}"
        )
    state = "has no quorum" if quorum.is_bad else "cannot confirm a quorum"
    return ImagegenError(f"{state}: {quorum.why}", where=cluster, hint=hint, kind="quorum-unknown")
