"""imagegen.health.findings.links: running members that do not reach each other."""

from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest

from imagegen.health.metrics import MemberMetrics
from imagegen.operations.status import status
from tests.conftest import NOW
from tests.harness.simulation.cluster import SimulatedCluster
from tests.health.builders import answering, build_report, get_finding, get_ids, get_kinds, silent


@pytest.mark.parametrize(
    ("blocked", "message"),
    [
        (["cb"], "c cannot reach b at https://192.0.2.12:2380"),
        (
            ["bc", "cb"],
            "b cannot reach c at https://192.0.2.13:2380, and c cannot reach b at "
            "https://192.0.2.12:2380",
        ),
    ],
)
def test_a_broken_link_is_named(tmp_path: Path, blocked: list[str], message: str) -> None:
    built = SimulatedCluster(tmp_path)
    for source, target in blocked:
        built.etcd.server(source).blocked = frozenset({built.etcd.server(target).member_id})
    report = status(built.spec, built.pki, clock=lambda: NOW, who=built.who)
    finding = get_finding(report, "link")
    assert finding.what == message
    assert f"`journalctl --unit=etcd` on {blocked[0][0]} " in finding.hint
    assert not report.healthy


def test_a_link_that_drops_packets(tmp_path: Path) -> None:
    """Only the number of round trips shows it. A cluster without such a link is not delayed."""
    built = SimulatedCluster(tmp_path)
    cluster = built.etcd
    cluster.pass_time(60)
    for server in cluster.servers:
        server.clock = datetime.fromtimestamp(1 + cluster.time, UTC)
    check = partial(status, built.spec, built.pki, clock=lambda: NOW, who=built.who)
    assert "link" not in get_kinds(check().findings)
    assert cluster.time < 62
    cluster.server("b").dropped = frozenset({cluster.server("c").member_id})
    assert get_finding(check(), "link").what == "b cannot reach c at https://192.0.2.13:2380"


def test_a_peer_without_a_metric_was_never_reached() -> None:
    metrics = MemberMetrics(peers={get_ids()["a"]: True})
    report = build_report(answering("a"), answering("b", metrics=metrics), answering("c"))
    assert get_finding(report, "link").what.startswith("b cannot reach c ")


def test_a_member_that_is_down_is_not_a_broken_link() -> None:
    metrics = MemberMetrics(peers={get_ids()["a"]: True, get_ids()["c"]: False})
    report = build_report(answering("a"), answering("b", metrics=metrics), silent("c"))
    assert "link" not in get_kinds(report.findings)
