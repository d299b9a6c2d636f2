"""Find out, without a write, whether the leader has log entries that it cannot commit.

Reads do not show that: they need only heartbeats, which also pass a link that loses large packets.
"""

from imagegen.base.problems import ImagegenError
from imagegen.client.client import Caller
from imagegen.health.cluster_state import ClusterState
from imagegen.health.probe import get_election_timeout, get_http_url
from imagegen.session.expected import ExpectedCluster

#: Seconds between two questions.
PAUSE = 0.25


def compute_write_timeout(expected: ExpectedCluster) -> float:
    """Return the seconds for which etcd lets a write wait (ReqTimeout in its configuration)."""
    return 5 + 2 * get_election_timeout(expected)


def are_writes_stuck(state: ClusterState, expected: ExpectedCluster, caller: Caller) -> bool:
    """Tell whether an entry waits, and none commits before a write would time out."""
    leader = next((probe for probe in state.own_probes if probe.member_id == state.leader), None)
    if leader is None or not state.serving or not (url := get_http_url(expected, leader)):
        return False
    if (first := _fetch_backlog(caller, url)) is None:
        return False
    deadline = caller.clock.now() + compute_write_timeout(expected)
    while caller.clock.now() < deadline:
        caller.clock.sleep(PAUSE)
        if _fetch_backlog(caller, url) != first:
            return False
    return True


def _fetch_backlog(caller: Caller, url: str) -> int | None:
    """Return the commit index if later entries wait on this leader; else, or if unknown, None."""
    try:
        raft = caller.fetch(url, "/debug/vars").parsed_json["raft.status"]
        last = max(member["match"] for member in raft["progress"].values())
        return int(raft["commit"]) if last > raft["commit"] else None
    except ImagegenError, AttributeError, KeyError, TypeError, ValueError:
        return None
