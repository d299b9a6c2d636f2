"""The steps name the ports that the spec uses."""

import pytest

from imagegen.targets.ports import describe_ports
from imagegen.targets.target import list_targets, load_target
from tests.conftest import make_cluster

SPEC = "cluster: demo\nmembers: [{name: a, address: 10.0.0.1}]\n"
OTHER_PORTS = "ssh: {port: 2222}\netcd: {client_port: 4001, peer_port: 7001}"


@pytest.mark.parametrize(
    ("more", "ports"),
    [
        ("", "22, 2379 and 2380"),
        (OTHER_PORTS, "2222, 4001 and 7001"),
        ("etcd: {metrics: {at: member}}", "22, 2379, 2380 and 2381"),
        ("etcd: {metrics: {at: loopback}}", "22, 2379 and 2380"),
        ("etcd: {metrics_url: 'https://0.0.0.0:9379'}", "22, 2379, 2380 and 9379"),
        ("etcd: {metrics_url: 'http://127.0.0.1:9379'}", "22, 2379 and 2380"),
        ("renewal: {}", "22, 2379, 2380 and 9100"),
        (
            "backup: {repository: 's3:https://a.test/b', password_file: p}",
            "22, 2379, 2380 and 9100",
        ),
        ("install: {extra_packages: [prometheus-node-exporter]}", "22, 2379, 2380 and 9100"),
    ],
)
def test_the_ports_follow_from_the_spec(more, ports):
    assert describe_ports(make_cluster(SPEC + more).spec) == ports


def test_the_default_ports_are_named_without_a_spec():
    assert describe_ports(None) == "22, 2379 and 2380"


def test_a_forwarded_ssh_port_may_lead_to_port_22():
    text = SPEC.replace("}", ", ssh_address: 203.0.113.7}") + "ssh: {port: 2222}"
    assert describe_ports(make_cluster(text).spec) == "22, 2222, 2379 and 2380"


@pytest.mark.parametrize("target", ["ec2", "oci"])
def test_the_steps_name_the_ports(target):
    spec = make_cluster(SPEC + OTHER_PORTS).spec
    assert "ports 2222, 4001 and 7001" in load_target(target).get_instructions(spec)


def test_no_step_names_a_port_that_the_spec_has_changed():
    spec = make_cluster(SPEC + OTHER_PORTS).spec
    steps = {name: target.get_instructions(spec) for name, target in list_targets().items()}
    assert [name for name, text in steps.items() if "2379" in text or "2380" in text] == []
