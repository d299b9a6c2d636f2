"""Test the checks of the members' networks."""

import json
import re
import subprocess

import pytest
import yaml

from imagegen.base.problems import Severity
from imagegen.documents.network_config import compose_network_config
from imagegen.specification.read import parse_spec
from tests.conftest import require_program
from tests.helpers.cloud_init import RELEASES, run_in
from tests.inspection.seed.corpus.verdicts import netplan_accepts
from tests.inspection.seed.seeds import inspect
from tests.specification.specs import (
    PLAIN,
    STATIC,
    Fault,
    assert_reported,
    find_problems,
    list_settings_with,
)

FAULTS = {
    "a network-config without the member's address": Fault(
        PLAIN.replace(
            "address: 10.0.0.1}",
            "address: 10.0.0.1, network_config: {version: 2, ethernets: {ens3: "
            "{addresses: [10.0.0.2/24]}}}}",
        ),
        ("members[0].network_config: ", "10.0.0.1,"),
    ),
    "NICs and a network-config": Fault(
        PLAIN.replace(
            "address: 10.0.0.1}",
            "address: 10.0.0.1, network_config: {version: 2, ethernets: {ens3: {dhcp4: true}}}, "
            "nics: [{interface: ens4, dhcp: true}]}",
        ),
        ("members[0].nics: ", "`network_config`"),
    ),
    "address outside the network": Fault(
        STATIC.replace("10.0.0.13", "10.0.1.13"), ("members[2].address", "outside", "10.0.0.0/24")
    ),
    "network address": Fault(
        STATIC.replace("10.0.0.13", "10.0.0.0"), ("members[2].address: 10.0.0.0 ", "10.0.0.0/24")
    ),
    "gateway's address": Fault(
        STATIC.replace("10.0.0.13", "10.0.0.1"), ("members[2].address: 10.0.0.1 ", "gateway")
    ),
    "gateway outside the network": Fault(
        STATIC.replace("gateway: 10.0.0.1", "gateway: 10.9.0.1"),
        ("network.gateway", "10.9.0.1", "10.0.0.0/24"),
    ),
    "static network without a NIC": Fault(
        STATIC.replace(", interface: ens3", "", 1).replace(
            "prefix:", "renderer: ifupdown, prefix:"
        ),
        ("members[0]", "`mac`", "`interface`"),
    ),
    "neither static nor dhcp": Fault(PLAIN + "network: {mtu: 1400}\n", ("prefix", "dhcp")),
    "empty prefix": Fault(PLAIN + "network: {prefix: }\n", ("network: ", "`prefix`", "`dhcp`")),
    "dhcp with prefix": Fault(
        PLAIN + "network: {dhcp: true, prefix: 24}\n", ("network.prefix: ", "dhcp")
    ),
    "route outside the network": Fault(
        STATIC.replace(
            "gateway: 10.0.0.1}", "gateway: 10.0.0.1, routes: [{to: 10.9.0.0/16, via: 10.8.0.1}]}"
        ),
        ("network.routes[0].via", "10.8.0.1"),
    ),
    "separate networks without a gateway": Fault(
        STATIC.replace("prefix: 24, gateway: 10.0.0.1", "prefix: 32"),
        ("network: ", "network.gateway"),
    ),
    "route between separate networks": Fault(
        STATIC.replace(
            "prefix: 24, gateway: 10.0.0.1",
            "prefix: 32, gateway: 10.9.0.1, routes: [{to: 10.8.0.0/16, via: 10.9.0.2}]",
        ),
        ("network.routes[0].via", "10.9.0.2"),
    ),
    "it is link-local": Fault(
        PLAIN.replace("10.0.0.1}", '"fe80::11"}'), ("members[0].address", "link-local")
    ),
    "broadcast address": Fault(
        PLAIN.replace("10.0.0.1}", "255.255.255.255}"), ("members[0].address: '255.255.255.255' ",)
    ),
    "IPv4-mapped IPv6 address": Fault(
        PLAIN.replace("10.0.0.1}", '"::ffff:10.0.0.1"}'), ("members[0].address", "write 10.0.0.1")
    ),
    "two NICs with the same name": Fault(
        PLAIN.replace(
            "10.0.0.1}", "10.0.0.1, interface: eth1, nics: [{interface: eth1, dhcp: true}]}"
        ),
        ("members[0].nics[0].interface", "eth1", "members[0]", "`network_config`"),
    ),
    "VLAN defined by its name": Fault(
        STATIC.replace("ens3}", "ens3, nics: [{interface: ens3.20, dhcp: true}]}", 1),
        ("members[0].nics[0].interface", "`interface: ens3` and `vlan: 20`", "`network_config`"),
        Severity.WARNING,
    ),
    "VLAN of the first NIC defined by its name": Fault(
        STATIC.replace("ens3", "ens3.20"),
        ("members[0].interface", "`interface: ens3` and `network.vlan: 20`"),
        Severity.WARNING,
    ),
    "prefix too long for IPv4": Fault(
        STATIC.replace("24", "64"), ("network.prefix: 64 ", "10.0.0.11")
    ),
    "peer address missing in a network-config": Fault(
        PLAIN.replace(
            "10.0.0.1}",
            "10.0.0.1, peer_address: 10.9.0.1, network_config: {version: 2, ethernets: {ens3: "
            "{addresses: [10.0.0.1/24]}}}}",
        ),
        ("members[0].peer_address: 10.9.0.1 ", "network_config"),
        Severity.WARNING,
    ),
    "route outside the networks of a NIC": Fault(
        PLAIN.replace(
            "10.0.0.1}",
            "10.0.0.1, nics: [{interface: eth1, addresses: [10.1.0.11/24], "
            "routes: [{to: 10.8.0.0/16, via: 10.9.0.1}]}]}",
        ),
        ("members[0].nics[0].routes[0].via", "10.9.0.1"),
    ),
    "two default routes": Fault(
        STATIC.replace(
            "ens3}", "ens3, nics: [{interface: b, addresses: [10.1.0.5/24], gateway: 10.1.0.1}]}", 1
        ),
        ("members[0].nics[0].gateway: 10.1.0.1 ", "10.0.0.1", "`routes`"),
        Severity.WARNING,
    ),
    "two routes to a network": Fault(
        STATIC.replace(
            "prefix: 24",
            "prefix: 24, routes: [{to: 10.8.0.0/16, via: 10.0.0.2}, "
            "{to: 10.8.0.0/16, via: 10.0.0.3}]",
        ),
        ("network.routes[1]: 10.0.0.3 ", "10.8.0.0/16", "10.0.0.2", "metrics"),
        Severity.WARNING,
    ),
    "gateway and default route": Fault(
        STATIC.replace("prefix: 24", "prefix: 24, routes: [{to: 0.0.0.0/0, via: 10.0.0.3}]"),
        ("network.routes[0]: 10.0.0.3 ", "default route", "10.0.0.1"),
        Severity.WARNING,
    ),
    "VLAN lost with networkd": Fault(
        STATIC.replace("prefix: 24", "prefix: 24, vlan: 12, renderer: networkd")
        + "distribution: debian-13\n",
        ("the VLAN", "networkd", "cloud-init 25.1", "an image with netplan"),
        Severity.WARNING,
    ),
    "network-config that netplan rejects": Fault(
        PLAIN.replace(
            "10.0.0.1}",
            "10.0.0.1, network_config: {version: 2, ethernets: {eth0: {addresses: [10.0.0.1/24], "
            "dhcp4: true, dhcp6: true, dhcp4-overrides: {use-dns: false}}}}}",
        )
        + "distribution: ubuntu-24.04\n",
        ("eth0.dhcp4-overrides.use-dns: ", "cloud-init"),
    ),
    "bond lost with networkd": Fault(
        PLAIN.replace(
            "10.0.0.1}",
            "10.0.0.1, network_config: {version: 2, ethernets: {eth0: {}}, "
            "bonds: {bond0: {interfaces: [eth0], addresses: [10.0.0.1/24]}}}}",
        )
        + "distribution: debian-13\nnetwork: {dhcp: true, renderer: networkd}\n",
        ("members[0].network_config: the bond", "networkd", "netplan"),
        Severity.WARNING,
    ),
    "default route lost with ifupdown": Fault(
        PLAIN.replace(
            "10.0.0.1}",
            "10.0.0.1, network_config: {version: 2, ethernets: {eth0: {addresses: [10.0.0.1/24], "
            "routes: [{to: 0.0.0.0/0, via: 10.0.0.254}]}}}}",
        )
        + "network: {dhcp: true, renderer: ifupdown}\n",
        ("members[0].network_config: the gateway", "ifupdown"),
        Severity.WARNING,
    ),
    "route lost with ifupdown": Fault(
        STATIC.replace(
            "prefix: 24",
            "prefix: 24, renderer: ifupdown, routes: [{to: 10.8.0.0/16, via: 10.0.0.2}]",
        ),
        ("static routes", "ifupdown", "cloud-init 22.4"),
        Severity.WARNING,
    ),
    "router of another IP version": Fault(
        STATIC.replace("prefix: 24", 'prefix: 24, routes: [{to: 10.8.0.0/16, via: "fe80::1"}]'),
        ("network.routes[0].via: ", "IPv6 router", "IPv4 network"),
    ),
    "router with the NIC's own address": Fault(
        STATIC.replace(
            "ens3}", "ens3, nics: [{interface: b, addresses: [10.1.0.5/24], gateway: 10.1.0.5}]}", 1
        ),
        ("members[0].nics[0].gateway: 10.1.0.5 ", "own address"),
    ),
    "gateway with the address of the NIC's network": Fault(
        STATIC.replace(
            "ens3}", "ens3, nics: [{interface: b, addresses: [10.1.0.5/24], gateway: 10.1.0.0}]}", 1
        ),
        ("members[0].nics[0].gateway: 10.1.0.0 ", "10.1.0.0/24"),
    ),
    "network address of a NIC": Fault(
        STATIC.replace("ens3}", "ens3, nics: [{interface: b, addresses: [10.1.0.0/24]}]}", 1),
        ("members[0].nics[0].addresses[0]: 10.1.0.0 ", "10.1.0.0/24"),
    ),
    "multicast address of a NIC": Fault(
        STATIC.replace("ens3}", "ens3, nics: [{interface: b, addresses: [224.0.0.5/24]}]}", 1),
        ("members[0].nics[0].addresses[0]: '224.0.0.5/24' ",),
    ),
    "MTU too small for IPv6": Fault(
        'cluster: c\nmembers: [{name: a, address: "fd00::1", interface: ens3}]\n'
        "network: {prefix: 64, mtu: 1200}\n",
        ("network.mtu: ", "1280"),
    ),
    "MTU of a NIC too small for IPv6": Fault(
        STATIC.replace(
            "ens3}", 'ens3, nics: [{interface: b, addresses: ["fd00::1/64"], mtu: 1200}]}', 1
        ),
        ("members[0].nics[0].mtu: ", "1280"),
    ),
    "interface name of 16 characters": Fault(
        STATIC.replace("ens3", "enp130s0f1np1.40"), ("members[0].interface: ", "16", "15")
    ),
    "reserved interface name": Fault(
        STATIC.replace("ens3", "default"), ("members[0].interface: ", "reserved")
    ),
    "peer address without a NIC": Fault(
        STATIC.replace("10.0.0.13,", "10.0.0.13, peer_address: 10.5.0.1,"),
        ("members[2].peer_address", "NIC"),
    ),
}


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


