"""Test imagegen.health.findings.backups."""

from datetime import timedelta

import pytest

from imagegen.health.findings.backups import BackupAges, find_backup_problems
from tests.conftest import NOW


@pytest.mark.parametrize(
    ("newest", "proven", "expected"),
    [
        (1, 70, ["note: the newest proven (restore-tested) backup is 2 days old"]),
        (
            13,
            13,
            [
                "warning: the newest backup is 13 hours old",
                "note: the newest proven (restore-tested) backup is 13 hours old",
            ],
        ),
        (1, 15 * 24, ["warning: the newest proven (restore-tested) backup is 15 days old"]),
        (1, None, ["warning: the repository does not have a proven (restore-tested) backup"]),
        (None, None, ["warning: the repository does not have a proven (restore-tested) backup"]),
    ],
)
def test_old_backups_cause_warnings(newest, proven, expected):
    times = (hours and NOW - timedelta(hours=hours) for hours in (newest, proven))
    ages = BackupAges(**dict(zip(("newest", "proven"), times, strict=True)))
    findings = find_backup_problems("c", ages, 6 * 3600, NOW)
    assert [f"{finding.severity}: {finding.what}" for finding in findings] == expected


@pytest.mark.parametrize(
    ("minutes", "age"),
    [
        (-3, "0 minutes"),
        (1, "1 minute"),
        (119, "119 minutes"),
        (120, "2 hours"),
        (2879, "47 hours"),
        (2880, "2 days"),
        (40 * 1440, "40 days"),
    ],
)
def test_a_backup_may_be_two_intervals_old(minutes, age):
    made = NOW - timedelta(minutes=minutes)
    [finding] = find_backup_problems("c", BackupAges(newest=made, proven=made), 20 * 86400, NOW)
    assert (finding.severity, f" is {age} old" in finding.what) == ("note", True)
