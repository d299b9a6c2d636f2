"""Change one member after another over SSH, the leader last.

The members' scripts check the other members before they restart etcd, so a change that needs no
restart also works while a member is down. The order is chosen again before each member, because
the leader can change meanwhile.

Every change over SSH goes through :meth:`Rollout.deliver`. It asks the operator, locks the members,
continues an interrupted run, and records each step in the store. Only machines that are not
members yet go through :meth:`Rollout.deliver_to_new_machines`, and only CRLs precede it, through
:meth:`Rollout.install_files`.
"""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, Problem, ProblemsError, raise_errors
from imagegen.base.values import frozen
from imagegen.client.client import PATIENCE, TIMEOUT, CallerFactory
from imagegen.client.errors import DeniedError
from imagegen.health.absence import find_id, list_cut_from_leader
from imagegen.health.cluster_state import ClusterState
from imagegen.health.fault_check import look_before_absence
from imagegen.health.machine_check import (
    MachineFacts,
    compose_machine_check,
)
from imagegen.health.old_store import (
    Traces,
    judge_store,
    refuse_old_store,
)
from imagegen.health.probe import probe_members
from imagegen.on_member.common.contract import ScriptResult
from imagegen.rollout.absence_variables import choose_order, compose_absence_variables
from imagegen.rollout.deployer import Deployer
from imagegen.rollout.events import CONNECTING, Effect, MemberEvent, Observer, Progress
from imagegen.rollout.executor import MembershipExecutor
from imagegen.rollout.hosts import LockedError, SshHosts
from imagegen.rollout.journal import Journal, confirm
from imagegen.rollout.plan import ChangePlan, Restarts, RunWatch, ScriptFolder
from imagegen.rollout.preflight import find_unsafe_restarts
from imagegen.rollout.script_result import read_confirmed, run_for_result
from imagegen.rollout.tokens import begins_token_change, find_token_obstacles
from imagegen.session.expected import ExpectedCluster
from imagegen.session.session import Session, open_session
from imagegen.ssh.ssh_errors import NotUpError, SshError
from imagegen.store.received import Delivery
from imagegen.store.runs import Task
from imagegen.store.stamps import StampHistory

#: Seconds until a changed member must be healthy. Its script has already waited for it.
HEALTH_TIMEOUT = 60.0
#: How often each script may run. After an expiry, the first run cannot finish, because it needs
#: the new certificates of the other members.
ATTEMPTS = 2
#: See :mod:`imagegen.on_member.scripts.postponed`.
_ONLY_FILES = "IMAGEGEN_ONLY_FILES=1"
_READ_LOG = "On the member, `journalctl --unit=etcd` shows the cause"
#: A stopped run may have finished on the members. The same command would then begin a new change.
SEE_WHAT_IS_LEFT = "To see what is left to do, run `imagegen status SPEC`"
_SEE_DIFFERENCES = (
    "The store is read-only, so it has no record of this run. To see what the members lack, run"
    " `imagegen diff SPEC --ssh`"
)


@frozen
class Once:
    """An action that a member must not get twice in one run, such as a restart."""

    name: str
    #: Returns a text that changes whenever a member has had this action.
    read_mark: Callable[[str], str]
    #: What to do for a member that has had it.
    instead: Callable[[str], bool] = lambda _: True


