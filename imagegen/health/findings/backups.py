"""Findings about the backups that the members make."""

from collections.abc import Iterator
from datetime import datetime, timedelta

from imagegen.base.values import frozen
from imagegen.health.findings.context import Finding, note, warning
from imagegen.health.kinds import Kind

#: Members test a backup every week, so an older proof means that at least one test has failed.
PROVEN_LIMIT = timedelta(days=14)
_HINT = (
    "Check `journalctl -u imagegen-backup` on the members, or take a backup with `imagegen backup"
    " now SPEC --ssh`."
)


@frozen
class BackupAges:
    """When the newest backups of a cluster were made, or why this is unknown."""

    newest: datetime | None = None
    proven: datetime | None = None
    unknown: str = ""


def find_backup_problems(
    name: str, ages: BackupAges, interval: int, at: datetime
) -> Iterator[Finding]:
    """Report the age of the newest proven backup; warn if it, or the newest backup, is too old."""
    if ages.unknown:
        message = f"the age of the newest backup is unknown: {ages.unknown}"
        yield note(Kind.BACKUP, name, message, "")
        return
    if ages.newest and at - ages.newest > timedelta(seconds=2 * interval):
        yield warning(
            Kind.BACKUP, name, f"the newest backup is {_format_age(at - ages.newest)} old", _HINT
        )
    if not ages.proven:
        message = "the repository does not have a proven (restore-tested) backup"
        yield warning(Kind.BACKUP, name, message, _HINT)
        return
    message = f"the newest proven (restore-tested) backup is {_format_age(at - ages.proven)} old"
    if at - ages.proven > max(PROVEN_LIMIT, timedelta(seconds=2 * interval)):
        yield warning(Kind.BACKUP, name, message, _HINT)
    else:
        yield note(Kind.BACKUP, name, message, "")


def _format_age(age: timedelta) -> str:
    minutes = max(0, int(age.total_seconds() / 60))
    for unit, size in (("days", 24 * 60), ("hours", 60)):
        if minutes >= 2 * size:
            return f"{minutes // size} {unit}"
    return "1 minute" if minutes == 1 else f"{minutes} minutes"
