"""Add, replace or remove a member of a running cluster.

Every change has the same steps: read the state of the cluster, plan, change the member list, write
the member's seed, and promote the member. Each step uses the current state of the cluster and the
store, so an interrupted change can be completed by another run.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import cached_property
from pathlib import Path
from typing import Literal

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, Problem, ProblemsError, create_note, raise_errors
from imagegen.base.values import frozen
from imagegen.builder.build import BuiltCluster, check_choices, commit_build
from imagegen.builder.packaging import package_members
from imagegen.builder.prepare import PreparedCluster, prepare_with_store
from imagegen.client.client import CallerFactory, create_caller
from imagegen.client.errors import DeniedError, RefusedError, UnreachableError
from imagegen.client.messages import ListedMember
from imagegen.cluster.identity import RecordedMember
from imagegen.documents.contents import compose_etcd_settings
from imagegen.documents.output_names import get_member_folder
from imagegen.etcd.ids import format_id
from imagegen.health.absence import judge_absence
from imagegen.health.clock_check import find_early_signing
from imagegen.health.cluster_state import ClusterState
from imagegen.health.findings.next_start import find_unsafe_settings
from imagegen.health.findings.trust import find_unknown_cas
from imagegen.health.hash_check import hash_members
from imagegen.health.leader_data import explain_doubtful_leader
from imagegen.health.old_store import note_unchecked_store, refuse_old_store
from imagegen.health.returned_members import find_returned_members
from imagegen.operations.backup_secrets import warn_of_secrets_in_seed
from imagegen.operations.member.acceptance import find_rejections
from imagegen.operations.member.agreement import examine_cluster, wait_for_agreement
from imagegen.operations.member.planner import (
    MembershipPlan,
    PlannedMember,
    StepKind,
    find_joining_member,
    find_leaving_member,
    plan_add,
    plan_remove,
    plan_replace,
)
from imagegen.operations.member.safety import (
    explain_silent_learner,
    find_down_members,
    find_quota_problems,
    find_version_problems,
    find_wrong_package,
)
from imagegen.pki.pem import parse_certificates
from imagegen.rollout.executor import MembershipExecutor
from imagegen.session.artifacts import check_output_space
from imagegen.session.expected import ExpectedCluster
from imagegen.session.load import LoadedSpec
from imagegen.session.manifest import read_manifest
from imagegen.session.options import Options
from imagegen.session.session import Session, open_session
from imagegen.session.store_guard import check_store_matches
from imagegen.store.record import ClusterRecord, Event, MemberAdded, MemberPromoted, MemberRemoved
from imagegen.store.store import StoreContents

#: The hint for every failed step: each run starts by reading the state of the cluster.
RETRY_HINT = "Run this command again. It skips the completed steps and resumes where it stopped"

#: Free bytes required: enough for a member's documents and one generation of the store.
REQUIRED_SPACE = 2**20


@dataclass(frozen=True)
class MemberRequest:
    """A requested change: the member, the options, and how to connect to the cluster."""

    verb: Literal["add", "replace", "remove"]
    loaded: LoadedSpec
    options: Options
    name: str
    who: CallerFactory
    say: Callable[[str], object] = do_nothing
    announce: Callable[[MembershipPlan], object] = do_nothing
    #: The ID of a member to replace even if it still answers.
    lost: int | None = None

    @property
    def seed_options(self) -> Options:
        """Return the options that build only this member, and overwrite its previous seed."""
        return replace(self.options, members=(self.name,), force=True, for_running_cluster=True)

    def open(self) -> AbstractContextManager[Session]:
        """Lock the store for one step."""
        return open_session(self.loaded, self.seed_options)

    @cached_property
    def executor(self) -> MembershipExecutor:
        """Return the executor that changes the member list."""
        return MembershipExecutor(self.options.pki / self.loaded.spec.cluster, self.who, self.say)


@frozen
class JoinResult:
    """The result of adding or replacing a member."""

    plan: MembershipPlan
    #: The member's documents and seed; None in a dry run, or if there was nothing to do.
    built: BuiltCluster | None = None
    #: The directory of these files.
    folder: Path | None = None
    #: Whether the member can vote. If not, start its machine, then run the command again.
    promoted: bool = False


class _Promotion(Enum):
    """The results of an attempt to promote a learner."""

    DONE = auto()
    NOT_STARTED = auto()
    BEHIND = auto()


def plan_addition(
    loaded: LoadedSpec, options: Options, name: str, *, who: CallerFactory = create_caller
) -> MembershipPlan:
    """Return the steps of :func:`add_member`. Raise its errors, but change nothing."""
    return add_member(loaded, replace(options, dry_run=True), name, who=who).plan


def add_member(
    loaded: LoadedSpec,
    options: Options,
    name: str,
    *,
    who: CallerFactory = create_caller,
    wait: float = 0.0,
    say: Callable[[str], object] = do_nothing,
    announce: Callable[[MembershipPlan], object] = do_nothing,
    wrote: Callable[[JoinResult], object] = do_nothing,
) -> JoinResult:
    """Add the member as a learner, write its seed, and promote it once it has started.

    Works like :func:`replace_member`, for a member that is not in the store's member list.
    """
    return _join(MemberRequest("add", loaded, options, name, who, say, announce), wait, wrote)


def plan_replacement(
    loaded: LoadedSpec,
    options: Options,
    name: str,
    *,
    lost: int | None = None,
    who: CallerFactory = create_caller,
) -> MembershipPlan:
    """Return the steps of :func:`replace_member`. Raise its errors, but change nothing."""
    return replace_member(loaded, replace(options, dry_run=True), name, lost=lost, who=who).plan


def replace_member(
    loaded: LoadedSpec,
    options: Options,
    name: str,
    *,
    lost: int | None = None,
    who: CallerFactory = create_caller,
    wait: float = 0.0,
    say: Callable[[str], object] = do_nothing,
    announce: Callable[[MembershipPlan], object] = do_nothing,
    wrote: Callable[[JoinResult], object] = do_nothing,
) -> JoinResult:
    """Remove the member, add it as a learner, write its seed, and promote it once it has started.

    ``lost`` is the ID of a member to replace even if it still answers. ``who`` creates the
    connections to the cluster. ``announce`` receives the plan before its first step, ``wrote``
    the result once the seed is written, and ``say`` a line for each step. The member can be
    promoted after its machine has booted from the seed: wait ``wait`` seconds for that, or
    call again later. Also call again after an error, to continue from there.
    """
    request = MemberRequest("replace", loaded, options, name, who, say, announce, lost)
    return _join(request, wait, wrote)


def plan_removal(
    loaded: LoadedSpec, options: Options, name: str, *, who: CallerFactory = create_caller
) -> MembershipPlan:
    """Return the steps of :func:`remove_member`. Raise its errors, but change nothing."""
    return remove_member(loaded, replace(options, dry_run=True), name, who=who)


def remove_member(
    loaded: LoadedSpec,
    options: Options,
    name: str,
    *,
    who: CallerFactory = create_caller,
    say: Callable[[str], object] = do_nothing,
    announce: Callable[[MembershipPlan], object] = do_nothing,
) -> MembershipPlan:
    """Remove a member from the cluster by its name or ID, even if spec and record lack it.

    ``announce`` receives the plan before its first step, and ``say`` a line for each step.
    """
    request = MemberRequest("remove", loaded, options, name, who, say, announce)
    with request.open() as session:
        plan = _change_members(request, session)
        members = session.stored.record.current_members.values()
        removed = [member.name for member in members if member.member_id == plan.subject.known_id]
        session.commit(events=[MemberRemoved(at=options.now, name=name) for name in removed])
    return plan


def _join(request: MemberRequest, wait: float, wrote: Callable[[JoinResult], object]) -> JoinResult:
    """Take all remaining steps until the member is in the cluster and can vote."""
    raise_errors(request.loaded.site_errors)
    with request.open() as session:
        raise_errors(session.find_missing_secrets())
        plan = _change_members(request, session)
    if request.options.dry_run:
        return JoinResult(plan=plan)
    request = replace(request, name=plan.subject.name)  # it may have named an adopted member
    if not plan.steps:
        _record_promotion(request)
        return JoinResult(plan=plan, promoted=True)
    if not wait:  # its seed would be the same, and the member cannot start from it a second time
        _check_learner_answers(plan)
    has_started = all(step.act is not StepKind.WAIT for step in plan.steps)
    with request.open() as session:
        built = commit_build(session, new_machines=() if has_started else (request.name,))
    result = JoinResult(plan=plan, built=built, folder=_get_folder(built, request.name))
    wrote(result)
    if not _promote(request, built, wait):
        return result
    _record_promotion(request)
    return replace(result, promoted=True)


def _get_folder(built: BuiltCluster, name: str) -> Path:
    return built.directory / get_member_folder(name)


def _record_promotion(request: MemberRequest) -> None:
    with request.open() as session:
        joined_member = session.stored.record.joined_members.get(request.name)
        if joined_member and not joined_member.promoted:
            session.commit(events=[MemberPromoted(at=request.options.now, name=request.name)])


def _check_learner_answers(plan: MembershipPlan) -> None:
    """Raise an error if only the promotion remains, and the learner is down."""
    if [step.act for step in plan.steps] == [StepKind.PROMOTE]:
        [learner] = (m for m in plan.state.members if m.member_id == plan.steps[0].member_id)
        if learner.member_id not in plan.state.statuses:
            raise explain_silent_learner(plan.state, learner)


def _change_members(request: MemberRequest, session: Session) -> MembershipPlan:
    """Plan the change, then take the steps that edit the member list and record a new member."""
    plan = _make_plan(request, session)
    session.check_commit()
    request.announce(plan)
    executor, state, stored = request.executor, plan.state, session.stored
    for step in () if request.options.dry_run else plan.steps:
        with _add_retry_hint():
            if step.act is StepKind.MOVE_LEADER:
                executor.move_leader(state, step.member_id)
            elif step.act is StepKind.REMOVE:
                executor.remove(state, step.member_id)
                state = state.without_member(step.member_id)
            elif step.act is StepKind.ADD:
                raise_errors(find_down_members(state))
                added = executor.add_learner(state, plan.subject.peer_url)
                member_id, members = added.member.member_id, added.members
                session.commit(events=_list_join_events(request, plan, member_id, members, stored))
            elif step.act is StepKind.RECORD:
                events = _list_join_events(request, plan, step.member_id, state.members, stored)
                session.commit(events=events)
    return plan


def _list_join_events(
    request: MemberRequest,
    plan: MembershipPlan,
    member_id: int,
    listed_members: Iterable[ListedMember],
    stored: StoreContents,
) -> Iterator[Event]:
    """Yield the events that record a new member, and the removal of its predecessor."""
    subject, at, listed_members = plan.subject, request.options.now, tuple(listed_members)
    listed_ids = {member.member_id for member in listed_members}
    for member in stored.record.current_members.values():
        has_left = member.member_id not in listed_ids and member.name != subject.name
        if has_left and member.peer_url == subject.peer_url:
            yield MemberRemoved(at=at, name=member.name)
    members = list_initial_members(subject.name, member_id, listed_members, stored.record)
    yield MemberAdded(at=at, name=subject.name, members=members, replaces=subject.known_id)


def _make_plan(request: MemberRequest, session: Session) -> MembershipPlan:
    """Return the remaining steps, based on the current state of the cluster."""
    expected = session.expected
    if request.verb == "remove":
        plan = _check_store(request, session, expected, _plan_leaving(request, expected))
    else:
        plan = _check_store(request, session, expected, _plan_joining(request, expected))
        _check_new_member(replace(request, name=plan.subject.name), plan, expected)
        if plan.steps:
            plan = replace(plan, notes=(*plan.notes, *warn_of_secrets_in_seed(session)))
    return _compare_data(plan, request)


def _check_store(
    request: MemberRequest, session: Session, expected: ExpectedCluster, plan: MembershipPlan
) -> MembershipPlan:
    """Refuse an old copy of the store. Return the plan with notes on what the machines showed."""
    if not plan.steps or not expected.cluster.members:
        return plan
    caller, now = request.executor.caller, request.options.now
    machines = refuse_old_store(expected, session.known_stamps, plan.state, caller, now)
    if machines.stamps:
        return replace(plan, notes=tuple(find_unsafe_settings(expected, plan.state, machines)))
    return replace(plan, notes=(note_unchecked_store(expected, caller),))


def _list_first_ids(expected: ExpectedCluster) -> list[int]:
    """Return the IDs with which the cluster was bootstrapped or restored."""
    return [member.member_id for member in expected.record.members]


def _plan_leaving(request: MemberRequest, expected: ExpectedCluster) -> MembershipPlan:
    state = examine_cluster(expected, request.executor.caller)
    subject = find_leaving_member(request.name, expected.cluster, expected.record, state)
    return MembershipPlan(
        subject=subject, state=state, steps=plan_remove(state, subject, _list_first_ids(expected))
    )


def _plan_joining(request: MemberRequest, expected: ExpectedCluster) -> MembershipPlan:
    is_new = request.verb == "add"
    subject = find_joining_member(request.name, expected.cluster, expected.record, is_new=is_new)
    if is_new:
        state = wait_for_agreement(expected, request.executor.caller, subject.peer_url)
    else:
        state = examine_cluster(expected, request.executor.caller)
    for old in find_returned_members(expected, state, request.options.now):
        hint = "To update the store and see the next step, run: imagegen status SPEC"
        raise ImagegenError(
            "was not built by imagegen, and is running at an address that the cluster used before"
            " it was adopted",
            where=old.name,
            hint=hint,
        )
    _check_builder_is_known(expected, state, subject)
    steps = (
        plan_add(state, subject, _list_first_ids(expected))
        if is_new
        else plan_replace(state, subject, request.lost, _list_first_ids(expected))
    )
    return MembershipPlan(subject=subject, state=state, steps=steps)


def _check_builder_is_known(
    expected: ExpectedCluster, state: ClusterState, subject: PlannedMember
) -> None:
    """Refuse to record a silent member at an old member's address: it may be the old machine."""
    if subject.peer_url not in expected.record.adopted_peer_urls:
        return
    for member in state.members:
        is_unrecorded = member.member_id not in subject.recorded_ids
        is_silent = bool(member.client_urls) and member.member_id not in state.statuses
        if subject.peer_url in member.peer_urls and is_unrecorded and is_silent:
            raise ImagegenError(
                "is not responding, so imagegen cannot tell whether it is the old (adopted)"
                " member or its replacement",
                where=member.name,
                hint="Wait until it responds, then run: imagegen status SPEC",
            )


