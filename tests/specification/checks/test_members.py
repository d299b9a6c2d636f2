"""Test the checks of members, clients and users."""

import re

import pytest

from imagegen.base.problems import Severity
from imagegen.specification.read import parse_spec
from tests.specification.specs import PLAIN, STATIC, Fault, assert_reported, find_problems

#: Network configurations for a NIC with the given MAC address.
V2 = "{{version: 2, ethernets: {{e: {{match: {{macaddress: '{}'}}, set-name: e, dhcp4: true}}}}}}"
V1 = (
    "{{version: 1, config: [{{type: physical, name: e, mac_address: '{}', "
    "subnets: [{{type: dhcp}}]}}]}}"
)


def add_to_members(*settings: str) -> str:
    """Return the plain spec with these settings in its first members."""
    text = PLAIN
    for index, member_settings in enumerate(settings, 1):
        text = text.replace(f"10.0.0.{index}}}", f"10.0.0.{index}, {member_settings}}}")
    return text


def format_config(*addresses: str) -> str:
    """Return a network_config with static addresses."""
    return f"network_config: {{version: 2, ethernets: {{e: {{addresses: {[*addresses]}}}}}}}"


FAULTS = {
    "MAC address in two network-configs": Fault(
        add_to_members(
            "network_config: " + V2.format("52:54:00:AA:00:01"),
            "network_config: " + V1.format("52:54:00:aa:00:01"),
        ),
        ("members[1].network_config: 52:54:00:aa:00:01 ", "members[0]"),
    ),
    "MAC address of another member in a network-config": Fault(
        add_to_members(
            "mac: '52:54:00:00:00:01'", "network_config: " + V1.format("52:54:00:00:00:01")
        ),
        ("members[1].network_config: 52:54:00:00:00:01 ", "members[0]"),
    ),
    "address in two network-configs": Fault(
        add_to_members(
            format_config("10.0.0.1/24", "10.9.0.1/24"), format_config("10.0.0.2/24", "10.9.0.1/24")
        ),
        ("members[1].network_config: 10.9.0.1 ", "members[0]"),
        Severity.WARNING,
    ),
    "loopback": Fault(
        PLAIN.replace("10.0.0.2", "127.0.0.2"),
        ("members[1].address: 127.0.0.2 ",),
        Severity.WARNING,
    ),
    "even number of members": Fault(
        PLAIN + "  - {name: e, address: 10.0.0.4}\n", ("4 members", "3 or 5"), Severity.WARNING
    ),
    "single member": Fault(
        "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\n",
        ("members: a single-member ",),
        Severity.WARNING,
    ),
    "duplicate name": Fault(
        PLAIN.replace("name: d", "name: a"), ("members[2].name: a ", "members[0]")
    ),
    "duplicate address": Fault(
        PLAIN.replace("10.0.0.3", "10.0.0.1"), ("members[2].address", "10.0.0.1", "members[0]")
    ),
    "duplicate peer address": Fault(
        PLAIN.replace("10.0.0.3}", "10.0.0.3, peer_address: 10.0.0.1}"),
        ("members[2].peer_address", "members[0]"),
    ),
    "duplicate mac": Fault(
        STATIC.replace("interface: ens3", 'mac: "52:54:00:00:00:01"'),
        ("members[1].mac: 52:54:00:00:00:01 ", "members[0]"),
    ),
    "mac differing in case only": Fault(
        STATIC.replace("interface: ens3", 'mac: "52:54:00:AA:00:01"', 1).replace(
            "interface: ens3", 'mac: "52:54:00:aa:00:01"', 1
        ),
        ("members[1].mac: 52:54:00:aa:00:01 ", "members[0]"),
    ),
    "address in dns_names": Fault(
        PLAIN.replace("10.0.0.2}", "10.0.0.2, dns_names: [10.77.0.99]}"),
        ("members[1].dns_names[0]: 10.77.0.99 ", "extra_addresses"),
        Severity.WARNING,
    ),
    "members with different IP versions": Fault(
        PLAIN.replace("10.0.0.2}", '"fd00::2"}'),
        ("members[1]: ", "IPv4", "extra_addresses"),
        Severity.WARNING,
    ),
    "reserved client": Fault(PLAIN + "clients: [{name: ca}]\n", ("clients[0].name",)),
    "client twice": Fault(PLAIN + "clients: [{name: x}, {name: x}]\n", ("clients[1].name",)),
}


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


