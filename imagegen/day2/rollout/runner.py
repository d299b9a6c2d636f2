"""Change one member after another over SSH, the leader last.

The members' scripts check the other members before they restart etcd, so a change that needs no
restart also works while a member is down. The order is chosen again before each member, because
the leader can change meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict
from enum import StrEnum
from functools import partial
from pathlib import Path

from imagegen.base.problems import ImagegenError, ProblemsError
from imagegen.base.values import frozen
from imagegen.day2.rollout.ssh import LOST, LockedError, SshError, SshHosts
from imagegen.live.client import PATIENCE, TIMEOUT, CallerFactory
from imagegen.live.cluster_state import ClusterState
from imagegen.live.errors import DeniedError
from imagegen.live.expected import ExpectedCluster
from imagegen.live.probe import probe_members

#: Seconds until a changed member must be healthy. Its script has already waited for it.
HEALTH_TIMEOUT = 60.0
#: How often each script may run. If a CA has expired, the first run cannot finish, because it needs
#: the new certificates of the other members.
ATTEMPTS = 2
#: The last line of a script that has finished its work.
_DONE = "done"


class Progress(StrEnum):
    """The stages of a change to one member."""

    RUNNING = "running"
    DONE = "done"
    FAILED = "failed"


@frozen
class Event:
    """A message about one member."""

    member: str
    progress: Progress
    message: str

    def to_json(self) -> dict[str, str]:
        """Return the event for ``--json``."""
        return asdict(self)


class Rollout:
    """A change of several members, which reports its progress to ``tell``."""

    def __init__(
        self,
        expected: ExpectedCluster,
        hosts: SshHosts,
        who: CallerFactory,
        tell: Callable[[Event], object],
    ) -> None:
        self.expected, self.hosts, self._tell = expected, hosts, tell
        self.who = hosts.route(who)
        self.clock = who(expected.store_path).clock
        #: The errors of members that are down.
        self._unreachable: list[SshError] = []

    def report(self, name: str, message: str, progress: Progress = Progress.RUNNING) -> None:
        """Report the progress of a member."""
        self._tell(Event(member=name, progress=progress, message=message))

    def probe(self, timeout: float = TIMEOUT) -> ClusterState:
        """Return the present state of the cluster."""
        probes = probe_members(self.expected, timeout=timeout, who=self.who)
        return ClusterState(cluster_id=self.expected.record.cluster_id, probes=probes)

    def sort(self, names: Iterable[str], view: ClusterState) -> list[str]:
        """Return the members in the order of the spec, but the leader last."""
        leader = view.get_name(view.leader)
        return sorted(names, key=lambda name: name == leader)

    def run(
        self, names: Sequence[str], change: Callable[[str], bool], *, healthy_within: float = 0
    ) -> None:
        """Call ``change`` for each member that ``connect`` returned, one after another.

        If it returns False, call it again after the other members. Stop if a member cannot be
        changed, or is unhealthy afterwards. With ``healthy_within``, members need to be healthy
        only this many seconds after the last one has changed.
        """
        remaining, attempts = list(names), dict.fromkeys(names, 0)
        previous_leader = None
        while remaining:
            fewest = min(attempts[name] for name in remaining)
            candidates = [name for name in remaining if attempts[name] == fewest]
            name, *later = self.sort(candidates, view := self.probe())
            if view.leader:  # there is none during an election
                leader = view.get_name(view.leader)
                if leader in later and previous_leader not in (None, leader):
                    self.report(leader, "has become the leader, so its turn is last")
                previous_leader = leader
            self.report(name, "connected")
            attempts[name] += 1
            try:
                if change(name):
                    if not healthy_within:
                        self.wait_until_healthy(name, HEALTH_TIMEOUT)
                    remaining.remove(name)
                    self.report(name, "done", Progress.DONE)
                elif attempts[name] == ATTEMPTS:
                    raise ImagegenError("the script has not finished its work", where=name)
            except ImagegenError as error:
                self.report(name, error.problems[0].what, Progress.FAILED)
                raise
        for name in names if healthy_within else ():
            self.wait_until_healthy(name, healthy_within)
        if self._unreachable:
            raise ProblemsError(error.problems[0] for error in self._unreachable)

    def connect(self, names: Sequence[str]) -> list[str]:
        """Lock all members. Return those that can be changed, without those that are down.

        Stop if a running member cannot be locked, because another run may be changing it.
        """
        errors: dict[str, SshError] = {}
        for member in self.expected.cluster.members:
            self.report(member.name, "connecting")
            try:
                self.hosts[member.name].connect(partial(self.report, member.name))
            except SshError as failure:
                errors[member.name] = failure
        running = {probe.name for probe in self.probe(PATIENCE).own_probes} if errors else set()
        for name, error in errors.items():
            self.report(name, error.problems[0].what, Progress.FAILED)
            if name in running or isinstance(error, LockedError):
                raise error
        self._unreachable = [error for name, error in errors.items() if name in names]
        return [name for name in names if name not in errors]

    def read_etcd_start(self, name: str) -> str:
        """Return a marker that changes whenever a member's etcd starts."""
        lines = [""]
        self.hosts[name].run(
            "systemctl show --value --property=InvocationID etcd", say=lines.append
        )
        return lines[-1]

    def wait_until_healthy(self, name: str, seconds: float) -> None:
        """Wait until a member serves reads. Before that, it catches up with the others."""
        deadline = self.clock.now() + seconds
        while True:
            view = self.probe()
            [probe] = (probe for probe in view.probes if probe.name == name)
            is_denied = isinstance(probe.error, DeniedError)
            if is_denied or (probe.status and probe.status.member_id in view.serving):
                return
            if self.clock.now() > deadline:
                message = f"etcd is unhealthy: {probe.error or probe.quorum_read.why}"
                hint = "Run `imagegen status SPEC`, fix the cause, then run this command again"
                raise ImagegenError(message, where=name, hint=hint)
            self.clock.sleep(1)

    def run_script(
        self, name: str, directory: Path, command: Sequence[str], files: Iterable[Path] = ()
    ) -> bool:
        """Run a member's script next to these files. Return whether it has finished its work."""
        lines = [""]

        def say(line: str) -> None:
            line = line.removeprefix("imagegen: ").removeprefix(f"{name}: ")
            lines.append(line)
            if line != _DONE:  # this is reported when the member is also healthy
                self.report(name, line)

        status = self.hosts[name].run_script(directory / name, command, say, files)
        if status == LOST:
            message = "the SSH connection was lost; a script that has started continues without it"
            hint = "Run this command again. It continues where this run has stopped"
            raise ImagegenError(message, where=name, hint=hint)
        if status:
            hints = (line.removeprefix("hint: ") for line in lines if line.startswith("hint: "))
            errors = [line for line in lines if line and not line.startswith("hint: ")]
            message = errors[-1] if errors else f"the script has failed with exit status {status}"
            raise ImagegenError(message, where=name, hint=next(hints, ""))
        return lines[-1] == _DONE
