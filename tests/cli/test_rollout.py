"""imagegen.cli.rollout: choose the members, and clean up after a rollout."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.cli.rollout import open_rollout
from imagegen.operations.upgrade import plan_upgrade
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.ssh.member_access import MemberAccess
from tests.conftest import NOW
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.ssh import SimulatedHost
from tests.helpers.kinds import list_kinds


def test_planned_members_are_left_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Their machines may not exist yet, and etcd does not run there."""
    cluster = SimulatedCluster(tmp_path)
    names = [member.name for member in cluster.spec.members]
    planned = "members:\n  - {name: planned, address: 192.0.2.99}\n"
    cluster.path.write_text(cluster.path.read_text().replace("members:\n", planned))
    monkeypatch.setattr(MemberAccess, "prepare", lambda *_: None)
    loaded, options = load_spec(cluster.path, now=NOW), Options(now=NOW, pki=cluster.pki)
    assert len(loaded.spec.members) == len(names) + 1
    with open_rollout(loaded, options, cluster.who, yes=True, as_json=False) as rollout:
        assert [member.name for member in rollout.expected.cluster.members] == names
    assert sorted(plan_upgrade(loaded, options, who=cluster.who).order) == names


@pytest.mark.slow
def test_check_accepts_the_output_of_an_interrupted_renewal(simulated, monkeypatch):
    monkeypatch.setattr(SimulatedHost, "run_script", Mock(side_effect=KeyboardInterrupt))
    renew = ("certs", "renew", "cluster.yaml", "--ssh", "--yes")
    simulated.imagegen(*renew, status=130)
    assert "resuming an interrupted renewal" in simulated.imagegen(*renew, status=130)
    simulated.imagegen("check", "out")


@pytest.mark.slow
def test_the_kinds_of_a_script_reach_the_operator(simulated, monkeypatch):
    restart = ("apply", "cluster.yaml", "--restart", "--ssh", "--yes")
    assert "restarting" not in list_kinds(simulated.imagegen(*restart))
    monkeypatch.setenv("IMAGEGEN_KINDS", "1")
    assert list_kinds(simulated.imagegen(*restart)).count("restarting") == 3
    simulated.etcd.lead(simulated["a"].server.member_id)  # so that b is first
    simulated.stop("c")
    assert "error[quorum-at-risk]: b: " in simulated.imagegen(*restart, status=1)
