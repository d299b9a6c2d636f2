"""Test imagegen.documents.network_config: both versions of network-config."""

import json
import subprocess

import pytest

from imagegen.documents.network_config import compose_network_config
from tests.conftest import EXAMPLES, make_cluster, require_program
from tests.documents.rendered import BOTH


def config_of(text: str, index: int = 0):
    spec = make_cluster(text).spec
    return compose_network_config(spec, spec.members[index])


def test_without_settings_cloud_init_uses_dhcp():
    """Return no document, so that cloud-init uses its own default."""
    assert config_of((EXAMPLES / "smallest.yaml").read_text()) is None


def test_version_1_by_mac():
    """Use the portable form: a lower-case MAC address and one static subnet."""
    card, second = config_of(BOTH)["config"]
    assert card == {
        "type": "physical",
        "name": "eth0",
        "mac_address": "52:54:00:aa:00:01",
        "mtu": 1400,
        "subnets": [
            {
                "type": "static",
                "address": "10.0.0.11/24",
                "gateway": "10.0.0.1",
                "routes": [{"destination": "10.9.0.0/16", "gateway": "10.0.0.254", "metric": 9}],
                "dns_nameservers": ["10.0.0.53"],
                "dns_search": ["example.org"],
            }
        ],
    }
    assert second["name"] == "ens4"
    assert second["subnets"] == [
        {"type": "static6", "address": "2001:db8:1::11/64", "gateway": "2001:db8:1::1"},
        {"type": "static", "address": "10.1.0.11/24"},
    ]
    assert (
        second["accept-ra"] is False
    )  # otherwise etcd may use an address that is in no certificate


def test_interface_without_mac_and_both():
    """Match the interface by its name, or rename it if there is a MAC address."""
    assert config_of(BOTH, 1)["config"][0]["name"] == "ens3"
    both = config_of(BOTH, 2)["config"][0]
    assert (both["name"], both["mac_address"]) == ("ens3", "52:54:00:aa:00:03")


def test_version_2():
    """Match and rename the interface for netplan, and do not use `to: default`."""
    text = BOTH + "  version: 2\n"
    assert config_of(text)["ethernets"] == {
        "eth0": {
            "match": {"macaddress": "52:54:00:aa:00:01"},
            "set-name": "eth0",
            "mtu": 1400,
            "addresses": ["10.0.0.11/24"],
            "routes": [
                {"to": "0.0.0.0/0", "via": "10.0.0.1"},
                {"to": "10.9.0.0/16", "via": "10.0.0.254", "metric": 9},
            ],
            "nameservers": {"addresses": ["10.0.0.53"], "search": ["example.org"]},
        },
        "ens4": {
            "addresses": ["10.1.0.11/24", "2001:db8:1::11/64"],
            "accept-ra": False,
            "routes": [{"to": "::/0", "via": "2001:db8:1::1"}],
        },
    }


@pytest.mark.parametrize("version", [1, 2])
def test_the_vlan_has_the_address(version):
    """Configure the address on the VLAN, not on the NIC below it."""
    text = BOTH + f"  vlan: 12\n  version: {version}\n"
    config = config_of(text)
    if version == 1:
        card, vlan = config["config"][:2]
        assert "subnets" not in card
        assert (vlan["name"], vlan["vlan_link"], vlan["vlan_id"]) == ("eth0.12", "eth0", 12)
        assert vlan["subnets"][0]["address"] == "10.0.0.11/24"
    else:
        assert "addresses" not in config["ethernets"]["eth0"]
        vlan = config["vlans"]["eth0.12"]
        assert (vlan["id"], vlan["link"]) == (12, "eth0")
        assert vlan["addresses"] == ["10.0.0.11/24"]


DHCP = """\
cluster: c
members: [{{name: a, address: {a}}}, {{name: b, address: {b}}}, {{name: d, address: {d}}}]
network: {{dhcp: true, version: {version}}}
"""


@pytest.mark.parametrize(
    ("addresses", "version", "meant"),
    [
        (("10.0.0.1", "10.0.0.2", "10.0.0.3"), 1, "dhcp4"),
        (("'fd00::1'", "'fd00::2'", "'fd00::3'"), 1, "dhcp6"),
        (("10.0.0.1", "10.0.0.2", "10.0.0.3"), 2, "dhcp4"),
        (("'fd00::1'", "'fd00::2'", "'fd00::3'"), 2, "dhcp6"),
    ],
)
def test_dhcp_uses_the_family_of_the_address(addresses, version, meant):
    """Request an IPv6 lease for an IPv6 member."""
    a, b, d = addresses
    config = config_of(DHCP.format(a=a, b=b, d=d, version=version))
    if version == 1:
        assert config["config"][0]["subnets"] == [{"type": meant}]
    else:
        identifier = {"dhcp-identifier": "mac"} if meant == "dhcp4" else {}
        assert config["ethernets"]["eth0"] == {meant: True, "match": {"name": "e*"}} | identifier


