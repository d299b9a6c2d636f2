"""Plan the steps that change the members of a running cluster, one member at a time.

The order follows etcd's documentation (etcd.io, runtime-configuration and FAQ). A lost member
is removed first, because it counts towards the quorum while it is listed. The new member joins as a
learner, which cannot vote, and is promoted once it has caught up. The steps follow from the
cluster's own member list, so an interrupted change continues where it stopped.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field, replace
from enum import StrEnum

from imagegen.base.problems import ImagegenError, Problem, raise_errors
from imagegen.base.values import frozen
from imagegen.client.messages import ListedMember
from imagegen.cluster.cluster import Cluster
from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice, suggest_move
from imagegen.etcd.ids import format_id
from imagegen.health.absence import judge_absence
from imagegen.health.cluster_state import ClusterState, is_running
from imagegen.health.findings.membership import format_joining_command
from imagegen.operations.member import safety
from imagegen.store.record import ClusterRecord


class StepKind(StrEnum):
    """The kinds of steps in a membership change."""

    MOVE_LEADER = "move-leader"
    REMOVE = "remove"
    ADD = "add"
    #: Record a member that the cluster already lists, because an earlier run was interrupted or
    #: the store is out of date.
    RECORD = "adopt"
    WAIT = "wait"
    PROMOTE = "promote"


@frozen
class MembershipStep:
    """One step, the ID of its member (0 until etcd has assigned an ID), and the reason."""

    act: StepKind
    member_id: int = 0
    why: str = ""


@frozen
class PlannedMember:
    """The member that a plan changes, with its values from the spec and from the record."""

    name: str
    peer_url: str
    known_id: int | None
    #: Whether the record says how the member joined the running cluster.
    joined: bool
    #: The recorded IDs of all members.
    recorded_ids: frozenset[int] = frozenset()
    #: The names of the spec's members by peer URL.
    names: Mapping[str, str] = field(default_factory=dict)
    #: The name of the member with ``known_id`` if it is adopted; its successor may have another.
    adopted_name: str = ""
    #: The command with which each member of the spec joins, by peer URL.
    commands: Mapping[str, str] = field(default_factory=dict)

    @property
    def is_adopted(self) -> bool:
        """Tell whether the change takes away a member whose machine imagegen has not built."""
        return bool(self.adopted_name)

    def is_recorded(self, listed: ListedMember) -> bool:
        """Return whether the record says how the listed member joined the cluster."""
        return self.joined and listed.member_id == self.known_id

    def matches(self, listed: ListedMember) -> bool:
        """Return whether an entry of the cluster's member list is this member.

        A member that has never started has no name, so it is identified by its peer URL. An entry
        with another name is a different member, even with the same peer URL.
        """
        if listed.member_id == self.known_id:
            return True
        return listed.name == self.name if listed.name else self.peer_url in listed.peer_urls


@frozen
class MembershipPlan:
    """The remaining steps for one member, based on the state of the cluster."""

    subject: PlannedMember
    state: ClusterState
    steps: tuple[MembershipStep, ...]
    #: What could not be checked.
    notes: tuple[Problem, ...] = ()

    @property
    def warnings(self) -> tuple[Problem, ...]:
        """Return how to save the data of removed members, if the others may lack some of it."""
        removed_ids = {step.member_id for step in self.steps if step.act is StepKind.REMOVE}
        removed = [member for member in self.state.members if member.member_id in removed_ids]
        return tuple(
            safety.find_unique_data(self.state, removed, is_adopted=self.subject.is_adopted)
        )


def find_joining_member(
    name: str, cluster: Cluster, record: ClusterRecord, *, is_new: bool
) -> PlannedMember:
    """Return the member to add or replace, with the peer URL from the spec."""
    if subject := _find_successor(name, cluster, record, is_new=is_new):
        return subject
    if all(member.name != name for member in cluster.members):
        name = record.find_successor(name) or name  # the second run of a replacement
    recorded = record.current_members.get(name)
    urls = {member.name: member.peer_url for member in cluster.members}
    if name not in urls:
        hint = f"Specify one of: {', '.join(member.name for member in cluster.specified_members)}"
        raise ImagegenError("is not in the spec", where=name, hint=hint)
    if not is_new and not recorded:
        raise ImagegenError(
            "is not in the store's member list",
            where=name,
            hint=f"To add it: imagegen member add SPEC {name}. To replace a member, specify one"
            f" of: {', '.join(record.current_members)}",
        )
    members = record.current_members
    moved = [m.name for m in members.values() if urls.get(m.name, m.peer_url) != m.peer_url]
    if len(moved) > 1:
        message, hint = "have new addresses in the spec", suggest_move(moved, members)
        raise ImagegenError(message, where=", ".join(moved), hint=hint)
    if is_new and recorded and (name in moved or name not in record.joined_members):
        nothing = "There is nothing to add. To check the member: imagegen status SPEC"
        raise ImagegenError(
            f"is already in the store's member list, at {recorded.peer_url}",
            where=name,
            hint=suggest_move(moved, members) if name in moved else nothing,
            kind="already-a-member",
        )
    return _make_planned_member(name, urls[name], cluster, record)


def _find_successor(
    name: str, cluster: Cluster, record: ClusterRecord, *, is_new: bool
) -> PlannedMember | None:
    """Return the member that replaces an adopted member, by the name of either; else None."""
    member = next((member for member in cluster.specified_members if member.name == name), None)
    old = cluster.find_predecessor(member) if member else cluster.identity.adopted.get(name)
    if old is None:
        return None
    member = member or cluster.find_successor(old)
    if member is None:
        raise ImagegenError(
            "is an old member of the adopted cluster, but no member in the spec has its name or"
            " address",
            where=name,
            hint=f"To replace it at the same address, add a member at {old.peer_url} to the spec. "
            "To use a different address, see `imagegen docs adopt`",
        )
    if is_new:
        words = {"name": member.name, "id": format_id(old.member_id)}
        raise ImagegenError(
            f"has the same name or address as the old member {old.name}, at {old.peer_url}",
            where=name,
            hint="Give the new member a different name and address. Or replace the old one: "
            + give_advice(Advice.REPLACE_OLD, {Evidence.ADOPTED}, **words),
        )
    subject = _make_planned_member(member.name, member.peer_url, cluster, record)
    return replace(subject, known_id=old.member_id, adopted_name=old.name)


def find_leaving_member(
    name: str, cluster: Cluster, record: ClusterRecord, state: ClusterState
) -> PlannedMember:
    """Find a member by its name or ID, in the record or in the cluster's member list."""
    for old in cluster.identity.adopted.values():
        successor = cluster.find_successor(old)
        if name.lower() == format_id(old.member_id) or (successor and successor.name == name):
            name = old.name
    if name in record.current_members:
        url = record.current_members[name].peer_url
        other_urls = {m.peer_url for m in record.current_members.values() if m.name != name}
        other_urls |= {m.peer_url for m in cluster.members if m.name != name}
        # Leave out the peer URL if another member uses it now.
        return _make_planned_member(name, "" if url in other_urls else url, cluster, record)
    known_ids = {member.member_id for member in record.current_members.values()}
    known_ids |= {member.member_id for member in state.members}
    known_id = next((number for number in known_ids if format_id(number) == name.lower()), None)
    if known_id is None and name not in {member.name for member in state.members}:
        names = (member.name or format_id(member.member_id) for member in state.members)
        hint = f"Specify one of its members: {', '.join(names)}"
        raise ImagegenError(
            "does not match the name or ID of any member of the cluster",
            where=name,
            hint=hint,
            kind="not-a-member",
        )
    return PlannedMember(name=name, peer_url="", known_id=known_id, joined=False)


