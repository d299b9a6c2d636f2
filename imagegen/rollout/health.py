"""Check that a cluster is healthy enough for the next step of a change."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime

from imagegen.base.problems import Problem, Severity
from imagegen.client.client import PATIENCE, CallerFactory
from imagegen.health.absence import list_cut_from_leader
from imagegen.health.fault_check import check_faults
from imagegen.health.kinds import Kind
from imagegen.health.probe import LOOK_AGAIN, probe_members
from imagegen.health.report import StatusReport, create_report
from imagegen.session.expected import ExpectedCluster

#: These errors do not stop a change. `judge_absence` weighs those that concern the quorum.
_TOLERATED = (
    Kind.GONE_BACK,
    Kind.LINK,
    Kind.MTU,
    Kind.STALLED_DISK,
    Kind.VERSIONS,
    Kind.WRITES_STUCK,
)


def check_health(expected: ExpectedCluster, now: datetime, who: CallerFactory) -> StatusReport:
    """Return the status of the cluster. Check again after an error, which an election can cause."""
    report = create_report(expected, probe_members(expected, timeout=PATIENCE, who=who), at=now)
    if any(list_errors(report)) or report.state.broken_links:
        who(expected.store_path).clock.sleep(LOOK_AGAIN)
        report = create_report(expected, probe_members(expected, timeout=PATIENCE, who=who), at=now)
    return report


def examine_health(expected: ExpectedCluster, now: datetime, who: CallerFactory) -> StatusReport:
    """Like :func:`check_health`, with the evidence for a member's absence."""
    report = check_health(expected, now, who)
    return replace(report, state=check_faults(report.state, expected, who(expected.store_path)))


def list_errors(report: StatusReport, away: str = "") -> Iterator[Problem]:
    """Yield the errors that stop a rolling change. The member that goes ``away`` may be cut off."""
    excused = {away, *map(report.state.get_name, list_cut_from_leader(report.state))}
    for finding in report.findings:
        is_excused = finding.kind == Kind.CUT_OFF and finding.where in excused
        if finding.kind in _TOLERATED or is_excused:
            continue
        if finding.severity is Severity.ERROR:
            yield Problem(where=finding.where, what=finding.what, hint=finding.hint)
