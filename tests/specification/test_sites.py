"""Members at several sites have their own gateways and prefixes."""

import re

import pytest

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
