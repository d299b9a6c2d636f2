"""New machines get a better network-config, and existing ones keep their lease and NIC names."""

import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml

from imagegen._version import __version__
from imagegen.documents.network_config import compose_network_config, identifies_by_mac
from tests.conftest import make_cluster, require_program
from tests.fixtures import older
from tests.harness.simulation.cluster import SimulatedCluster
from tests.health.builders import SPEC
from tests.helpers.command import Run, edit

DHCP = "network: {dhcp: true}\n"
MAC = ', mac: "52:54:00:00:00:0a"'


def compose(member: str, more: str) -> dict | None:
    text = f"cluster: c\nmembers: [{{name: a, address: 192.0.2.1{member}}}]\n{more}"
    spec = make_cluster(text).spec
    return compose_network_config(spec, spec.members[0])


def list_identified(output: Path) -> list[str]:
    configs = sorted(output.glob("members/*/network-config"))
    assert configs
    return [path.parent.name for path in configs if "dhcp-identifier" in path.read_text()]


@pytest.mark.parametrize("member", ["", MAC, ", interface: ens3"])
def test_networkd_gets_the_identifier(member, tmp_path):
    (tmp_path / "etc/netplan").mkdir(parents=True)
    (tmp_path / "etc/netplan/50.yaml").write_text(yaml.dump({"network": compose(member, DHCP)}))
    subprocess.run((require_program("netplan-generate"), "--root-dir", tmp_path), check=True)
    [unit] = tmp_path.glob("run/systemd/network/*.network")
    assert "ClientIdentifier=mac" in unit.read_text()


@pytest.mark.parametrize(
    "network", ["{prefix: 24}", "{dhcp: true, version: 1}", "{dhcp: true, renderer: ifupdown}"]
)
def test_other_networks_keep_the_portable_version(network):
    config = compose(MAC, f"network: {network}")
    assert config["version"] == 1
    assert not identifies_by_mac(config)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("version", ["0.3.0", "0.5.0"])
def test_members_of_an_earlier_version_keep_their_identifier(version, tmp_path):
    previous = older.put_in_place(version, "shared", tmp_path)
    edit(tmp_path / "cluster.yaml", "members:", f"{DHCP}members:")
    build = ("build", "cluster.yaml", "--force", "--now", older.NOW)
    for member in ("a", "b"):
        edit(tmp_path / "cluster.yaml", f"name: {member},", f"name: {member}, generation: 2,")
        assert Run(*build, cwd=tmp_path).status == 0
        assert list_identified(previous.output) == []
    assert Run(*build, "--new-cluster", "--offline", cwd=tmp_path).status == 0
    assert list_identified(previous.output) == ["a", "b", "c"]


@pytest.mark.slow
def test_only_a_replacement_gets_the_new_identifier(tmp_path):
    cluster = SimulatedCluster(tmp_path, now=datetime.now(UTC)).install_seeds()
    cluster.write_spec(SPEC + DHCP)
    cluster.power_off("b")
    cluster.replace_machine("b")
    cluster.imagegen("build", "cluster.yaml", "--force")
    assert list_identified(cluster.output) == ["b"]


@pytest.mark.slow
@pytest.mark.parametrize("network", ["{prefix: 24}", "{dhcp: true}"])
def test_only_new_machines_stop_renaming_their_nic(network, tmp_path):
    """The seeds for Ubuntu 24.04 are those that imagegen 0.6.0 has also built for 26.04."""

    def build(distribution: str, *options: str) -> tuple[str, str]:
        (tmp_path / "cluster.yaml").write_text(
            f"cluster: c\nmembers: [{{name: a, address: 192.0.2.1{MAC}}}]\n"
            f"network: {network}\ndistribution: {distribution}\n"
        )
        run = Run("build", "--force", *options, cwd=tmp_path)
        assert run.status == 0, run.err
        return (tmp_path / "out/c/members/a/network-config").read_text(), run.err

    renaming, _ = build("ubuntu-24.04")
    kept, notes = build("ubuntu-26.04")
    assert kept == renaming
    assert "--new-cluster" in notes.partition("renames a NIC")[2]
    assert Run("render", "--preview", "--document", "network-config", cwd=tmp_path).out == kept
    new, _ = build("ubuntu-26.04", "--new-cluster", "--offline")
    assert "set-name" not in yaml.safe_load(new)["ethernets"]["eth0"]
    assert build("ubuntu-26.04")[0] == new
    edit(tmp_path / "pki/c/generations/1/cluster.json", __version__, "0.6.0")
    assert Run("store", "use", "1", "cluster.yaml", cwd=tmp_path).status == 0
    assert build("ubuntu-26.04")[0] == renaming