def _check_new_member(
    request: MemberRequest, plan: MembershipPlan, expected: ExpectedCluster
) -> None:
    """Check that the new member will work, before the cluster is changed."""
    spec, name, state = request.loaded.spec, request.name, plan.state
    session = Session(request.loaded, request.seed_options)
    if plan.steps:
        check_choices(session, [name])
        _check_output_locations(session, name)
        raise_errors(find_quota_problems(expected.cluster, name, state))
    if any(step.act is StepKind.ADD for step in plan.steps):
        raise_errors(find_unknown_cas(expected, state))
        raise_errors(find_version_problems(spec, state, session.store.path))
        if expected.record.is_adopted:
            raise_errors(find_wrong_package(spec))
        _check_seed(request, session, plan, _predict_store(request, plan, expected.stored))


def _compare_data(plan: MembershipPlan, request: MemberRequest) -> MembershipPlan:
    """Return the plan with hashes of the members' data, and refuse to copy doubtful data."""
    removed_ids = {step.member_id for step in plan.steps if step.act is StepKind.REMOVE}
    adds_learner = any(step.act is StepKind.ADD for step in plan.steps)
    if not (adds_learner or removed_ids & plan.state.serving):
        return plan
    state = hash_members(plan.state, request.executor.caller)
    if adds_learner and (doubt := explain_doubtful_leader(state, min(removed_ids, default=0))):
        hint = "Nothing has changed. To see how to choose the data, run `imagegen status SPEC`"
        raise ImagegenError(doubt, where=plan.subject.name, hint=hint, kind="data-differs")
    if adds_learner and state.hash_problem:
        message = f"only the members' revisions were compared: {state.hash_problem.what}"
        note = create_note("", message, state.hash_problem.hint, kind="data-not-compared")
        plan = replace(plan, notes=(*plan.notes, note))
    steps = list(plan.steps)
    for index, step in enumerate(steps):
        if step.act is StepKind.MOVE_LEADER:  # the hashes may rule out the planned leader
            leader = judge_absence(state, min(removed_ids), is_removal=True).leader
            steps[index] = replace(step, member_id=leader)
    return replace(plan, state=state, steps=tuple(steps))