GOOD = {
    "gateway outside the networks": "prefix: 32, gateway: 10.255.0.1, renderer: netplan",
    "VLAN in a cloud image": "prefix: 24, vlan: 12",
    "VLAN with netplan": "prefix: 24, vlan: 12, renderer: netplan",
    "VLAN with version 2": "prefix: 24, vlan: 12, version: 2",
    "VLAN with ifupdown": "prefix: 24, vlan: 12, renderer: ifupdown",
    "static DNS servers on a NIC that uses DHCP": "dhcp: true, renderer: netplan",
}


@pytest.mark.parametrize("network", GOOD)
def test_valid_network_is_accepted(network):
    assert find_problems(STATIC.replace("prefix: 24, gateway: 10.0.0.1", GOOD[network])) == []


def test_valid_network_config_has_no_warnings_about_other_images():
    """Only ifupdown and networkd cannot use this route, and cloud images do not have them."""
    device = "eth0: {addresses: [10.0.0.1/24], routes: [{to: default, via: 10.0.0.254}]"
    config = f"{{version: 2, ethernets: {{{device}, nameservers: {{addresses: [10.0.0.53]}}}}}}}}"
    text = f"{PLAIN}distribution: debian-13\n"
    text = text.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}")
    assert find_problems(text) == []
    text += "network: {dhcp: true, renderer: ifupdown}\n"
    assert "ifupdown" in str(find_problems(text))


