"""Test the report."""

import json

from tests.helpers.quotations import not_prose

from .report import Trial, format_table


def test_the_table_has_the_figures_and_the_reason_of_a_failure() -> None:
    boot = {"member": "etcd-1", "cloud_init_done": 70.1, "healthy": 98.7, "steps": {"install": 22}}
    formed = Trial("core/form@trixie", True, 101.0, "1 member", first_boots=[boot])
    failed = Trial("core/reboot@trixie", False, 60, "too late\nthe console")
    first, figures, last = format_table([formed, failed])
    assert first.startswith("passed core/form@trixie")
    assert "etcd-1" in figures
    assert "98.7 s" in figures
    assert last.startswith("FAILED core/reboot@trixie")
    assert last.endswith(not_prose("too late"))
    assert json.loads(formed.as_json())["first_boots"][0]["steps"] == {"install": 22}


def test_the_report_names_what_ran() -> None:
    """List software versions with each trial, and each version once at the end."""
    release = Trial("release", True, 1, "", ["3.4.23"])
    upgraded = Trial("upgraded", True, 1, "", ["3.4.23", "3.5.16"])
    _, _, *versions = format_table([release, upgraded])
    assert versions == ["ran 3.4.23", "ran 3.5.16"]
    assert json.loads(upgraded.as_json())["ran"] == ["3.4.23", "3.5.16"]
