"""Test imagegen.documents.render: documents that every parser reads as intended."""

import pytest
import yaml

from imagegen.documents.render import render_node
from imagegen.documents.templates import Templates
from tests.conftest import EXAMPLES, make_cluster
from tests.documents.rendered import RENDERED, built, documents
from tests.helpers.cloud_init import run_commands


@pytest.mark.programs
@pytest.mark.parametrize("example", RENDERED)
@pytest.mark.parametrize("version", ["22.4", "25.1"])
def test_cloud_inits_own_schema(example, version, tmp_path):
    """Validate user-data with the oldest and newest cloud-init, without deprecated settings."""
    commands = []
    for index in range(len(built(example)[0].members)):
        path = tmp_path / f"user-data-{index}"
        path.write_text(documents(example, index).user_data)
        commands.append(["schema", "--config-file", str(path), "--annotate"])
    for status, output in run_commands(version, *commands):
        assert status == 0, output[-2000:]
        assert "Valid" in output
        assert "eprecat" not in output


@pytest.mark.programs
@pytest.mark.parametrize("example", [n for n in RENDERED if n not in ("smallest", "release")])
def test_cloud_inits_network_schema(example, tmp_path):
    """Validate network-config with a cloud-init that has a schema for it."""
    path = tmp_path / "network-config"
    path.write_text(documents(example).network_config)
    check = ("schema", "--schema-type", "network-config", "--config-file", str(path))
    [(status, output)] = run_commands("25.1", check)
    assert status == 0, output
    assert "Valid" in output
    assert "eprecat" not in output


@pytest.mark.programs
@pytest.mark.parametrize("version", ["22.4", "25.1"])
@pytest.mark.parametrize("renderer", ["netplan", "eni", "networkd"])
@pytest.mark.parametrize("example", ["icc-etcd", "three-members-ipv6", "hardened"])
def test_every_renderer_sets_the_address(example, renderer, version, tmp_path):
    """Configure address and gateway with each of cloud-init's renderers."""
    cluster, _ = built(example)
    path = tmp_path / "network-config"
    path.write_text(documents(example).network_config)
    convert = (
        *("devel", "net-convert", "--network-data", str(path), "--kind", "yaml"),
        *("--directory", str(tmp_path / "out"), "--distro", "debian"),
        *("--output-kind", renderer, "--mac", "eth0,52:54:00:f0:00:0b"),
    )
    [(status, output)] = run_commands(version, convert)
    assert status == 0, output[-2000:]
    written = "\n".join(
        path.read_text() for path in (tmp_path / "out").rglob("*") if path.is_file()
    )
    assert str(cluster.members[0].plan.address) in written
    assert str(cluster.spec.network.gateway) in written


def test_no_network_in_the_spec_is_cloud_inits_fallback():
    """Render an empty document, so that cloud-init uses DHCP."""
    assert yaml.safe_load(documents("smallest").network_config) is None


def test_instance_ids_differ_and_follow_the_generation_only():
    """Use a different instance-id for each member and generation."""
    cluster, pki = built("icc-etcd")
    metas = [yaml.safe_load(documents("icc-etcd", n).meta_data) for n in range(5)]
    assert len({meta["instance-id"] for meta in metas}) == 5
    assert [meta["local-hostname"] for meta in metas] == [m.name for m in cluster.members]
    text = (EXAMPLES / "icc-etcd.yaml").read_text()
    second = make_cluster(
        text.replace("address: 10.240.0.11", "address: 10.240.0.11\n    generation: 2")
    )
    node = render_node(second, second.members[0], pki, Templates())
    assert yaml.safe_load(node.meta_data)["instance-id"] != metas[0]["instance-id"]


def test_a_single_member_can_use_only_loopback():
    """Use the loopback address once, although it is in several settings."""
    cluster = make_cluster("cluster: c\nmembers: [{name: a, address: 127.0.0.1}]\n")
    assert cluster.members[0].listen_client_urls == ("https://127.0.0.1:2379",)


def test_no_key_in_a_repr():
    """Hide keys in the representation of values."""
    cluster, pki = built("icc-etcd")
    node = documents("icc-etcd")
    assert "PRIVATE" not in repr(node) + repr(pki) + repr(cluster)