def test_a_static_address_without_a_mac_is_for_the_only_nic():
    """The kernel names this NIC eth0, ens3 or enp1s0, depending on the machine."""
    text = DHCP.format(a="10.0.0.1", b="10.0.0.2", d="10.0.0.3", version="")
    config = config_of(text.replace("dhcp: true, version: }", "prefix: 24}"))
    [nic] = config["ethernets"].values()
    assert nic == {"addresses": ["10.0.0.1/24"], "match": {"name": "e*"}}


def test_name_servers_beside_dhcp_take_version_2():
    """Use version 2, because netplan ignores these name servers in version 1."""
    text = DHCP.format(a="10.0.0.1", b="10.0.0.2", d="10.0.0.3", version="")
    servers = text.replace("version: }", "dns: [10.0.0.53], search: [example.org]}")
    card = config_of(servers)["ethernets"]["eth0"]
    assert card["nameservers"] == {"addresses": ["10.0.0.53"], "search": ["example.org"]}
    for renderer in ("networkd", "ifupdown", "network-manager"):
        config = config_of(servers.replace("dhcp: true", f"dhcp: true, renderer: {renderer}"))
        assert config["version"] == 1


def test_interfaces_have_unique_valid_names():
    """Choose unused names for interfaces, and short ones for VLANs."""
    text = """
cluster: c
network: {dhcp: true, version: 1}
members:
  - name: a
    address: 10.0.0.11
    interface: eth1
    mac: "52:54:00:aa:00:01"
    nics:
      - {mac: "52:54:00:aa:01:01", dhcp: true}
      - {interface: enp130s0f1np1, dhcp: true, vlan: 4000}
      - {interface: enp130s0f1np2, dhcp: true, vlan: 4000}
"""
    names = [entry["name"] for entry in config_of(text)["config"]]
    assert names == ["eth1", "eth2", "enp130s0f1np1", "vlan4000", "enp130s0f1np2", "vlan4000-0"]


@pytest.mark.programs
@pytest.mark.parametrize(
    ("distribution", "version"), [("ubuntu-24.04", 2), ("ubuntu-26.04", 1), ("debian-12", 1)]
)
def test_ipv6_on_a_vlan_is_valid_for_the_schema_of_cloud_init(distribution, version, tmp_path):
    """Version 1 cannot say whether a VLAN accepts router advertisements in cloud-init 25.1."""
    spec = make_cluster(
        f"""
cluster: c
distribution: {distribution}
members: [{{name: a, address: "fd00::11", mac: "52:54:00:00:00:01"}}]
network: {{prefix: 64, gateway: "fd00::1", dns: ["fd00::53"], vlan: 12, renderer: netplan}}
"""
    ).spec
    config = compose_network_config(spec, spec.members[0])
    assert config["version"] == version
    path = tmp_path / "network-config"
    path.write_text(json.dumps(config))
    program = require_program("cloud-init-25.1")
    command = [program, "schema", "--schema-type", "network-config", "--config-file", str(path)]
    is_valid = subprocess.run(command, capture_output=True, check=False).returncode == 0
    assert is_valid is (version == 2)


def test_each_route_of_version_1_is_in_one_subnet():
    spec = BOTH.replace("mtu: 1400", "version: 1").replace(
        'addresses: [10.1.0.11/24, "2001:db8:1::11/64"], gateway: "2001:db8:1::1"',
        'addresses: ["fd01::11/64", "fd01::12/64"], dhcp: true, gateway: 10.1.0.1, routes:'
        ' [{to: 10.8.0.0/16, via: 10.1.0.2}, {to: "fd02::/64", via: "fd01::2"}]',
    )
    routes = [
        (subnet["type"], [route["destination"] for route in subnet.get("routes", ())])
        for subnet in config_of(spec)["config"][1]["subnets"]
    ]
    assert routes == [
        ("static6", ["fd02::/64"]),
        ("static6", []),
        ("dhcp4", ["10.8.0.0/16", "0.0.0.0/0"]),
    ]
