"""A full disk is named as the cause of what it breaks."""

from dataclasses import replace

from imagegen.client.errors import Cause
from imagegen.health.machine_check import MachineFacts
from tests.health.builders import answering, build_report, get_finding, get_kinds, silent


def build_report_with(free_space: int):
    """Build the report on a cluster whose member c closes connections."""
    report = build_report(answering("a"), answering("b"), silent("c", Cause.DISCONNECTED))
    return replace(report, machines=MachineFacts(free_space={"c": free_space}))


def test_restarts_on_a_full_disk_are_not_blamed_on_a_certificate():
    report = build_report_with(free_space=0)
    assert "refused" not in get_kinds(report.findings)
    assert "disk-full" in get_finding(report, "unreachable").hint


def test_a_disk_with_room_explains_nothing():
    assert "refused" in get_kinds(build_report_with(free_space=10 << 30).findings)