class Rollout(Deployer):
    """The connections to a cluster's members, and the changes that are made through them."""

    over_ssh = True

    def __init__(
        self, session: Session, hosts: SshHosts, who: CallerFactory, observer: Observer
    ) -> None:
        super().__init__(session.loaded, session.options, hosts.route(who))
        #: The store as of the last :meth:`reload`. It is not locked.
        self.session = session
        self.expected = _expect(session)
        self.hosts, self.observer = hosts, observer
        caller = who(self.expected.store_path)
        self.clock = caller.clock
        #: Assignments for the environment of scripts.
        self._variables = ["IMAGEGEN_FORCE=1"] if caller.accepts_outage else []
        #: The members that are locked, and the errors of those that are down.
        self._locked: list[str] = []
        self._unreachable: list[SshError] = []
        self._is_store_checked = False
        self._hint_after_stop = SEE_WHAT_IS_LEFT
        if session.store.is_read_only:
            self._hint_after_stop = _SEE_DIFFERENCES
        #: What the script of the present member has confirmed.
        self._confirmed: Delivery | None = None
        #: Whether that script has left a restart for later.
        self._needs_restart = False
        #: The members that :meth:`install_files` has finished, or has failed to change.
        self._without_turn: set[str] = set()
        #: The members that do not serve clients at the spec's URL yet. Their scripts check them.
        self._at_old_url: set[str] = set()
        #: The state before the present turn, and the members that the run may still restart.
        self._state = ClusterState(cluster_id=self.expected.record.cluster_id, probes=())
        self._restarting: set[str] = set()

    def reload(self) -> None:
        """Read the store again, after an operation has changed it."""
        self.session.reload()
        self.expected = _expect(self.session)

    def report(
        self, name: str, message: str, progress: Progress = Progress.RUNNING, kind: str = ""
    ) -> None:
        """Report the progress of a member."""
        self.observer.tell(MemberEvent(member=name, progress=progress, message=message, kind=kind))

    def _report_failure(self, name: str, error: ImagegenError) -> None:
        problem = error.problems[0]
        self.report(name, problem.what, Progress.FAILED, problem.kind)

    def probe(self, timeout: float = TIMEOUT) -> ClusterState:
        """Return the present state of the cluster."""
        probes = probe_members(self.expected, timeout=timeout, who=self.who)
        return ClusterState(cluster_id=self.expected.record.cluster_id, probes=probes)

    def show_plan(self, names: Iterable[str], effects: Mapping[str, Effect]) -> None:
        """Tell the observer in which order the members would be changed now, and how."""
        state = self.probe()
        self.observer.show_order(state.put_leader_last(names), state.get_name(state.leader))
        self.observer.show_effects(effects)

    def _save_and_deliver(
        self, _session: Session, change: ChangePlan, saved: Callable[[], object]
    ) -> None:
        if not self.options.dry_run:
            self.execute(change, saved)

    def execute(self, plan: ChangePlan, saved: Callable[[], object] = do_nothing) -> None:
        """Show a plan, ask, lock the members, save the plan, call ``saved``, and run its scripts.

        Refuse a store that is older than a member. A continued run repeats the scripts, which skip
        what is done, but not a restart. Without a quorum, no member can be healthy before
        others have changed, so their health is checked at the end.
        """

        def commit() -> None:
            self.commit(plan)
            saved()

        if not self._is_store_checked:
            self.check_store(plan.stamps)
        self.observer.show_removals(plan.removals)
        self._run_scripts(plan, commit)

    def commit(self, plan: ChangePlan) -> None:
        """Save a plan, unless another operator has changed a locked member since it was made.

        Also refuse a plan that would do harm when half done, and could not end.
        """
        machines = self.read_machines()
        traces = {name: Traces(stamp=stamp) for name, stamp in machines.stamps.items()}
        raise_errors(judge_store(self.expected, plan.stamps, traces))
        caller, cluster = self.who(self.expected.store_path), self.expected.cluster
        is_new = begins_token_change(plan, cluster, machines, self.options.now)
        if is_new and not caller.accepts_outage:
            state = look_before_absence(self.probe, self.expected, caller)
            raise_errors(find_token_obstacles(plan, state, self._locked))
        with open_session(self.loaded, self.options) as session:
            plan.commit(session, over_ssh=True)
        self.reload()

    @contextmanager
    def changing_members(self) -> Iterator[None]:
        """Show the members' progress. After an error or Ctrl-C, say how to find what is left."""
        hint = self._hint_after_stop
        with _add_to_last_hint(hint), self.observer.watch(list(self.hosts), hint):
            yield

    def install_files(self, plan: ChangePlan, journal: Journal, name: str) -> bool:
        """Give a locked member the files of a saved plan, but neither settings nor a restart.

        Return whether that has finished the member. Otherwise it needs :meth:`restart_others`.
        """
        self._without_turn.add(name)
        try:
            self.run_script(ScriptFolder.select(plan.scripts, name), variables=[_ONLY_FILES])
        except ImagegenError as error:
            self._report_failure(name, error)
            raise
        [member] = (member for member in self.expected.cluster.members if member.name == name)
        if self._needs_restart:
            self._without_turn.remove(name)
            with open_session(self.loaded, self.options) as session:
                session.commit(received=confirm(session, member, self._confirmed), has_run=True)
            return False
        journal.end_turn(member, self._confirmed)
        self.report(name, "done, without a restart", Progress.DONE, "not-restarted")
        return True

    def restart_others(self, plan: ChangePlan) -> None:
        """Run the whole script on the members that have their files, and still need a restart."""
        restarts = {n: lines for n, lines in plan.restarts.items() if n not in self._without_turn}
        effects = {n: Effect.RESTART if n in restarts else Effect.NONE for n in plan.members}
        self._run_scripts(replace(plan, restarts=restarts, effects=effects, asks=False))

    def _run_scripts(self, plan: ChangePlan, commit: Callable[[], object] = do_nothing) -> None:
        def run(name: str, arguments: Sequence[str] = ()) -> bool:
            folder = ScriptFolder.select(plan.scripts, name)
            return self.run_script(folder, arguments, plan.attachments)

        once, arguments = None, []
        if plan.restarts_all:
            once = Once(name="restart", read_mark=self._read_etcd_start, instead=run)
            arguments.append("restart")
        self.deliver(
            plan.task,
            plan.members,
            partial(run, arguments=arguments),
            once=once,
            restarts=plan.restarts,
            healthy_within=0 if self.probe().serving else HEALTH_TIMEOUT,
            commit=commit,
            watch=plan.watch,
            effects=plan.list_effects(),
            asks=plan.asks,
        )

    def check_store(self, history: StampHistory) -> None:
        """Refuse a store that is older than the cluster. This needs neither root nor a lock."""
        caller = self.who(self.expected.store_path)
        refuse_old_store(self.expected, history, self.probe(), caller, self.options.now)
        self._is_store_checked = True

    def check_restarts(
        self, restarts: Restarts, snapshot_size: int = 0, *, is_imminent: bool = False
    ) -> None:
        """Refuse a change if the restart of one of the locked members would do harm."""
        hosts = {name: self.hosts[name] for name in self._locked}
        cluster = self.expected.cluster
        raise_errors(find_unsafe_restarts(cluster, hosts, restarts, snapshot_size, is_imminent))

    def read_machines(self) -> MachineFacts:
        """Return the stamps and the settings of the members that are locked."""
        program, outputs = shlex.join(compose_machine_check(self.expected.cluster)), {}
        for name in self._locked:
            lines: list[str] = []
            self.hosts[name].run(program, say=lines.append)
            outputs[name] = "".join(f"{line}\n" for line in lines)
        return MachineFacts.parse(outputs)

    def deliver(
        self,
        task: Task,
        names: Sequence[str],
        change: Callable[[str], bool],
        *,
        once: Once | None = None,
        restarts: Restarts | None = None,
        healthy_within: float = 0,
        commit: Callable[[], object] = do_nothing,
        watch: RunWatch | None = None,
        effects: Mapping[str, Effect] = {},
        asks: bool = True,
    ) -> None:
        """Call ``change`` for one member after another. A dry run only shows their order.

        If it returns False, call it again after the other members. Stop if a member cannot be
        changed, or is unhealthy afterwards. With ``healthy_within``, members need to be healthy
        only this many seconds after the last one has changed. ``commit`` saves the change, once
        the operator has agreed, the members are locked, and all ``restarts`` are safe.
        """
        if not names:  # the change concerns only clients, or all members are adopted
            commit()
            return
        self.show_plan(names, effects)
        if self.options.dry_run:
            return
        watch = watch or RunWatch()
        watch.prepare()
        if asks:
            self.observer.confirm()
        watch.precede()
        connected = [name for name in self.connect(names) if name not in self._without_turn]
        self.check_restarts(restarts or {})
        commit()
        with self.changing_members():
            journal = Journal(self.loaded, self.options, task, names)
            take_turn = partial(
                self._take_turn, journal, change, once, is_checked=not healthy_within
            )
            self._restarting = set(restarts or ())
            self._change_in_order(connected, take_turn, watch, effects)
            for name in connected if healthy_within else ():
                self.wait_until_healthy(name, healthy_within)
            if self._unreachable:
                raise ProblemsError(dict.fromkeys(error.problems[0] for error in self._unreachable))

    def deliver_to_new_machines(
        self, names: Sequence[str], change: Callable[[str], object], *, wait: float
    ) -> None:
        """Call ``change`` for each machine as soon as it is up, for at most ``wait`` seconds.

        These members do not serve yet, so their order and the cluster's health do not matter, and
        the failure of one does not stop the others. ``change`` may raise NotUpError to be repeated.
        """
        deadline, remaining = self.clock.now() + wait, list(names)
        reasons: dict[str, str] = {}
        failures: list[Problem] = []
        with self.observer.watch(names, "To continue, run this command again"):
            while remaining:
                name = remaining.pop(0)
                try:
                    self.hosts[name].connect(partial(self.report, name))
                    change(name)
                except ImagegenError as error:
                    problem = error.problems[0]
                    if isinstance(error, NotUpError) and self.clock.now() < deadline:
                        if reasons.get(name) != problem.what:
                            self.report(
                                name,
                                f"waiting for the machine: {problem.what}",
                                kind="waiting-for-machine",
                            )
                        reasons[name] = problem.what
                        remaining.append(name)
                        self.clock.sleep(2)
                        continue
                    self._report_failure(name, error)
                    failures += error.problems
                else:
                    self.report(name, "done", Progress.DONE)
            raise_errors(dict.fromkeys(failures))  # a jump host fails for all members

    def _change_in_order(
        self,
        names: Sequence[str],
        take_turn: Callable[[str], bool],
        watch: RunWatch,
        effects: Mapping[str, Effect],
    ) -> None:
        watch.begin()
        remaining, attempts = list(names), dict.fromkeys(names, 0)
        previous_leader = None
        starts: dict[str, str | None] = {}
        while remaining:
            fewest = min(attempts[name] for name in remaining)
            candidates = [name for name in remaining if attempts[name] == fewest]
            self._restarting.intersection_update(remaining)
            state = self._state = self._look_before_turn()
            name, *later = choose_order(state, candidates)
            if name != (planned := state.put_leader_last(candidates)[0]):
                self.report(name, f"goes first, because {planned} must stay for now")
            if state.leader:  # there is none during an election
                leader = state.get_name(state.leader)
                if leader in later and previous_leader not in (None, leader):
                    self.report(
                        leader,
                        "has become the leader, so it will be updated last",
                        kind="new-leader",
                    )
                previous_leader = leader
            self.report(name, "connected")
            attempts[name] += 1
            if name in effects and name not in starts:
                starts[name] = self._try_reading_etcd_start(name)
            try:
                if take_turn(name):
                    remaining.remove(name)
                    self._report_result(name, effects.get(name), starts.get(name))
                elif attempts[name] == ATTEMPTS:
                    message = "has its new files, but etcd still does not have a quorum"
                    raise ImagegenError(message, where=name, hint=_READ_LOG, kind="no-quorum")
            except ImagegenError as error:
                self._report_failure(name, error)
                raise
            if name not in remaining:
                watch.end_turn(name, remaining)

    def _report_result(self, name: str, effect: Effect | None, start: str | None) -> None:
        """Report that a member is done, and whether its etcd has started again since ``start``."""
        present = None if start is None else self._try_reading_etcd_start(name)
        if present is None:
            self.report(name, "done", Progress.DONE)
        elif present == start:
            self.report(name, "done, without a restart", Progress.DONE, "not-restarted")
        elif effect in (Effect.REBOOT, Effect.MAY_REBOOT):
            self.report(name, "done, the machine has rebooted", Progress.DONE, "rebooted")
        else:
            self.report(name, "done, etcd has restarted", Progress.DONE, "restarted")

    def _look_before_turn(self) -> ClusterState:
        """Return the state of the cluster, with its faults if a member may restart."""
        if not self._restarting:
            return self.probe()
        return look_before_absence(self.probe, self.expected, self.who(self.expected.store_path))

    def relieve_leader(self, state: ClusterState, name: str) -> None:
        """Move the leader if a member's pause needs that, and await the members that it cut off."""
        say, member_id = partial(self.report, name), find_id(state, name)
        executor = MembershipExecutor(self.expected.store_path, self.who, say)
        if executor.relieve_leader(state, member_id):
            for returning in list_cut_from_leader(state) - {member_id}:
                self.wait_until_healthy(state.get_name(returning), HEALTH_TIMEOUT)

    def _hand_over(self, name: str) -> None:
        """Move the leader, because a script is about to restart etcd, and look at the result."""
        try:
            self.relieve_leader(self._state, name)
        except ImagegenError as error:  # etcd then elects a leader itself
            self.report(name, f"the leader's handover has failed: {error.problems[0].what}")
        self._state = self._look_before_turn()

    def _take_turn(
        self,
        journal: Journal,
        change: Callable[[str], bool],
        once: Once | None,
        name: str,
        *,
        is_checked: bool,
    ) -> bool:
        """Change a member, and record it once it is healthy. Return whether it has finished."""
        mark = once.read_mark(name) if once else ""
        if once and journal.run.has_changed(name, mark):
            self.report(
                name,
                f"skipping the {once.name}: the interrupted run already did it",
                kind="already-done",
            )
            change = once.instead
        self._confirmed = None
        with journal.turn(name, mark):
            if not change(name):
                return False
        if is_checked:
            self.wait_until_healthy(name, HEALTH_TIMEOUT)
        [member] = (member for member in self.expected.cluster.members if member.name == name)
        journal.end_turn(member, self._confirmed)
        return True

    def connect(self, names: Sequence[str]) -> list[str]:
        """Lock all members. Return those that can be changed, without those that are down.

        Stop if a running member cannot be locked, because another run may be changing it.
        """
        errors = self.lock([member.name for member in self.expected.cluster.members])
        running = {probe.name for probe in self.probe(PATIENCE).own_probes} if errors else set()
        for name, error in errors.items():
            if name in running or isinstance(error, LockedError):
                raise error
        self._unreachable = [error for name, error in errors.items() if name in names]
        return [name for name in names if name not in errors]

    def lock(self, names: Sequence[str]) -> dict[str, SshError]:
        """Lock these members, and return the error of each one that fails."""
        errors = {}
        for name in names:
            self.report(name, CONNECTING)
            try:
                self.hosts[name].connect(partial(self.report, name))
            except SshError as error:
                self._report_failure(name, error)
                errors[name] = error
        self._locked = [n for n in dict.fromkeys((*self._locked, *names)) if n not in errors]
        return errors

    def _read_etcd_start(self, name: str) -> str:
        """Return a marker that changes whenever a member's etcd starts."""
        lines = [""]
        show = "systemctl show --value --property=InvocationID etcd"
        if self.hosts[name].run(show, say=lines.append):  # an error would look like a restart
            raise ImagegenError(f"cannot ask systemd about etcd: {lines[-1]}", where=name)
        return lines[-1]

    def _try_reading_etcd_start(self, name: str) -> str | None:
        with suppress(ImagegenError):
            return self._read_etcd_start(name)
        return None

    def wait_until_healthy(self, name: str, seconds: float) -> None:
        """Wait until a member serves reads. Before that, it catches up with the others."""
        if name in self._at_old_url:
            return
        deadline = self.clock.now() + seconds
        while True:
            state = self.probe()
            [probe] = (probe for probe in state.probes if probe.name == name)
            if len(probe.member_list or ()) == 1 < len(self.expected.record.current_members):
                message = "etcd no longer lists the other members, and runs as a cluster of its own"
                hint = "Stop etcd on this member, and keep its data"
                raise ImagegenError(message, where=name, hint=hint, kind="left-cluster")
            is_denied = isinstance(probe.error, DeniedError)
            if is_denied or (probe.status and probe.status.member_id in state.serving):
                return
            if self.clock.now() > deadline:
                reason = "it is in another cluster" if state.is_foreign(probe) else probe.error
                message = f"etcd is unhealthy: {reason or probe.quorum_read.why}"
                raise ImagegenError(message, where=name, hint=_READ_LOG)
            self.clock.sleep(0.25)

    def run_script(
        self,
        folder: ScriptFolder,
        arguments: Sequence[str] = (),
        files: Sequence[Path] = (),
        variables: Sequence[str] = (),
    ) -> bool:
        """Run a member's script next to these files. Return whether it has finished its work.

        If it has, delete this machine's copies of the secrets next to it.
        """

        def say(line: str, kind: str) -> None:
            if line != "done":  # this is reported when the member is also healthy
                self.report(folder.name, line, kind=kind)

        def run(*, may_hand_over: bool) -> ScriptResult:
            name, host = folder.name, self.hosts[folder.name]
            absence = compose_absence_variables(self._state, name, may_hand_over=may_hand_over)
            assignments = [*self._variables, *absence, *variables]
            return run_for_result(
                host, folder, say, arguments=arguments, variables=assignments, files=files
            )

        try:
            result = run(may_hand_over=True)
        except ImagegenError as error:
            if error.problems[0].kind != "handover":
                raise
            self._hand_over(folder.name)
            result = run(may_hand_over=False)
        if result["state"] != "done":
            return False
        self._confirmed, self._needs_restart = (
            read_confirmed(result),
            result.get("needs_restart", False),
        )
        if result.get("old_client_url"):
            self._at_old_url.add(folder.name)
        for secret in folder.secrets:
            (folder.path / secret).unlink(missing_ok=True)
        return True


@contextmanager
def _add_to_last_hint(sentence: str) -> Iterator[None]:
    try:
        yield
    except ImagegenError as error:
        *earlier, last = error.problems
        hint = ". ".join(filter(None, (last.hint.removesuffix("."), sentence)))
        error.problems = (*earlier, replace(last, hint=hint))
        raise


def _expect(session: Session) -> ExpectedCluster:
    """Return the cluster without the members of the spec that it does not have yet."""
    return replace(session.expected, cluster=session.cluster)
