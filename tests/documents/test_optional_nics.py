"""A boot does not wait for the DHCP server of a NIC that etcd does not need."""

import pytest

from imagegen.documents.network_config import compose_network_config
from imagegen.specification.read import parse_spec

ROUTED = "network: {prefix: 24, gateway: 10.0.0.254, renderer: netplan}"


@pytest.mark.parametrize(
    ("member", "more", "is_optional"),
    [
        ("", ROUTED, True),
        ("", "network: {dhcp: true}", True),
        ("", "network: {prefix: 24}", False),  # the route to the packages
        ("peer_address: 10.1.0.1,", ROUTED, False),
        ("", f"{ROUTED}\nextra_user_data: {{mounts: [['nas:/a', /var/lib/etcd, nfs]]}}", False),
    ],
)
def test_a_further_nic_with_dhcp(member, more, is_optional):
    nics = "interface: a, nics: [{interface: b, dhcp: true}]"
    text = f"cluster: c\nmembers: [{{name: m, address: 10.0.0.1, {member} {nics}}}]\n{more}"
    spec, _ = parse_spec(text, source="c")
    devices = compose_network_config(spec, spec.members[0])["ethernets"]
    assert [name for name in devices if devices[name].get("optional")] == ["b"] * is_optional