@pytest.mark.parametrize(
    "address",
    [
        '"2001:db8::11/64"',
        '"2001:DB8:0::11/64"',
        '{"2001:db8::11/64": {label: a}}',
        '{"2001:0db8::0011/64": {lifetime: 0}}',
    ],
)
def test_address_in_a_network_config_is_found_in_each_valid_form(address):
    config = f"{{version: 2, ethernets: {{eth0: {{addresses: [{address}]}}}}}}"
    assert netplan_accepts(f"network: {config}")
    member = 'address: "2001:db8::11", network_config: '
    text = PLAIN.replace("address: 10.0.0.1}", f"{member}{config}}}")
    assert "2001:db8::11," not in str(find_problems(text))
    assert "2001:db8::11," in str(find_problems(text.replace("11/64", "12/64")))


@pytest.mark.parametrize("kind", ["dhcp", "dhcp6", "ipv6_dhcpv6-stateful", "ipv6_slaac"])
def test_network_config_may_use_dhcp(kind):
    subnets = f"subnets: [{{type: {kind}}}, {{type: static, address: 10.1.0.5/24}}]"
    config = f"{{version: 1, config: [{{type: physical, name: eth0, {subnets}}}]}}"
    text = PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}")
    assert find_problems(text) == []


@pytest.mark.parametrize("listen", ["advertised", "any"])
def test_network_config_may_put_a_member_in_other_networks(listen):
    config = """{version: 2,
      ethernets: {ens3: {addresses: [10.77.0.13/24], nameservers: {addresses: [10.0.0.53]}}},
      vlans: {peers: {id: 9, link: ens3, addresses: [10.9.0.13/24]}}}"""
    settings = f"address: 10.77.0.13, peer_address: 10.9.0.13, network_config: {config}"
    text = STATIC.replace("address: 10.0.0.13, interface: ens3", settings)
    text += f"etcd: {{listen: {listen}}}\n"
    assert find_problems(text) == []
    # The order of the members does not matter.
    head, first, second, third, rest = re.split(r"(?=  - )|(?=network:)", text)
    assert find_problems(head + third + first + second + rest) == []
    problems = find_problems(text.replace("peer_address: 10.9.0.13", "peer_address: 10.9.0.14"))
    assert len(problems) == (listen == "advertised")