def _check_output_locations(session: Session, name: str) -> None:
    """Check that the change can be recorded and the seed can be written."""
    store, options, directory = session.store, session.options, session.directory
    check_store_matches(read_manifest(directory), store, options)
    for place in (store.path, options.output, directory / get_member_folder(name)):
        check_output_space(place, REQUIRED_SPACE)


def _predict_store(
    request: MemberRequest, plan: MembershipPlan, stored: StoreContents
) -> StoreContents:
    """Return the store as it will be after the plan's steps, except for the new member's ID."""
    removed_ids = {step.member_id for step in plan.steps if step.act is StepKind.REMOVE}
    new = ListedMember(
        member_id=1, name="", peer_urls=(plan.subject.peer_url,), client_urls=(), is_learner=True
    )
    listed_members = (*(m for m in plan.state.members if m.member_id not in removed_ids), new)
    record = stored.record
    for event in _list_join_events(request, plan, new.member_id, listed_members, stored):
        record = record.add_event(event)
    return replace(stored, record=record)


def _check_seed(
    request: MemberRequest, session: Session, plan: MembershipPlan, stored: StoreContents
) -> None:
    """Build the seed in memory, from the store as it will be."""
    name, now = request.name, request.options.now
    prepared = _prepare_member(request, session, stored)
    if prepared.pki.members[name] != stored.pki.members.get(name):
        expected = session.expected.with_store(stored)
        others = {probe.name for probe in plan.state.own_probes} - {name}
        raise_errors(find_early_signing(expected, request.executor.caller, now, others))
    raise_errors(_find_rejections(session, prepared, name, plan.state))
    package_members(prepared, session)


