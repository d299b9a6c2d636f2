"""The hints for members from an image lead to steps that work with an image."""

import re

import pytest

from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import CATCH_UP, SSH, STATUS, refuse
from tests.health.builders import SPEC

REPLACE = ("member", "replace", "cluster.yaml")


def describe_image(version: str) -> str:
    return f"{SPEC}install: {{mode: preinstalled}}\netcd: {{version: {version}}}\n"


def read_named_section(cluster: SimulatedCluster, output: str) -> str:
    section = re.findall(r"imagegen docs packer ([\w-]+)", output)[0]
    return cluster.imagegen("docs", "packer", section)


@pytest.fixture
def cluster(tmp_path, simulated) -> SimulatedCluster:
    spec = describe_image("3.5.37")
    return SimulatedCluster(
        tmp_path / "image", spec, now=simulated.now, version="3.5.37"
    ).install_seeds()


@pytest.mark.parametrize("version", ["3.6.18", "3.7.5", "3.4.45"])
def test_a_version_that_cannot_join_leads_to_the_steps_for_images(version, cluster):
    cluster.write_spec(describe_image(version))
    output = refuse(cluster, *REPLACE, "b", "--id", f"{cluster['b'].server.member_id:x}")
    assert "Set etcd.version" not in output
    assert "pin --bundle" in read_named_section(cluster, output)
    output = refuse(cluster, "upgrade", "cluster.yaml", *SSH)
    assert "pin --bundle" in read_named_section(cluster, output)


def test_mixed_versions_do_not_lead_to_a_refused_upgrade(cluster):
    cluster["b"].server.version = "3.6.18"
    output = cluster.imagegen(*STATUS)
    assert "imagegen upgrade" not in output
    assert "roll.sh" in read_named_section(cluster, output)


def test_the_hints_after_a_job_has_lost_its_store_finish_the_replacement(simulated, tmp_path):
    old = simulated.share_with(tmp_path / "next-job")
    simulated.power_off("b")
    simulated.imagegen(*REPLACE, "b")
    simulated.etcd.boot(next(m for m in simulated.load_model().members if m.name == "b"))
    simulated.install_seeds("b").etcd.pass_time(30)

    for _ in ("before", "after the first observation"):
        output = old.imagegen(*STATUS, "--ssh", status=1)
        assert "imagegen member replace cluster.yaml --ssh b" in output
        assert "etcdctl" not in output
        assert "old-store" not in output or "No action is needed" not in output
    old.imagegen(*CATCH_UP)
    assert "imagegen member replace cluster.yaml b" in old.imagegen(*REPLACE, "a", status=1)
    old.imagegen(*REPLACE, "b")
    old.imagegen(*STATUS)


@pytest.mark.slow
def test_a_member_is_added_under_another_name_while_its_replacement_waits(simulated):
    """These are the manual's steps while an Incus host is down."""
    simulated.power_off("b")
    simulated.imagegen(*REPLACE, "b")
    simulated.imagegen("member", "remove", "cluster.yaml", "b")
    address = str(next(m for m in simulated.spec.members if m.name == "b").address)
    text = simulated.path.read_text()
    simulated.write_spec(text.replace("name: b", "name: d").replace(address, f"{address}9"))
    simulated.imagegen("certs", "revoke", "cluster.yaml", "--member", "b", *SSH)
    simulated.imagegen("member", "add", "cluster.yaml", "d")
    simulated.etcd.boot(next(m for m in simulated.load_model().members if m.name == "d"))
    simulated.install_seeds("d").etcd.pass_time(30)
    simulated.imagegen("member", "add", "cluster.yaml", "d")
    simulated.imagegen(*STATUS)