#: Invalid network-configs of the member 10.0.0.1, and the faulty setting in each.
BROKEN = {
    "{version: 2, ethernets: {eth0: {addresses: [10.0.0.1/24], nameservers: [10.0.0.53]}}}": (
        "network_config.ethernets.eth0.nameservers: "
    ),
    "{version: '2', ethernets: {eth0: {dhcp4: true}}}": "network_config.version: ",
    "{ethernets: {eth0: {dhcp4: true}}}": "network_config.version: ",
    "{version: 2, ethernet: {eth0: {dhcp4: true}}}": "network_config.ethernet: ",
    "{version: 1}": "network_config.config: ",
    "{network: {version: 1}}": "network_config.network.config: ",
}


@pytest.mark.parametrize("config", BROKEN)
def test_network_config_without_a_network_is_an_error(config):
    """Report the same error for the spec and for a seed."""
    problems = find_problems(PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}"))
    errors = [problem for problem in problems if problem.startswith("error: ")]
    assert any(f"members[0].{BROKEN[config]}" in error for error in errors)
    [seed_problem] = inspect(network_config=json.dumps(yaml.safe_load(config)).encode()).problems[
        -1:
    ]
    assert any(seed_problem.what in error for error in errors)


LONG = "enp130s0f1np1.4000"
#: Devices that the kernel does not create or configure, beside one that works.
BROKEN_DEVICES = {
    f"vlans: {{{LONG}: {{id: 5, link: eth0}}}}": f"vlans.{LONG}: ",
    f"bonds: {{{LONG}: {{interfaces: []}}}}": f"bonds.{LONG}: ",
    f"bridges: {{{LONG}: {{interfaces: []}}}}": f"bridges.{LONG}: ",
    "vlans: {'a/b': {id: 5, link: eth0}}": "vlans.a/b: ",
    "tunnels: {default: {mode: gre, local: 10.0.0.1, remote: 10.0.0.2}}": "tunnels.default: ",
    "bonds: {b: {interfaces: [], addresses: ['fd00::1/64'], mtu: 1200}}": "bonds.b.mtu: ",
}


