"""Bring a revocation to the members: first the CRLs to all, then the restarts that remain.

A new CRL rejects new connections at once, and its script ends the open ones. Neither needs a
quorum. etcd restarts only for its first CRL, for a peer's certificate, or if that script cannot.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from imagegen.base.problems import ImagegenError, Problem, Severity, raise_errors
from imagegen.health.revocation_check import check_revocation_lists
from imagegen.operations.certs.certificate_selection import RevocationRequest
from imagegen.operations.certs.revoke import RevocationPlan, prepare_revocation
from imagegen.operations.certs.shared_crl import share_crl
from imagegen.rollout.hosts import LockedError
from imagegen.rollout.journal import Journal
from imagegen.rollout.plan import ChangePlan
from imagegen.rollout.runner import SEE_WHAT_IS_LEFT, Rollout
from imagegen.session.session import open_session


@dataclass
class FirstPass:
    """Gives the members their CRLs, and keeps what remains to be done."""

    rollout: Rollout
    change: ChangePlan
    journal: Journal
    #: The members that did not get the CRLs, and those that have them but need a restart.
    failures: dict[str, ImagegenError] = field(default_factory=dict)
    unfinished: list[str] = field(default_factory=list)
    #: Whether etcd has the clients' CRL for the members that have missed it.
    is_shared: bool = False

    def deliver(self, first: Sequence[str]) -> None:
        """Change the locked members, and share the CRL if others remain."""
        rollout = self.rollout
        self._install(first)
        if reached := [name for name in first if name not in self.failures]:
            members, crl = rollout.expected.cluster.members, rollout.expected.stored.pki.crl_pem
            urls = [member.client_url for member in members if member.name in reached]
            if crl and len(reached) < len(members):
                self.is_shared = share_crl(rollout.who(rollout.expected.store_path), urls, crl)

    def deliver_late(self, names: Sequence[str]) -> None:
        """Change the members that were slow to answer."""
        self.failures |= self.rollout.lock(names)
        self._install([name for name in names if name not in self.failures])

    def _install(self, names: Iterable[str]) -> None:
        for name in names:
            try:
                if not self.rollout.install_files(self.change, self.journal, name):
                    self.unfinished.append(name)
            except ImagegenError as error:
                self.failures[name] = error

    def report_failures(self) -> Iterator[Problem]:
        """Yield the error of each member that was missed, and what that means."""
        for error in self.failures.values():
            yield from error.problems
        what = "has missed the revocation, and accepts the revoked certificates whenever it runs"
        if self.is_shared and not self.rollout.expected.cluster.spec.is_plain:
            what = (
                "has missed the revocation, and accepts the revoked certificates if it is still"
                " running. At its next start, it takes the clients' CRL from the other members"
            )
        hint = f"Fix the error above, or replace the member. {SEE_WHAT_IS_LEFT}"
        for name in self.failures:
            yield Problem(where=name, what=what, hint=hint, kind="missed-revocation")


def revoke_over_ssh(
    rollout: Rollout,
    request: RevocationRequest,
    directory: Path | None,
    *,
    announce: Callable[[RevocationPlan], object],
    saved: Callable[[RevocationPlan], object],
) -> None:
    """Plan, ask, save and deliver a revocation. Fail unless it has taken effect everywhere."""
    first_pass = deliver_crls(rollout, request, directory, announce=announce, saved=saved)
    problems = list(first_pass.report_failures())
    if first_pass.unfinished:
        problems += _restart(first_pass)
    problems += (item for item in _check_members(rollout) if item.where not in first_pass.failures)
    raise_errors(dict.fromkeys(problems))


def deliver_crls(
    rollout: Rollout,
    request: RevocationRequest,
    directory: Path | None,
    *,
    announce: Callable[[RevocationPlan], object],
    saved: Callable[[RevocationPlan], object],
) -> FirstPass:
    """Plan, ask, save, and give each member that answers the CRLs. No member restarts."""
    with ExitStack() as until_delivered:
        with rollout.hosts.hurry(list(rollout.hosts)) as slow:
            with open_session(rollout.loaded, rollout.options) as session:
                plan, change = prepare_revocation(rollout, request, directory, session)
            announce(plan)
            rollout.check_store(change.stamps)
            first = _ask_and_lock(rollout, change, [n for n in change.members if n not in slow])
            rollout.commit(change)
            saved(plan)
            until_delivered.enter_context(rollout.changing_members())
            journal = Journal(rollout.loaded, rollout.options, change.task, change.members)
            first_pass = FirstPass(rollout, change, journal)
            first_pass.deliver(first)
        first_pass.deliver_late([name for name in change.members if name not in first])
    return first_pass


def _ask_and_lock(rollout: Rollout, change: ChangePlan, names: Sequence[str]) -> list[str]:
    """Return those of these members that are locked now. Stop if another run has one of them."""
    if not change.members:  # all members are adopted
        return []
    rollout.show_plan(change.members, change.list_effects())
    rollout.observer.confirm()
    errors = rollout.lock(names)
    for error in errors.values():
        if isinstance(error, LockedError):
            raise error
    return [name for name in names if name not in errors] or rollout.connect(change.members)


def _restart(first_pass: FirstPass) -> Iterator[Problem]:
    """Restart the members that need it. Yield why some may still have the revoked connections."""
    rollout, change = first_pass.rollout, first_pass.change
    try:
        rollout.restart_others(change)
    except ImagegenError as error:
        yield from (item for item in error.problems if item.where not in first_pass.failures)
        with open_session(rollout.loaded, rollout.options) as session:
            run = session.runs.find(change.task)
        if names := [name for name in first_pass.unfinished if not run or name in run.remaining]:
            yield Problem(
                where=", ".join(names),
                what="etcd has not restarted, so open connections with the revoked certificates"
                " remain. The new CRLs stay in place",
                hint=f"Fix the error above. {SEE_WHAT_IS_LEFT}",
                kind="open-connections",
            )


def _check_members(rollout: Rollout) -> Iterator[Problem]:
    """Yield an error for each member that still accepts a revoked certificate."""
    expected, state = rollout.expected, rollout.probe()
    dial = rollout.who(expected.store_path).dial
    problems = check_revocation_lists(expected, state, dial, now=rollout.options.now)
    return (problem for problem in problems if problem.severity is Severity.ERROR)
