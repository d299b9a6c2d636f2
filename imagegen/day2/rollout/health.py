"""Check that a cluster is healthy enough for the next step of a change."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from imagegen.base.problems import Problem, Severity
from imagegen.live.client import PATIENCE, CallerFactory
from imagegen.live.expected import ExpectedCluster
from imagegen.live.probe import LOOK_AGAIN, probe_members
from imagegen.live.report import StatusReport, create_report


def check_health(expected: ExpectedCluster, now: datetime, who: CallerFactory) -> StatusReport:
    """Return the status of the cluster. Check again after an error, which an election can cause."""
    report = create_report(expected, probe_members(expected, timeout=PATIENCE, who=who), at=now)
    if any(list_errors(report)):
        who(expected.store_path).clock.sleep(LOOK_AGAIN)
        report = create_report(expected, probe_members(expected, timeout=PATIENCE, who=who), at=now)
    return report


def list_errors(report: StatusReport) -> Iterator[Problem]:
    """Yield the errors of the status report. Members with different versions are not an error."""
    for finding in report.findings:
        if finding.severity is Severity.ERROR and finding.kind != "versions":
            yield Problem(where=finding.where, what=finding.what, hint=finding.hint)
