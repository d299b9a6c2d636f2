"""Compare a whole running cluster with its spec, for `diff --ssh` and at the end of a change."""

from collections.abc import Sequence
from dataclasses import replace

from imagegen.client.client import CallerFactory, SystemClock
from imagegen.cluster.cluster import Member
from imagegen.operations.drift.access import compare_access
from imagegen.operations.drift.comparison import MemberComparison, compare_members
from imagegen.operations.drift.reports import collect_reports
from imagegen.rollout.hosts import SshHosts
from imagegen.session.session import Session


def compare_running_cluster(
    session: Session,
    members: Sequence[Member],
    hosts: SshHosts,
    who: CallerFactory,
    *,
    may_wait: bool,
) -> MemberComparison:
    """Compare these members, and who has access. ``may_wait`` allows waiting for an election."""
    reports = collect_reports(session.cluster, members, hosts, SystemClock())
    access = compare_access(session, who, may_wait=may_wait)
    comparison = compare_members(session, reports)
    return replace(
        comparison,
        differences=(*comparison.differences, *access.differences),
        unread_users=access.failure,
    )
