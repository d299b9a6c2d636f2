"""End a change over SSH with what is left to do. No failure here fails that change."""

from collections.abc import Collection, Iterable
from dataclasses import replace

from imagegen.base.problems import ImagegenError, Problem, create_warning, soften_errors
from imagegen.builder.comparison import is_build_outdated
from imagegen.cli.differences import print_comparison
from imagegen.cli.display.output import print_message, print_problems
from imagegen.cli.hints import REBUILD
from imagegen.client.client import CallerFactory
from imagegen.documents import guest
from imagegen.operations.certs.shared_crl import delete_shared_crl
from imagegen.operations.drift.cluster import compare_running_cluster
from imagegen.rollout.hosts import SshHosts
from imagegen.rollout.runner import Rollout
from imagegen.session.session import Session

_TIMERS = guest.list_timers((guest.BACKUP_TIMER, guest.RENEWAL_TIMER))
_COMPARE_LATER = "Once that is solved, run: imagegen diff SPEC --ssh"


def print_remaining(rollout: Rollout, *, affects_build: bool = True) -> None:
    """Print what differs after a run, and whether the last build is out of date."""
    if rollout.options.dry_run:
        return
    session = rollout.session
    print_differences(session, rollout.hosts, rollout.who)
    if not affects_build:
        return
    try:
        is_outdated = is_build_outdated(session)
    except ImagegenError as error:
        _warn_of_failures("the last build was not compared", error.problems[:1], REBUILD)
        return
    if is_outdated:
        print_rebuild()


def print_rebuild() -> None:
    """Print how to update the build."""
    print_message("Next: update the clients' files, and any seeds that you have kept:")
    print_message(f"  {REBUILD}")


def print_differences(
    session: Session, hosts: SshHosts, who: CallerFactory, *, booting: Collection[str] = ()
) -> None:
    """Compare the cluster as `diff --ssh` does, but ask nothing. Clean up after a revocation.

    The first boot of a ``booting`` member starts its timers only after its promotion.
    """
    hosts.stop_asking()
    session.reload()
    try:
        members = session.cluster.members
        with hosts.hurry([member.name for member in members]) as slow:
            asked = [member for member in members if member.name not in slow]
            comparison = compare_running_cluster(session, asked, hosts, who, may_wait=False)
    except ImagegenError as error:
        _warn_of_failures("the members were not compared", error.problems[:1], _COMPARE_LATER)
        return
    delete_shared_crl(session, comparison.reports, who(session.store.path))
    silent = (Problem(where=name, what="it does not answer") for name in slow)
    failures = (*comparison.reports.failures.values(), *silent)
    _warn_of_failures("was not compared with the spec", failures, _COMPARE_LATER)
    if comparison.unread_users:
        print_problems(soften_errors([comparison.unread_users]))
    differences = tuple(
        item
        for item in comparison.differences
        if not (item.member in booting and item.subject in _TIMERS)
    )
    print_comparison(replace(comparison, differences=differences))


def _warn_of_failures(result: str, failures: Iterable[Problem], hint: str) -> None:
    print_problems(
        create_warning(failure.where, f"{result}: {failure.what}", hint, kind="not-compared")
        for failure in failures
    )
