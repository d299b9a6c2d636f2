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


def check_faults(view: ClusterState, expected: ExpectedCluster, caller: Caller) -> ClusterState:
    """Return the state with its faults. This writes nothing to etcd."""
    faults = run_peer_tests(view, caller)
    failing = faults.links | set(view.broken_links)
    failing |= find_failing_links(view, expected, caller, skipped=failing)
    faults = replace(
        faults,
        lost_links=failing - faults.narrow_links,
        are_writes_stuck=are_writes_stuck(view, expected, caller),
        are_accepted=caller.accepts_outage,
    )
    return replace(view, failing_links=failing, faults=faults)


def look_before_absence(
    look: Callable[[], ClusterState], expected: ExpectedCluster, caller: Caller
) -> ClusterState:
    """Return the state with its faults. Look twice if a member may just have returned."""
    view = look()
    if view.broken_links or view.may_be_transient:
        caller.clock.sleep(LOOK_AGAIN)
        view = look()
    return check_faults(view, expected, caller)