def _find_rejections(
    session: Session, prepared: PreparedCluster, name: str, state: ClusterState
) -> Iterator[Problem]:
    """Compare the new member with those that serve. One that is down may be the next to go."""
    [member] = (member for member in prepared.cluster.members if member.name == name)
    others = {
        other.name: session.get_received(other)
        for other in prepared.cluster.members
        if other.name != name and other.member_id in state.serving
    }
    settings = compose_etcd_settings(prepared.cluster, member, prepared.pki)
    certificate = parse_certificates(prepared.pki.members[name].peer.certificate_pem)[0]
    return find_rejections(name, settings, certificate, others)


def _prepare_member(
    request: MemberRequest, session: Session, stored: StoreContents
) -> PreparedCluster:
    """Return the cluster with the member's keys. If --reissue would fix an error, suggest it."""
    try:
        return prepare_with_store(session, session.options, stored)
    except ImagegenError as error:
        try:
            prepare_with_store(session, replace(session.options, reissue=True), stored)
        except ImagegenError:
            raise error from None
        command = f"imagegen member {request.verb} SPEC {request.name} --reissue"
        hint = f"Issue new certificates: {command}"
        raise ProblemsError(replace(item, hint=hint) for item in error.problems) from None


def list_initial_members(
    name: str, member_id: int, listed_members: Iterable[ListedMember], record: ClusterRecord
) -> tuple[RecordedMember, ...]:
    """Return the initial cluster of a new member: every listed member, including the new one.

    etcd compares only the number of members and their peer URLs, not the names. A member that
    has never started has no name in etcd, so its name comes from the record.
    """
    names = {member.peer_url: member.name for member in record.current_members.values()}
    members = []
    for member in listed_members:
        url, listed_id = member.peer_urls[0], member.member_id
        recorded_name = member.name or names.get(url) or format_id(listed_id)
        own_name = name if listed_id == member_id else recorded_name
        members.append(RecordedMember(name=own_name, peer_url=url, member_id=listed_id))
    return tuple(sorted(members, key=lambda member: member.name))


