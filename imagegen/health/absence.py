"""Decide whether the cluster commits writes without one member, and which member leads meanwhile.

Raft commits a write if the leader and the voters that it reaches are a majority. So only the
leader's links count. A link works and a member is steady, unless there is evidence against it.
"""

from collections.abc import Collection, Iterator
from dataclasses import replace

from imagegen.base.problems import Problem
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.health.cluster_state import ClusterState, is_running, may_be_copied
from imagegen.health.faults import Link, list_unlinked

QUORUM_AT_RISK = "quorum-at-risk"
_FIX_FAULT = "Fix that first: `imagegen status SPEC --ssh` has advice"


@frozen
class Absence:
    """Whether a member may pause, or be removed."""

    #: The member that should lead before that. It is the present leader if nothing has to change.
    leader: int
    #: Why the member has to stay; empty if it may be away.
    problems: tuple[Problem, ...] = ()


def judge_absence(state: ClusterState, member_id: int, *, is_removal: bool = False) -> Absence:
    """Tell whether the other voters commit writes without a member, and which one should lead.

    Refuse only if the absence does harm. It does none if the member does not take part now, or if
    no write commits anyway. A cluster of one or two members cannot pause one without an outage.
    """
    faults, voters = state.faults, {voter.member_id for voter in state.voters}
    if member_id not in voters:
        return Absence(leader=state.leader)
    others = voters - {member_id}
    running = {voter.member_id for voter in state.voters if is_running(state, voter)}
    if is_removal:  # it cannot be undone, so count only the members that have served a read
        present, needed = others & state.serving, len(others) // 2 + 1
    else:
        present, needed = others & (running | list_cut_from_leader(state)), state.quorum_size
    # If this member crashes too, its restart may be the repair, so other crashes do not count.
    steady = present if member_id in faults.crashes else present - faults.crashes.keys()
    leader = _choose_leader(state, member_id, steady, is_removal=is_removal)

    may_do_harm = member_id in running and len(others) >= needed and _commits_now(state, running)
    if len(present) < needed and (may_do_harm or is_removal):
        problem = _explain_too_few(state, member_id, present, needed, is_removal=is_removal)
        return Absence(leader=leader, problems=(problem,))
    if may_do_harm and not (faults.are_accepted or _can_commit(steady, faults.links, needed)):
        return Absence(leader=state.leader, problems=(_explain_faults(state, member_id, present),))
    return Absence(leader=leader)


def find_lasting_obstacles(state: ClusterState) -> Iterator[Problem]:
    """Yield why not all members can pause in turn. That may end crashes, but no other fault."""
    faults = state.faults
    if faults.links or faults.stalled:
        without_crashes = replace(state, faults=replace(faults, crashes={}))
        for voter in state.voters:
            yield from judge_absence(without_crashes, voter.member_id).problems


def list_cut_from_leader(state: ClusterState) -> set[int]:
    """Return the voters that lack only their link to the leader. A handover brings them back."""
    faults = state.faults
    answering = {voter.member_id for voter in state.voters} & state.statuses.keys()
    idle = answering - state.serving - faults.stalled
    return {other for other in idle if list_unlinked(faults.links, other) == {state.leader}}


def find_id(state: ClusterState, name: str) -> int:
    """Return the ID of the listed member with this name; 0 if there is none."""
    return next((member.member_id for member in state.members if member.name == name), 0)


def _commits_now(state: ClusterState, running: set[int]) -> bool:
    """Tell whether writes commit. Small ones pass a narrow link, until a large one blocks it."""
    faults = state.faults
    blocked = faults.links if faults.are_writes_stuck else faults.lost_links
    return _can_commit(running, blocked, state.quorum_size)


def _can_commit(members: set[int], failing: frozenset[Link], needed: int) -> bool:
    """Tell whether one of these members reaches enough of them, itself included."""
    return any(len(members - list_unlinked(failing, leader)) >= needed for leader in members)


def _choose_leader(
    state: ClusterState, member_id: int, steady: set[int], *, is_removal: bool
) -> int:
    """Prefer good data, then good links, then the present leader, then the longest log."""
    faults, remaining = state.faults, state.without_member(member_id)
    if state.leader not in state.urls.keys() & {member_id, *state.serving}:
        return state.leader  # this machine cannot ask it for a handover
    if faults.are_writes_stuck:
        return state.leader  # a handover needs a member that has the leader's whole log
    if is_removal and member_id not in state.serving | {state.leader}:
        return state.leader  # a handover could fail, and block the replacement of a lost member

    def rank(other: int) -> tuple[int, ...]:
        unlinked = list_unlinked(faults.links, other)
        if is_removal:
            unlinked.discard(member_id)
        return (
            other == state.leader or may_be_copied(remaining, other),
            len(steady - unlinked) if other in steady else 0,
            -len(unlinked),  # a paused member has to reach the leader when it returns
            other == state.leader,
            state.statuses[other].raft_index,
        )

    return max(sorted(remaining.serving), key=rank, default=state.leader)


def _explain_faults(state: ClusterState, member_id: int, present: set[int]) -> Problem:
    name = state.get_name(member_id)
    return Problem(
        where=name,
        what=f"without {name}, writes would stop: {'; '.join(_describe_faults(state, present))}",
        hint=f"{_FIX_FAULT}. To accept the outage, set IMAGEGEN_FORCE=1",
        kind=QUORUM_AT_RISK,
    )


def _describe_faults(state: ClusterState, members: Collection[int]) -> Iterator[str]:
    """Yield the faults of these members, and of the links among them."""
    faults, name = state.faults, state.get_name
    for source, target in sorted(faults.links):
        is_repeated = name(source) > name(target) and (target, source) in faults.links
        if is_repeated or source not in members or target not in members:
            continue
        if (source, target) in faults.narrow_links:
            yield f"{name(source)} loses large packets to {name(target)}"
        else:
            yield f"{name(source)} cannot reach {name(target)}"
    for member_id in sorted(members):
        if member_id in faults.crashes:
            crashes = f"{faults.crashes[member_id]} times, which counts for ten minutes"
            yield f"etcd on {name(member_id)} has crashed {crashes}"
        if member_id in faults.stalled:
            yield f"the disk of {name(member_id)} has stalled"


def _explain_too_few(
    state: ClusterState, member_id: int, present: set[int], needed: int, *, is_removal: bool
) -> Problem:
    name = state.get_name(member_id)
    if state.voter_count == 1:
        hint = "Add another member first. Removing this one would destroy the cluster's data"
        return Problem(where=name, what="is the only voting member", hint=hint)
    down = [voter for voter in state.voters if voter.member_id not in (member_id, *present)]
    reasons = [f"{state.get_name(voter.member_id)}: {state.explain_down(voter)}" for voter in down]
    voters, hint = state.voter_count, "Start the other members first"
    if causes := list(_describe_faults(state, {voter.member_id for voter in state.voters})):
        hint = _FIX_FAULT
    if is_removal:
        voters, hint = voters - 1, f"Removing this member would lose quorum permanently. {hint}"
    return Problem(
        where=name,
        what=f"without {name}, a quorum would need {needed} of {format_count(voters, 'member')},"
        f" but only {len(present)} would be running. Down: {'; '.join(reasons + causes)}",
        hint=hint,
        kind=QUORUM_AT_RISK,
    )
