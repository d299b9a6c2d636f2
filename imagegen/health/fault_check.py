"""Collect the evidence of faults, for `imagegen status` and before a member pauses or leaves."""

from collections.abc import Callable
from dataclasses import replace

from imagegen.client.client import Caller
from imagegen.health.cluster_state import ClusterState
from imagegen.health.commit_check import are_writes_stuck
from imagegen.health.link_check import find_failing_links
from imagegen.health.peer_check import run_peer_tests
from imagegen.health.probe import LOOK_AGAIN
from imagegen.session.expected import ExpectedCluster


def check_faults(state: ClusterState, expected: ExpectedCluster, caller: Caller) -> ClusterState:
    """Return the state with its faults. This writes nothing to etcd."""
    faults = run_peer_tests(state, caller)
    failing = faults.links | set(state.broken_links)
    failing |= find_failing_links(state, expected, caller, skipped=failing)
    faults = replace(
        faults,
        lost_links=failing - faults.narrow_links,
        are_writes_stuck=are_writes_stuck(state, expected, caller),
        are_accepted=caller.accepts_outage,
    )
    return replace(state, failing_links=failing, faults=faults)


def look_before_absence(
    look: Callable[[], ClusterState], expected: ExpectedCluster, caller: Caller
) -> ClusterState:
    """Return the state with its faults. Look twice if a member may just have returned."""
    state = look()
    if state.broken_links or state.may_be_transient:
        caller.clock.sleep(LOOK_AGAIN)
        state = look()
    return check_faults(state, expected, caller)
