"""imagegen.health.findings.data: members with different data."""

import re
from collections.abc import Mapping
from dataclasses import replace

import pytest

from imagegen.base.problems import Problem
from imagegen.etcd.destructive_advice import Evidence
from imagegen.health.data_comparison import KeyHash, LogPosition
from imagegen.health.report import StatusReport
from imagegen.store.record import DataLost
from tests.conftest import NOW
from tests.health.builders import (
    answering,
    build_cluster,
    build_report,
    build_status,
    get_finding,
    get_ids,
    get_kinds,
    silent,
)


def hashed(report: StatusReport, hashes: Mapping[str, int]) -> StatusReport:
    """Return the report after these members have sent hashes of their data."""
    answers = {
        get_ids()[name]: KeyHash(revision=100, compact_revision=1, value=value)
        for name, value in hashes.items()
    }
    return replace(report, state=replace(report.state, hashes=answers))


def test_the_same_data() -> None:
    report = hashed(build_report(), {"a": 1, "b": 1, "c": 1})
    assert report.healthy
    assert report.to_json()["data"] == {
        "known": "good",
        "why": "a, b and c have the same keys and values (users and leases were not compared)",
        "groups": [["a", "b", "c"]],
    }


def test_replace_a_member_that_differs_from_the_majority() -> None:
    """First save its data: it may have writes that the others lack."""
    report = hashed(build_report(), {"a": 1, "b": 2, "c": 1})
    finding = get_finding(report, "data-differs")
    assert finding.where == "b"
    assert "differs from the data on a and c" in finding.what
    save, replace_member = "snapshot save SPEC FILE --from b", "member replace SPEC b --id "
    assert finding.hint.index(save) < finding.hint.index(replace_member)
    assert Evidence.DIFFERENT in finding.hint
    assert not report.healthy
    assert report.to_json()["data"]["groups"] == [["a", "c"], ["b"]]


@pytest.mark.parametrize("is_down", [True, False])
def test_without_a_majority_the_operator_decides(is_down: bool) -> None:
    """While a member is down, it may still belong to a majority."""
    probes = answering("a"), answering("b"), silent("c") if is_down else answering("c")
    hashes = {"a": 1, "b": 2} if is_down else {"a": 1, "b": 2, "c": 3}
    finding = get_finding(hashed(build_report(*probes), hashes), "data-differs")
    assert finding.where == "made"
    assert "no version has a majority" in finding.what
    assert "snapshot restore" in finding.hint
    assert (
        bool(re.search("snapshot rescue.*Start the members.*--compare-data", finding.hint))
        is is_down
    )
    assert ("Start the members" in finding.hint) is is_down


def test_a_difference_that_only_the_log_shows() -> None:
    """Which members agree is unknown, so no member may be replaced yet."""
    positions = {"a": 30, "b": 30, "c": 29}
    probes = [
        answering(name, position=LogPosition(raft_index=40, revision=revision))
        for name, revision in positions.items()
    ]
    report = build_report(*probes)
    problem = Problem(where="", what="the database has 1.2 GiB", hint="--compare-data")
    report = replace(report, state=replace(report.state, hash_problem=problem))
    finding = get_finding(report, "data-differs")
    assert "c has revision 29 at raft index 40" in finding.what
    assert finding.hint == "--compare-data"
    assert "data-not-compared" not in get_kinds(report.notes)


def test_data_that_was_not_compared() -> None:
    """This does not make the cluster unhealthy."""
    report = build_report()
    assert "data-not-compared" not in get_kinds(report.notes)
    problem = Problem(where="", what="the database has 1.2 GiB", hint="--compare-data")
    report = replace(report, state=replace(report.state, hash_problem=problem))
    assert get_finding(report, "data-not-compared").hint == "--compare-data"
    assert report.healthy
    assert report.to_json()["data"]["known"] == "unknown"


def test_an_accepted_loss_does_not_hide_a_difference() -> None:
    loss = DataLost(at=NOW, revision=101, raft_index=1001, accepted=True)
    report = hashed(build_report(cluster=build_cluster(loss)), {"a": 1, "b": 1, "c": 2})
    assert {"data-lost", "data-differs"} <= get_kinds(report.findings)
    assert not report.healthy


def test_a_leader_with_an_older_log_prevents_writes() -> None:
    """It was restored from a backup with a newer raft term than the others."""
    leader = answering("a", status=build_status("a", raft_index=10))
    report = hashed(build_report(leader, answering("b"), answering("c")), {"a": 1, "b": 2, "c": 2})
    finding = get_finding(report, "data-differs")
    assert "cannot accept writes" in finding.what
    assert "stop its etcd" in finding.hint
