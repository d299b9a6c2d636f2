"""Decide whether a new member may copy the leader's data.

A copy of wrong data would give that data another vote, and could make it the majority's.
"""

from __future__ import annotations

from imagegen.live.cluster_state import ClusterState


def list_contradicting(view: ClusterState, member_id: int) -> set[int]:
    """Return the serving members whose data certainly differs from that of this member."""
    return {other for other in view.serving if view.data.have_same_data(member_id, other) is False}


def may_be_copied(view: ClusterState, member_id: int) -> bool:
    """Tell whether no member contradicts this one, or a majority of the voters does not."""
    contradicting = list_contradicting(view, member_id)
    return not contradicting or len(view.serving - contradicting) >= view.quorum_size


def choose_next_leader(view: ClusterState, removed_id: int) -> int:
    """Return the leader after the removal of a member, which may have to hand over first."""
    remaining = view.without_member(removed_id)
    if view.leader != removed_id or not remaining.serving:
        return view.leader

    def rank(member_id: int) -> tuple[bool, int]:
        return may_be_copied(remaining, member_id), view.statuses[member_id].raft_index

    return max(remaining.serving, key=rank)


def explain_doubtful_leader(view: ClusterState, removed_id: int = 0) -> str:
    """Return why a member must not join, optionally in place of another; else an empty text."""
    remaining, leaders = view.without_member(removed_id), [choose_next_leader(view, removed_id)]
    if view.leader == removed_id and removed_id not in view.urls:
        leaders = sorted(remaining.serving)  # without a handover, any of them may be elected
    for leader in leaders:
        if not may_be_copied(remaining, leader):
            names = sorted(map(view.get_name, list_contradicting(remaining, leader)))
            return (
                f"a new member would copy the data of {view.get_name(leader)}, which differs from"
                f" the data of {', '.join(names)} and does not have a majority"
            )
    return ""