def _promote(request: MemberRequest, built: BuiltCluster, wait: float) -> bool:
    """Promote the member once it has started and caught up. Return False after ``wait`` seconds."""
    [member_id] = (m.member_id for m in built.cluster.members if m.name == request.name)
    folder = _get_folder(built, request.name)
    reasons = {
        _Promotion.NOT_STARTED: f"{request.name} has not started yet"
        + (f". Boot a new VM from {folder}/ now" if wait else ""),
        _Promotion.BEHIND: f"{request.name} has not caught up yet",
    }
    expected = Session(request.loaded, request.options).expected
    clock, reported = request.executor.caller.clock, ""
    deadline = clock.now() + wait
    while True:
        try:
            with _add_retry_hint():
                promotion = _try_to_promote(expected, request, member_id)
            if promotion is _Promotion.DONE:
                return True
            reason = reasons[promotion]
        except ImagegenError as error:
            if clock.now() >= deadline:
                raise
            reason = error.problems[0].what
        if reason != reported:
            request.say(reason)
            reported = reason
        if clock.now() >= deadline:
            return False
        clock.sleep(2)


def _try_to_promote(
    expected: ExpectedCluster, request: MemberRequest, member_id: int
) -> _Promotion:
    """Promote the member if that is possible now."""
    name, executor = request.name, request.executor
    joining = next((m.peer_url for m in expected.cluster.members if m.name == name), "")
    state = wait_for_agreement(expected, executor.caller, joining)
    learner = next((m for m in state.members if m.member_id == member_id), None)
    if learner is None:
        raise ImagegenError("was removed from the cluster", where=name, hint=RETRY_HINT)
    if not learner.client_urls:
        return _Promotion.NOT_STARTED
    if not learner.is_learner:
        return _Promotion.DONE
    if member_id not in state.statuses:
        # etcd would promote a learner that is down, and then need its vote for a quorum.
        raise explain_silent_learner(state, learner)
    if executor.promote(state.choose_member_url(), member_id):
        return _Promotion.DONE
    return _Promotion.BEHIND


@contextmanager
def _add_retry_hint() -> Iterator[None]:
    try:
        yield
    except DeniedError:
        raise  # the error's own hint names the missing permission
    except (RefusedError, UnreachableError) as error:
        problem = error.problems[0]
        raise ImagegenError(problem.what, where=problem.where, hint=RETRY_HINT) from None
