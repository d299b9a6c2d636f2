"""Tell a member's script whether the member may be away. Only the script knows if etcd restarts."""

from collections.abc import Iterable

from imagegen.health.absence import find_id, judge_absence, list_cut_from_leader
from imagegen.health.cluster_state import ClusterState
from imagegen.health.faults import list_unlinked


def choose_order(state: ClusterState, names: Iterable[str]) -> list[str]:
    """Return the members that may be away first, because a restart may repair them."""
    order = state.put_leader_last(names)
    if state.faults.affect_members:
        order.sort(key=lambda name: bool(judge_absence(state, find_id(state, name)).problems))
    return order


def compose_absence_variables(state: ClusterState, name: str, *, may_hand_over: bool) -> list[str]:
    """Return the variables for a member's script: see :mod:`imagegen.on_member.scripts.away`.

    Later members do not matter: they may need no restart, and this one may repair their link.
    Without a fault, the script's own questions to the other members are enough.
    """
    faults, member_id = state.faults, find_id(state, name)
    if not faults.affect_members:
        return []
    absence = judge_absence(state, member_id)
    for problem in absence.problems:
        return [f"IMAGEGEN_OBSTACLE={problem.what}"]
    variables = []
    # The member has to reach the leader when it returns, so the script still tests that link.
    excused = (list_unlinked(faults.links, member_id) & state.serving) - {absence.leader}
    if may_hand_over and absence.leader != state.leader:
        variables.append("IMAGEGEN_HANDOVER=1")
        excused |= list_cut_from_leader(state)
    return [*variables, f"IMAGEGEN_EXCUSED={' '.join(map(state.get_name, excused))}"]
