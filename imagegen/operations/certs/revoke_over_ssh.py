"""Bring a revocation to the members: first the CRLs to all, then one restart after another.

A new CRL rejects new connections at once, and needs no quorum. Only a restart ends open ones.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from imagegen.base.problems import ImagegenError, Problem, Severity, raise_errors
from imagegen.health.revocation_check import check_revocation_lists
from imagegen.operations.certs.certificate_selection import RevocationRequest
from imagegen.operations.certs.revoke import RevocationPlan, prepare_revocation
from imagegen.rollout.events import Effect
from imagegen.rollout.hosts import LockedError
from imagegen.rollout.plan import ChangePlan
from imagegen.rollout.runner import SEE_WHAT_IS_LEFT, Rollout
from imagegen.session.session import open_session


def revoke_over_ssh(
    rollout: Rollout,
    request: RevocationRequest,
    directory: Path | None,
    *,
    announce: Callable[[RevocationPlan], object],
    saved: Callable[[RevocationPlan], object],
) -> None:
    """Plan, ask, save and deliver a revocation. Fail unless it has taken effect everywhere."""
    with rollout.hosts.hurry(list(rollout.hosts)) as slow:
        with open_session(rollout.loaded, rollout.options) as session:
            plan, change = prepare_revocation(rollout, request, directory, session)
        announce(plan)
        rollout.check_store(change.stamps)
        first = _ask_and_lock(rollout, change, [n for n in change.members if n not in slow])
        rollout.commit(change)
        saved(plan)
        failures = dict(_install_crls(rollout, change, first))
    others = [name for name in change.members if name not in first]
    failures |= rollout.lock(others)
    failures |= _install_crls(rollout, change, [name for name in others if name not in failures])
    problems = [problem for error in failures.values() for problem in error.problems]
    problems += map(_report_missed_member, failures)
    problems += _restart(rollout, change, [*failures])
    problems += (item for item in _check_members(rollout) if item.where not in failures)
    raise_errors(dict.fromkeys(problems))


def _ask_and_lock(rollout: Rollout, change: ChangePlan, names: Sequence[str]) -> list[str]:
    """Return those of these members that are locked now. Stop if another run has one of them."""
    if not change.members:  # all members are adopted
        return []
    rollout.show_plan(change.members, dict.fromkeys(change.members, Effect.RESTART))
    rollout.observer.confirm()
    errors = rollout.lock(names)
    for error in errors.values():
        if isinstance(error, LockedError):
            raise error
    return [name for name in names if name not in errors] or rollout.connect(change.members)


def _install_crls(
    rollout: Rollout, change: ChangePlan, names: Iterable[str]
) -> Iterator[tuple[str, ImagegenError]]:
    """Give these members their files, and yield each one that fails."""
    for name in names:
        try:
            rollout.install_files(change, name)
        except ImagegenError as error:
            yield name, error


def _restart(rollout: Rollout, change: ChangePlan, missed: Sequence[str]) -> Iterator[Problem]:
    """Restart each member once. Yield why some may still have the revoked connections."""
    try:
        rollout.restart(change)
    except ImagegenError as error:
        yield from (problem for problem in error.problems if problem.where not in missed)
        with open_session(rollout.loaded, rollout.options) as session:
            run = session.runs.find(change.task)
        if names := [n for n in (run.remaining if run else change.members) if n not in missed]:
            yield Problem(
                where=", ".join(names),
                what="etcd has not restarted, so open connections with the revoked certificates"
                " remain. The new CRLs stay in place",
                hint=f"Fix the error above. {SEE_WHAT_IS_LEFT}",
                kind="open-connections",
            )


def _report_missed_member(name: str) -> Problem:
    return Problem(
        where=name,
        what="has missed the revocation, and accepts the revoked certificates whenever it runs",
        hint=f"Fix the error above, or replace the member. {SEE_WHAT_IS_LEFT}",
        kind="missed-revocation",
    )


def _check_members(rollout: Rollout) -> Iterator[Problem]:
    """Yield an error for each member that still accepts a revoked certificate."""
    expected, state = rollout.expected, rollout.probe()
    dial = rollout.who(expected.store_path).dial
    problems = check_revocation_lists(expected, state, dial, now=rollout.options.now)
    return (problem for problem in problems if problem.severity is Severity.ERROR)