def _make_planned_member(
    name: str, peer_url: str, cluster: Cluster, record: ClusterRecord
) -> PlannedMember:
    recorded = record.current_members.get(name)
    names = {member.peer_url: member.name for member in cluster.specified_members}
    return PlannedMember(
        name=name,
        peer_url=peer_url,
        known_id=recorded.member_id if recorded else None,
        joined=name in record.joined_members,
        recorded_ids=frozenset(member.member_id for member in record.current_members.values()),
        names=names,
        commands={url: format_joining_command(record, other) for url, other in names.items()},
        adopted_name=name if name in cluster.identity.adopted else "",
    )


def plan_add(
    state: ClusterState, subject: PlannedMember, first_ids: Collection[int] = ()
) -> tuple[MembershipStep, ...]:
    """Return the remaining steps to add a new member."""
    matching = [m for m in state.members if subject.matches(m) or subject.peer_url in m.peer_urls]
    problems = list(safety.find_other_changes(state, matching, subject.commands, first_ids))
    for member in matching:
        is_same = subject.matches(member) and subject.peer_url in member.peer_urls
        if not (is_same or member.is_learner or subject.is_recorded(member)):
            evidence = state.collect_evidence(member)
            if member.member_id not in subject.recorded_ids:
                evidence |= {Evidence.UNRECORDED}
            problems.append(safety.explain_conflict(subject.name, member, evidence))
    if not matching:
        problems += safety.find_down_members(state)
    raise_errors(problems)
    return tuple(_plan_join_steps(subject, matching[0] if matching else None))


def plan_replace(
    state: ClusterState,
    subject: PlannedMember,
    lost: int | None = None,
    first_ids: Collection[int] = (),
) -> tuple[MembershipStep, ...]:
    """Return the remaining steps to replace a member whose machine or disk is lost.

    ``lost`` is the ID of a member to replace even if it still answers, or is the learner of an
    earlier replacement.
    """
    matching = [member for member in state.members if subject.matches(member)]
    url_owners = [m for m in state.members if m not in matching and subject.peer_url in m.peer_urls]
    problems = [
        *safety.find_other_changes(state, matching, subject.commands, first_ids),
        *safety.find_foreign_member(state, subject.adopted_name or subject.name),
    ]
    problems += [safety.explain_conflict(subject.name, member) for member in url_owners]
    problems += [
        Problem(
            where=subject.name,
            what=f"ID {format_id(member.member_id)} belongs to {member.name or 'another member'}",
            hint=f"Pass the ID of {subject.name} with --id",
        )
        for member in state.members
        if member.member_id == lost and member not in matching
    ]
    steps: list[MembershipStep] = []
    existing: ListedMember | None = None
    for member in matching:
        match _decide_removal(state, subject, member, lost):
            case _Keep():
                existing = member
            case _Unsafe():
                problems.append(safety.explain_not_lost(state, subject.name, member))
            case _Remove(why=why):
                problems += judge_absence(state, member.member_id, is_removal=True).problems
                steps += _plan_removal(state, member, why)
    raise_errors(problems)
    prerequisite = "" if existing else _find_prerequisite(state, matching)
    return (*steps, *_plan_join_steps(subject, existing, prerequisite))


