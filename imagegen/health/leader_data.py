"""Decide whether a new member may copy the leader's data.

A copy of wrong data would give that data another vote, and could make it the majority's.
"""

from imagegen.health.absence import judge_absence
from imagegen.health.cluster_state import ClusterState, list_contradicting, may_be_copied


def explain_doubtful_leader(state: ClusterState, removed_id: int = 0) -> str:
    """Return why a member must not join, optionally in place of another; else an empty text."""
    remaining = state.without_member(removed_id)
    leaders = [judge_absence(state, removed_id, is_removal=True).leader]
    if leaders == [removed_id]:
        leaders = sorted(remaining.serving)  # without a handover, any of them may be elected
    for leader in leaders:
        if not may_be_copied(remaining, leader):
            names = sorted(map(state.get_name, list_contradicting(remaining, leader)))
            return (
                f"a new member would copy the data of {state.get_name(leader)}, which differs from"
                f" the data of {', '.join(names)} and does not have a majority"
            )
    return ""
