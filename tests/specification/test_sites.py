"""Members at several sites have their own gateways and prefixes."""

import re

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.specification.read import parse_spec
from tests.helpers.command import Run

SPEC = """\
cluster: c
members:
  - {name: a, address: 10.1.0.10, gateway: 10.1.0.1}
  - {name: b, address: 10.2.0.10, gateway: 10.2.0.1}
  - {name: c, address: 10.3.0.10, gateway: 10.3.9.1, prefix: 16}
network: {prefix: 24, dns: [10.1.0.53]}
"""


def test_each_member_gets_the_network_of_its_site(tmp_path):
    (tmp_path / "c.yaml").write_text(SPEC)
    assert Run("build", "c.yaml", cwd=tmp_path).status == 0
    expected = {"b": {"10.2.0.10/24", "10.2.0.1"}, "c": {"10.3.0.10/16", "10.3.9.1"}}
    for name, values in expected.items():
        text = (tmp_path / f"out/c/members/{name}/network-config").read_text()
        assert set(re.findall(r"10\.[\d./]+", text)) == {*values, "10.1.0.53"}


@pytest.mark.parametrize(
    ("old", "new", "setting"),
    [
        (", prefix: 16", "", "members[2].gateway"),
        ("gateway: 10.3.9.1, ", "", "members[2].prefix"),
        ("prefix: 16", "prefix: 64", "members[2].prefix"),
        ("gateway: 10.2.0.1", "gateway: 'fd00::1'", "members[1].gateway"),
        ("prefix: 24", "dhcp: true", "members[0].gateway"),
    ],
)
def test_a_member_that_could_not_reach_the_others_is_an_error(old, new, setting, tmp_path):
    (tmp_path / "c.yaml").write_text(SPEC.replace(old, new))
    run = Run("check", "c.yaml", cwd=tmp_path)
    assert run.status == 1
    assert setting in run.err


@pytest.mark.parametrize(
    ("member", "setting", "hint"),
    [
        ("ansible_host: 203.0.113.7", "", "use ssh_address"),
        ("ssh_address: -oProxyCommand", "", "without a user or a port"),
        ("", "tls: false", "always use mutual TLS"),
        ("", "etcd: {ssl: false}", "always use mutual TLS"),
        ("peer_address: 100.64.0.1", "network: {prefix: 24}", "network.vpn"),
    ],
)
def test_hints_for_other_ways_to_reach_members(member, setting, hint):
    text = f"cluster: c\nmembers: [{{name: a, address: 10.0.0.11, {member}}}]\n{setting}\n"
    with pytest.raises(ImagegenError, match=hint):
        parse_spec(text, source="c.yaml")


def test_a_vpn_assigns_the_addresses_of_etcd(tmp_path):
    member = "name: a, address: 10.0.0.11, peer_address: 100.64.0.1, client_address: 100.64.0.1"
    spec = f"cluster: c\nmembers: [{{{member}}}]\nnetwork: {{prefix: 24, vpn: true}}\n"
    (tmp_path / "c.yaml").write_text(spec)
    for command in (("build", "c.yaml"), ("check", "out")):
        run = Run(*command, cwd=tmp_path)
        assert run.status == 0, run.err
    user_data = (tmp_path / "out/c/members/a/user-data").read_text()
    assert "ETCD_LISTEN_PEER_URLS=https://100.64.0.1:2380" in user_data
