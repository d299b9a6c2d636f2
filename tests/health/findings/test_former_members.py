"""imagegen.health.findings.former_members: machines that return after their cluster was rebuilt."""

from pathlib import Path

import pytest

from imagegen.builder.build import build_cluster
from imagegen.health.report import StatusReport, save_observation
from imagegen.operations.data.snapshot import choose_source
from imagegen.operations.status import status
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from tests.conftest import NOW
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import Simulated
from tests.health.builders import FOREIGN_ID, SPEC, get_finding, get_kinds


def check(built: SimulatedCluster) -> StatusReport:
    return status(built.spec, built.pki, clock=lambda: NOW, who=built.who)


def rebuild(built: SimulatedCluster) -> Simulated:
    """Replace the cluster by one in which b and c have other addresses. Return the old one."""
    old = built.etcd
    old.stop("a")
    built.path.write_text(SPEC.replace(".12", ".22").replace(".13", ".23"))
    loaded, output = load_spec(built.path, now=NOW), built.path.parent / "out"
    options = Options(
        now=NOW, output=output, pki=built.pki, new_cluster=True, reissue=True, force=True
    )
    built.spec, built.etcd = loaded.spec, Simulated(build_cluster(loaded, options).cluster)
    built.etcd.neighbours = [old]
    old.pass_time(30)
    return old


@pytest.fixture
def built(tmp_path: Path) -> SimulatedCluster:
    """Return a cluster whose store records that it has run."""
    built = SimulatedCluster(tmp_path)
    save_observation(check(built), built.pki)
    return built


def test_former_members_with_a_quorum_are_a_second_cluster(built: SimulatedCluster) -> None:
    old = rebuild(built)
    report = check(built)
    finding = get_finding(report, "second-cluster")
    assert not report.healthy
    assert finding.where == "b (192.0.2.12), c (192.0.2.13)"
    assert finding.hint.index("save SPEC FILE --from 192.0.2.12`") < finding.hint.index("shut down")
    source = choose_source(built.spec, built.pki, name="192.0.2.12", who=built.who)
    assert source.status.cluster_id == old.cluster_id

    old.stop("b")
    report = check(built)
    assert report.healthy
    assert "rescue SPEC FILE --from c`" in get_finding(report, "second-cluster").hint
    old.stop("c")
    assert "second-cluster" not in get_kinds(check(built).findings)


def test_another_cluster_may_use_the_old_addresses(built: SimulatedCluster) -> None:
    rebuild(built).cluster_id = FOREIGN_ID
    assert "second-cluster" not in get_kinds(check(built).findings)


def test_addresses_of_a_cluster_that_has_never_run_are_not_asked(tmp_path: Path) -> None:
    built, requests = SimulatedCluster(tmp_path), list[str]()
    rebuild(built).on_call = requests.append
    check(built)
    assert requests == []
