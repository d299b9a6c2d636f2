"""The build warns if the kernel would choose a source that the peer certificate lacks."""

import re

import pytest

from tests.site_checks.specs import PEER_NIC, POLICY_ROUTE, format_members, list_uncertain_warnings

STATIC = "network: {prefix: 24, gateway: 10.0.0.1}"
OWN_TABLE = "{to: default, via: 10.N.20.1, table: 2}"
TO_SITES = "to: 10.0.0.0/8, via: 10.N.20.1"


def one_nic(address: str, device: str) -> str:
    return f"address: '{address}', network_config: {{version: 2, ethernets: {{a: {{{device}}}}}}}"


def second_nic(nic: str) -> str:
    return f"address: 10.0.0.1N, interface: a, nics: [{{interface: b, {nic}}}]"


TWO_IPV6 = one_nic("fd00:1::1N", "addresses: ['fd00:1::1N/64', 'fd00:1::1:N/64']")
VERSION_1 = """address: 10.N.20.3, network_config: {version: 1, config: [
    {type: physical, name: a, subnets: [
      {type: static, address: 10.N.10.3, netmask: 255.255.255.0, gateway: 10.N.10.1}]},
    {type: physical, name: b, subnets: [{type: static, address: 10.N.20.3/24}]}]}"""
GATEWAY_ON_CLIENT_NIC = """address: 10.0.0.1N, interface: a, peer_address: 10.N.20.3,
    client_address: 10.N.10.3, nics: [{interface: b, addresses: [10.N.20.3/24]},
    {interface: c, addresses: [10.N.10.3/24], gateway: 10.N.10.1}]"""


@pytest.mark.parametrize(
    ("member", "more", "source"),
    [
        (POLICY_ROUTE, "", "10.1.10.3"),
        (VERSION_1, "", "10.1.10.3"),
        (f"{TWO_IPV6}, client_address: 'fd00:1::1:N'", "", "fd00:1::1:1"),
        (one_nic("10.0.0.1N", "addresses: [10.0.0.2N/24, 10.0.0.1N/24]"), "", "10.0.0.21"),
        (
            second_nic("addresses: [10.0.0.2N/24]") + ", client_address: 10.0.0.2N",
            STATIC,
            "10.0.0.21",
        ),
        (PEER_NIC.replace("[10.1.0.1N/24]", "[10.1.0.2N/24, 10.1.0.1N/24]"), STATIC, "10.1.0.21"),
        (GATEWAY_ON_CLIENT_NIC, "network: {prefix: 24}", "10.1.10.3"),
    ],
)
def test_a_wrong_source_is_reported_until_the_hint_is_followed(member, more, source):
    text = format_members(member, more)
    doubts = list_uncertain_warnings(text)
    assert len(doubts) == 3
    assert f"from {source}," in doubts[0].what
    for number, doubt in enumerate(doubts, 1):
        setting = re.findall("`(extra_addresses.*?)`", doubt.hint)[0]
        text = text.replace(f"name: m{number},", f"name: m{number}, {setting},")
    assert not list_uncertain_warnings(text)


@pytest.mark.parametrize(
    ("member", "more"),
    [
        (PEER_NIC, STATIC),
        (PEER_NIC, ""),
        (POLICY_ROUTE.replace("10.N.20.3", "10.1.20.1N").replace("N.20.1,", "1.20.1,"), ""),
        (POLICY_ROUTE.replace(OWN_TABLE, f"{{{TO_SITES}}}"), ""),
        (POLICY_ROUTE.replace("via: 10.N.10.1", "via: 10.N.10.1, from: 10.N.20.3"), ""),
        (POLICY_ROUTE.replace("from: 10.N.20.3", "to: 10.0.0.0/8"), ""),
        (
            POLICY_ROUTE.replace("table: 2}],", "metric: 1}],").replace(
                "10.1}", "10.1, metric: 2}"
            ),
            "",
        ),
        (POLICY_ROUTE.replace("host0: {", "host0: {dhcp4: true, "), ""),
        (POLICY_ROUTE, "extra_user_data: {runcmd: [ip route add 10.0.0.0/8 dev host1]}"),
        (one_nic("10.0.0.1N", "addresses: [10.0.0.1N/24, 10.0.0.2N/24]"), ""),
        (one_nic("10.0.0.1N", "addresses: [10.0.0.2N/32, 10.9.0.N/24, 10.0.0.1N/24]"), ""),
        (TWO_IPV6.replace("fd00:1::1:N", "fd00:2::N"), ""),
        (TWO_IPV6.replace("'fd00:1::1:N/64'", "{'fd00:1::1:N/64': {lifetime: 0}}"), ""),
        (second_nic("addresses: [10.9.0.1N/24]") + ", client_address: 10.9.0.1N", STATIC),
        # The peers are reached from `address`, which is in the certificate.
        (PEER_NIC.replace("10.1.0.1N", "10.N.0.9"), STATIC),
        ("address: 10.0.0.1N, peer_address: 192.0.2.N", "network: {prefix: 24, vpn: true}"),
    ],
)
def test_a_right_or_unknown_source_is_not_reported(member, more):
    assert not list_uncertain_warnings(format_members(member, more))


def test_a_route_in_another_table_does_not_lead_to_the_peers():
    member = POLICY_ROUTE.replace(", routes: [{to: default, via: 10.N.10.1}]", "")
    assert (
        "m1 does not have a route to m2, m3"
        in list_uncertain_warnings(format_members(member))[0].what
    )
