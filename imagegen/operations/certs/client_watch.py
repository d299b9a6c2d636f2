"""Notice clients that step 3 of a rotation locks out, while other members still serve them."""

from collections.abc import Sequence
from dataclasses import replace

from imagegen.base.problems import ImagegenError
from imagegen.health.findings.context import Finding
from imagegen.health.findings.rejected_clients import find_rejected_clients, note_unread_logs
from imagegen.health.rejections import Rejection, RejectionLog, RejectionReason, read_rejections
from imagegen.rollout.events import Progress
from imagegen.rollout.plan import RunWatch
from imagegen.rollout.runner import Rollout
from imagegen.store.runs import ROTATION

#: Seconds for clients to reconnect. Most need 2, but Node's etcd3 has needed 22.
RECONNECT_TIME = 30


class ClientWatch(RunWatch):
    """Compares the rejected addresses with those before the step, such as health checks.

    Only an attended run stops, and only once. So a stranger cannot prevent a rotation.
    """

    def __init__(self, rollout: Rollout, *, may_stop: bool) -> None:
        self._rollout, self._may_stop = rollout, may_stop
        self._already_rejected: set[str] = set()
        self._started = 0.0
        #: The members of whose unreadable log the operator has been warned.
        self._unread: set[str] = set()

    def prepare(self) -> None:
        """Warn of the members whose rejections will not be noticed."""
        self._read_log(Progress.PLANNED)

    def begin(self) -> None:
        """Remember the addresses that are rejected anyway."""
        log = self._read_log(Progress.PLANNED)
        revoked = [item for item in log.entries if item.reason is RejectionReason.REVOKED]
        self._already_rejected = {item.address for item in (*log.select_repeated(), *revoked)}
        self._started = self._rollout.clock.now()

    def end_turn(self, name: str, remaining: Sequence[str]) -> None:
        """Stop if the first member with a readable log rejects further clients. Warn at the end."""
        if not remaining:
            self._report_rejections(name)
        elif self._may_stop and name not in self._unread:
            self._may_stop = False
            self._check_first_member(name, remaining)

    def _report_rejections(self, name: str) -> None:
        log = self._read_log()
        # A forgotten client can share its address with a health check.
        earlier = [i for i in self._select_recent(log) if i.address in self._already_rejected]
        repeated = [
            replace(finding, what=f"as before this run, {finding.what}")
            for finding in find_rejected_clients(earlier, self._rollout.expected.stored.pki)
        ]
        for finding in (*self._find_new(log), *repeated):
            self._warn(name, finding, Progress.DONE)

    def _warn(self, name: str, finding: Finding, progress: Progress) -> None:
        message = f"warning: {finding.what} (on {finding.where}). {finding.hint}"
        self._rollout.report(name, message, progress, finding.kind)

    def _check_first_member(self, name: str, remaining: Sequence[str]) -> None:
        message = f"watching for rejected clients for {RECONNECT_TIME} s"
        self._rollout.report(name, message, Progress.DONE)
        self._rollout.clock.sleep(RECONNECT_TIME)
        self._rollout.report(name, "done", Progress.DONE)
        if findings := self._find_new(self._read_log()):
            raise ImagegenError(
                f"{'; '.join(finding.what for finding in findings)}. The run has stopped, and the"
                f" old CA is still trusted by {', '.join(remaining)}",
                where=name,
                hint=f"{findings[0].hint}. Then, or to lock these clients out, continue without"
                f" this check: `{ROTATION}`",
                kind=findings[0].kind,
            )

    def _find_new(self, log: RejectionLog) -> list[Finding]:
        # One attempt counts, because after a slow restart the second one comes too late.
        new = [i for i in self._select_recent(log) if i.address not in self._already_rejected]
        return list(find_rejected_clients(new, self._rollout.expected.stored.pki))

    def _select_recent(self, log: RejectionLog) -> list[Rejection]:
        elapsed = self._rollout.clock.now() - self._started
        return [item for item in log.entries if item.age <= elapsed]

    def _read_log(self, progress: Progress = Progress.DONE) -> RejectionLog:
        """Read the members' logs, and warn once of each one that is not available."""
        expected = self._rollout.expected
        caller = self._rollout.who(expected.store_path)
        log = read_rejections(expected.cluster, list(self._rollout.hosts), caller)
        unread = [name for name in log.unread if name not in self._unread]
        self._unread.update(unread)
        for finding in note_unread_logs(unread):
            self._warn(unread[0], finding, progress)
        return log