@pytest.mark.parametrize("devices", BROKEN_DEVICES)
def test_device_that_the_kernel_rejects_is_an_error(devices):
    config = f"{{version: 2, ethernets: {{eth0: {{addresses: [10.0.0.1/24]}}}}, {devices}}}"
    text = PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}")
    errors = [problem for problem in find_problems(text) if problem.startswith("error: ")]
    assert len(errors) == 1
    assert f"members[0].network_config.{BROKEN_DEVICES[devices]}" in errors[0]
    # cloud-init accepts the document.
    report = inspect(network_config=json.dumps(yaml.safe_load(config)).encode())
    assert report.accepted


@pytest.mark.parametrize(
    "devices",
    [
        f"[{{type: physical, name: {LONG}, mac_address: '52:54:00:00:00:01'}}]",
        f"[{{type: vlan, name: {LONG}, vlan_link: eth1, vlan_id: 5}}]",
        f"[{{type: bond, name: {LONG}, bond_interfaces: [eth1], params: {{}}}}]",
    ],
)
def test_long_names_in_version_1_are_errors(devices):
    config = f"{{version: 1, config: {devices}}}"
    text = PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}")
    assert any("18 characters" in problem for problem in find_problems(text))


def test_only_names_in_the_kernel_are_limited():
    """With `match`, the key of a device is only a label."""
    device = "match: {macaddress: '52:54:00:00:00:01'}, addresses: [10.0.0.1/24]"
    config = f"network_config: {{version: 2, ethernets: {{{LONG}: {{{device}}}}}}}"
    text = PLAIN.replace("10.0.0.1}", f"10.0.0.1, {config}}}")
    assert "18 characters" not in str(find_problems(text))
    assert "18 characters" in str(find_problems(text.replace("match", f"set-name: {LONG}, match")))


@pytest.mark.parametrize(("mtu", "is_reported"), [(20, True), (1500, False), (70000, True)])
def test_mtu_that_the_kernel_ignores_is_reported(mtu, is_reported):
    config = f"{{version: 2, ethernets: {{eth0: {{addresses: [10.0.0.1/24], mtu: {mtu}}}}}}}"
    problems = find_problems(PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}"))
    assert ("network_config.ethernets.eth0.mtu: " in str(problems)) is is_reported