def test_shared_and_local_addresses_are_not_duplicates():
    shared = ("10.9.9.9/32", "127.0.0.2/8", "169.254.1.1/16")
    mac = "52:54:00:00:00:01"
    second_device = f"}}]}}, {{type: physical, name: f, mac_address: '{mac}'}}]"
    config = V1.format(mac).replace("}]}]", second_device)
    text = add_to_members(
        f"mac: '{mac}', network_config: {config}",
        format_config("10.0.0.2/24", *shared),
        format_config("10.0.0.3/24", *shared),
    )
    assert "by members[0]" not in str(find_problems(text))


def test_members_may_share_a_network_config_with_a_nic_for_each():
    devices = [
        f"c{n}: {{match: {{macaddress: '52:54:00:00:00:0{n}'}}, addresses: [10.0.0.{n}/24]}}"
        for n in (1, 2, 3)
    ]
    config = f"network_config: {{version: 2, ethernets: {{{', '.join(devices)}}}}}"
    assert "by members[0]" not in str(find_problems(add_to_members(config, config, config)))
    config = f"network_config: {{version: 2, ethernets: {{{devices[0]}}}}}"
    problems = find_problems(add_to_members(config, config, config))
    assert any(
        "52:54:00:00:00:01 " in problem and "by members[0]" in problem for problem in problems
    )


@pytest.mark.parametrize(
    ("count", "numbers"),
    [
        (1, ["3", "5"]),
        (2, ["2", "1", "0", "3"]),
        (3, None),
        (4, ["4", "3", "1", "3", "5"]),
        (5, None),
        (6, ["6", "5", "2", "5", "7"]),
        (7, None),
        (8, ["8", "7", "3", "7", "9"]),
        (9, ["9", "7"]),
    ],
)
def test_unfavourable_numbers_of_members_are_reported(count, numbers):
    """Check the numbers in the warning: members, failures, and better numbers of members."""
    members = "".join(f"  - {{name: m{n}, address: 10.0.0.{n}}}\n" for n in range(1, count + 1))
    _, warnings = parse_spec(f"cluster: c\nmembers:\n{members}", source="c.yaml")
    texts = [warning.what + warning.hint for warning in warnings]
    assert [re.findall("[0-9]+", text) for text in texts] == ([numbers] if numbers else [])


def test_members_may_have_different_ip_versions_if_certificates_have_both():
    text = PLAIN.replace("10.0.0.1}", '10.0.0.1, extra_addresses: ["fd00::1"]}')
    text = text.replace("10.0.0.2}", '"fd00::2", extra_addresses: [10.0.0.2]}')
    text = text.replace("10.0.0.3}", '10.0.0.3, extra_addresses: ["fd00::3"]}')
    assert find_problems(text) == []


@pytest.mark.parametrize(("name", "is_reported"), [("a", True), ("'*.lan'", True), ("lb", False)])
def test_host_names_without_the_intended_effect_are_reported(name, is_reported):
    """A name that members share, such as that of a load balancer, may also be in `hosts`."""
    text = add_to_members("dns_names: [lb]") + f"hosts: [{{address: 10.0.0.9, names: [{name}]}}]\n"
    problems = find_problems(text)
    assert [problem.split(": ")[2] for problem in problems] == ["hosts[0].names[0]"] * is_reported


@pytest.mark.parametrize("setting", ["address: m1.e.test", "address: dhcp", "dns_names: [a.test]"])
def test_a_member_without_an_ip_address_is_told_the_limit(setting):
    problems = find_problems(f"cluster: c\nmembers: [{{name: a, {setting}}}]\n")
    assert any("imagegen docs network fixed-addresses" in problem for problem in problems)
