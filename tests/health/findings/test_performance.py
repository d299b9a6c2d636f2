"""imagegen.health.findings.performance: the limit of each measurement."""

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from imagegen.health.metrics import MemberMetrics
from tests.health.builders import (
    SPEC,
    answering,
    build_cluster,
    build_report,
    build_status,
    get_finding,
    get_kinds,
)

MIB = 1024**2


@pytest.mark.parametrize(
    ("changes", "kind", "severity"),
    [
        ({"response_seconds": 0.16}, None, ""),
        ({"response_seconds": 0.17}, "slow", "warning"),
        ({"metrics": MemberMetrics(fsync=0.010, commit=0.025)}, None, ""),
        ({"metrics": MemberMetrics(fsync=0.016)}, "slow-disk", "note"),
        ({"metrics": MemberMetrics(fsync=1.024)}, "slow-disk", "warning"),
        ({"metrics": MemberMetrics(commit=0.032)}, "slow-disk", "note"),
        ({"metrics": MemberMetrics(commit=0.512)}, "slow-disk", "warning"),
        ({"status": build_status("c", raft_index=0)}, None, ""),
        ({"status": build_status("c", db_size=1638 * MIB)}, None, ""),
        ({"status": build_status("c", db_size=1639 * MIB)}, "database", "warning"),
        (
            {"status": build_status("c", db_size=90), "metrics": MemberMetrics(quota=100)},
            "database",
            "warning",
        ),
        ({"clock_skew": timedelta(seconds=5)}, None, ""),
        ({"clock_skew": timedelta(seconds=-6)}, "clock-skew", "warning"),
        ({"clock_skew": timedelta(hours=1)}, "clock-skew", "error"),
    ],
)
def test_each_limit(changes: dict[str, Any], kind: str | None, severity: str) -> None:
    """Report a member only if it exceeds the limit."""
    report = build_report(answering("a"), answering("b"), replace(answering("c"), **changes))
    kinds = {"slow", "slow-disk", "database", "clock-skew", "lag"}
    assert get_kinds((*report.findings, *report.notes)) & kinds == ({kind} if kind else set())
    if kind:
        finding = get_finding(report, kind)
        assert (finding.where, str(finding.severity)) == ("c", severity)
        assert finding.hint


@pytest.mark.parametrize(("seconds", "text"), [(0.016, "takes 16 ms"), (1.024, "takes 1.0 s")])
def test_a_slow_disk_is_reported_with_its_delay(seconds: float, text: str) -> None:
    slow = answering("c", metrics=MemberMetrics(fsync=seconds))
    assert text in get_finding(build_report(answering("a"), answering("b"), slow), "slow-disk").what


def test_a_quota_of_minus_one_is_no_quota() -> None:
    """The spec may say so, or the member's metrics."""
    spec = f"{SPEC}\netcd: {{settings: {{ETCD_QUOTA_BACKEND_BYTES: '-1'}}}}\n"
    statuses = {name: build_status(name, db_size=9 * 1024 * MIB) for name in "abc"}
    probes = [answering(name, status=status) for name, status in statuses.items()]
    assert "database" in get_kinds(build_report(*probes).findings)
    report = build_report(*probes, cluster=build_cluster(spec=spec))
    assert "database" not in get_kinds(report.findings)
    measured = [replace(probe, metrics=MemberMetrics(quota=-1)) for probe in probes]
    assert "database" not in get_kinds(build_report(*measured).findings)


def test_a_member_that_needs_a_snapshot_to_catch_up() -> None:
    ahead = [answering(name, status=build_status(name, raft_index=6001)) for name in "ab"]
    assert "5,001 entries" in get_finding(build_report(*ahead, answering("c")), "lag").what
    closer = [answering(name, status=build_status(name, raft_index=6000)) for name in "ab"]
    assert "lag" not in get_kinds(build_report(*closer, answering("c")).findings)


def test_without_metrics_the_quota_is_that_of_the_spec() -> None:
    spec = "cluster: made\netcd: {quota: 1MiB}\nmembers: [{name: a, address: 192.0.2.11}]\n"
    probe = answering("a", status=build_status("a", db_size=900_000))
    assert (
        "86% of the 1.0 MiB quota"
        in get_finding(build_report(probe, cluster=build_cluster(spec=spec)), "database").what
    )
