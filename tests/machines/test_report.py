"""Test the report."""

import json
from dataclasses import replace

from tests.harness.virtual.cluster import Software
from tests.helpers.quotations import not_prose

from .drill import Figures
from .report import Report, Trial


def test_the_table_ends_with_the_count() -> None:
    """Show a failure in the table with its reason, and in the last line."""
    report = Report("trixie", order=7, seconds=99.5)
    report.members = [Figures("etcd-1", 70.1, 98.7, 72, {"install": 22.0})]
    report.quorum = 98.7
    report.trials = [Trial("form", True, 101.0, "1 member"), Trial("reboot", False, 60, "too late")]
    lines = report.as_table().splitlines()
    assert "etcd-1" in lines[1]
    assert "98.7 s" in lines[1]
    assert any(line.startswith("FAILED reboot") and not_prose("too late") in line for line in lines)
    assert lines[-1] == "1 passed, 1 failed"
    assert json.loads(report.as_json())["members"][0]["steps"] == {"install": 22.0}


def test_the_report_names_what_ran() -> None:
    """List software versions with each trial, and each version once at the end."""
    old = Software("Debian 13", "x86_64", "6.12", "257", "3.13", "25.1", "3.4.23", "/opt/etcd")
    new = replace(old, etcd="3.5.16")
    report = Report("trixie-amd64", order=7)
    report.trials = [
        Trial("release", True, 1, "", (old,)),
        Trial("upgraded", True, 1, "", (old, new)),
    ]
    *_, first, second, _, _ = report.as_table().splitlines()
    assert first == f"ran {old}"
    assert second == f"ran {new}"
    upgraded = json.loads(report.as_json())["trials"][1]
    assert [ran["etcd"] for ran in upgraded["ran"]] == ["3.4.23", "3.5.16"]
