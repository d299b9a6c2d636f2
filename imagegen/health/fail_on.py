"""Decide whether a healthy cluster fails ``status --fail-on``."""

from collections.abc import Iterator, Set

from imagegen.base.problems import Problem
from imagegen.health.kinds import Kind
from imagegen.health.report import StatusReport


def list_failures(report: StatusReport, kinds: Set[str]) -> Iterator[Problem]:
    """Yield why the report fails. Backups and disks that could not be checked also count."""

    def fail(what: str, hint: str = "") -> Problem:
        return Problem(where=report.expected.cluster.name, what=what, hint=hint, kind="fail-on")

    if reported := {finding.kind for finding in report.findings} & kinds:
        yield fail(f"has warnings that --fail-on names: {', '.join(sorted(reported))}")
    if Kind.BACKUP in kinds and report.backups and report.backups.unknown:
        yield fail(
            f"cannot check the backups: {report.backups.unknown}",
            "This machine needs restic, the secret files of `backup`, and access to the repository",
        )
    unchecked = {probe.name for probe in report.state.probes} - report.machines.free_space.keys()
    if Kind.DISK_FULL in kinds and unchecked:
        yield fail(
            f"cannot check the disks of {', '.join(sorted(unchecked))}",
            "That needs --ssh, and a login on each member. Adopted members cannot be checked",
        )