@pytest.mark.parametrize(
    ("route", "is_reported"),
    [
        ("via: 10.0.0.254", False),
        ("via: 10.9.0.1", True),
        ("via: 10.9.0.1, on-link: true", False),
        ("via: 'fe80::1'", False),
    ],
)
def test_router_in_a_network_config_must_be_reachable(route, is_reported):
    nic = f"{{addresses: [10.0.0.1/24], routes: [{{to: 10.8.0.0/16, {route}}}]}}"
    config = f"network_config: {{version: 2, ethernets: {{eth0: {nic}}}}}"
    problems = find_problems(PLAIN.replace("10.0.0.1}", f"10.0.0.1, {config}}}"))
    assert ("kernel rejects the route" in str(problems)) is is_reported


def test_tunnel_may_be_the_only_device():
    config = (
        "{version: 2, ethernets: {}, tunnels: {wg0: {mode: wireguard, addresses: [10.0.0.1/24], "
        "key: /etc/wg.key, peers: [{keys: {public: x}}]}}}"
    )
    text = PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}")
    assert list_settings_with("error", text) == []


def test_network_password_is_not_shown():
    auth = "auth: {method: peap, pasword: hunter2}"
    config = f"{{version: 2, ethernets: {{eth0: {{addresses: [10.0.0.1/24], {auth}}}}}}}"
    output = str(find_problems(PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}")))
    assert "network_config.ethernets.eth0.auth.pasword: " in output
    assert "hunter2" not in output


_IS_DISABLED = """
import json, sys
from cloudinit.net import is_disabled_cfg
config = json.load(sys.stdin)
result = is_disabled_cfg(config.get("network", config))
"""


@pytest.mark.programs
@pytest.mark.parametrize("cloud_init", RELEASES)
@pytest.mark.parametrize(
    "config",
    ["{config: disabled}", "{network: {config: disabled}}", "{version: 1, config: [nameserver]}"],
)
def test_disabled_network_config_is_recognized_as_by_cloud_init(config, cloud_init):
    is_disabled = run_in(cloud_init, _IS_DISABLED, json.dumps(yaml.safe_load(config)).encode())
    [problem] = find_problems(PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}"))
    assert problem.startswith("note: ") is is_disabled


def test_ifupdown_supports_vlans_defined_by_their_name():
    text = STATIC.replace("ens3", "ens3.20").replace("prefix", "renderer: ifupdown, prefix")
    assert find_problems(text) == []


def test_route_may_have_a_link_local_router():
    text = """
cluster: c
distribution: debian-14
members: [{name: a, address: "2001:db8::11", interface: ens3}]
network:
  dns: ["fe80::2"]
  prefix: 64
  renderer: networkd
  routes: [{to: "2001:db8:9::/48", via: "fe80::2"}]
"""
    assert list_settings_with("warning", text) == ["members"]


def test_misspelled_network_setting_is_not_reported_as_missing_too():
    [problem] = find_problems(PLAIN + "network: {prefx: 24}\n")
    assert "did you mean prefix?" in problem


@pytest.mark.parametrize("gateway", ["10.1.0.1", "2001:db8:1::1"])
def test_conflicting_default_routes_are_reported_as_by_netplan(tmp_path, gateway):
    text = f"""
cluster: c
members:
  - name: a
    address: 10.0.0.11
    interface: a
    nics: [{{interface: b, addresses: [10.1.0.5/24, "2001:db8:1::5/64"], gateway: "{gateway}"}}]
network: {{prefix: 24, gateway: 10.0.0.1, version: 2}}
"""
    spec, warnings = parse_spec(text, source="c.yaml")
    path = tmp_path / "etc/netplan/50-cloud-init.yaml"
    path.parent.mkdir(parents=True)
    path.write_text(yaml.safe_dump({"network": compose_network_config(spec, spec.members[0])}))
    path.chmod(0o600)
    command = [require_program("netplan-generate"), "--root-dir", tmp_path]
    stderr = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    is_reported = any("nics[0].gateway: " in problem.what for problem in warnings)
    assert is_reported is ("Conflicting default route" in stderr) is (gateway == "10.1.0.1")