class _Keep:
    """The listed member is the replacement from an earlier run."""


class _Unsafe:
    """The listed member may still be running, so only its ID permits its removal."""


@frozen
class _Remove:
    """The listed member has to leave the cluster."""

    why: str


def _decide_removal(
    state: ClusterState, subject: PlannedMember, member: ListedMember, lost: int | None
) -> _Keep | _Unsafe | _Remove:
    """Decide what happens to a listed member that has the place of the member to replace."""
    if member.member_id == lost:
        return _Remove(why="its ID was given with --id")
    # A member with another peer URL is the old one: the spec has changed its address.
    evidence = state.collect_evidence(member)
    if member.is_learner and member.client_urls and Evidence.EMPTY in evidence:
        return _Remove(why="it has lost its data")
    may_stay = subject.peer_url in member.peer_urls and Evidence.CORRUPT not in evidence
    if member.is_learner and may_stay:
        return _Keep()
    if state.is_lost(member):
        return _Remove(why=f"it is lost: {state.explain_down(member)}")
    came_back = may_stay and subject.is_recorded(member)
    return _Keep() if came_back and member.member_id in state.statuses else _Unsafe()


def _find_prerequisite(state: ClusterState, removed: Sequence[ListedMember]) -> str:
    """Return what must be done before etcd accepts a new member; an empty text if nothing.

    Members that are down can still be removed first, which is safe. If two are down, one must be
    removed before either can be replaced.
    """
    remaining_state = state
    for member in removed:
        remaining_state = remaining_state.without_member(member.member_id)
    problems = tuple(safety.find_down_members(remaining_state))
    if not removed or any(is_running(state, member) for member in removed):
        raise_errors(problems)
    names = ", ".join(problem.where for problem in problems)
    return (
        f"start or replace {names}; until then, etcd will not accept a new member" if names else ""
    )


def plan_remove(
    state: ClusterState, subject: PlannedMember, first_ids: Collection[int] = ()
) -> tuple[MembershipStep, ...]:
    """Return the remaining steps to remove a member; none if the cluster does not list it."""
    matching = [member for member in state.members if subject.matches(member)]
    namesakes = [member for member in matching if member.name == subject.name]
    if len(namesakes) > 1:
        members = (f"{format_id(m.member_id)} at {', '.join(m.peer_urls)}" for m in namesakes)
        message = f"{len(namesakes)} members have this name: {'; '.join(members)}"
        hint = "Specify the member to remove by ID instead of by name"
        raise ImagegenError(message, where=subject.name, hint=hint)
    problems = (
        list(safety.find_other_changes(state, matching, subject.commands, first_ids))
        if matching
        else []
    )
    steps: list[MembershipStep] = []
    for member in matching:
        problems += judge_absence(state, member.member_id, is_removal=True).problems
        steps += _plan_removal(state, member, "removal was requested")
    raise_errors(problems)
    return tuple(steps)


def _plan_removal(
    state: ClusterState, member: ListedMember, cause: str
) -> Iterator[MembershipStep]:
    leader = judge_absence(state, member.member_id, is_removal=True).leader
    if leader != state.leader:
        why = "the current leader will be removed"
        if member.member_id != state.leader:
            why = "the current leader has a broken link, or keeps crashing"
        yield MembershipStep(act=StepKind.MOVE_LEADER, member_id=leader, why=why)
    yield MembershipStep(act=StepKind.REMOVE, member_id=member.member_id, why=cause)


def _plan_join_steps(
    subject: PlannedMember, listed: ListedMember | None, prerequisite: str = ""
) -> Iterator[MembershipStep]:
    """Yield the steps until the member can vote; ``prerequisite`` must be done before them."""
    member_id = listed.member_id if listed else 0
    if listed is None:
        yield MembershipStep(act=StepKind.ADD, why=prerequisite)
    elif not subject.is_recorded(listed):
        why = "the cluster already lists it"
        yield MembershipStep(act=StepKind.RECORD, member_id=member_id, why=why)
    # Promote the member only after the others list it as started, which first boot requires.
    if listed is None or not listed.client_urls:
        yield MembershipStep(act=StepKind.WAIT, member_id=member_id)
    if listed is None or listed.is_learner:
        yield MembershipStep(act=StepKind.PROMOTE, member_id=member_id)
