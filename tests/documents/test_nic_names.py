"""A seed finds its NIC under the name that the distribution's image gives it."""

import json
from fnmatch import fnmatch

import pytest

from imagegen import check_path
from imagegen.documents.network_config import compose_member_network, list_nic_labels
from imagegen.specification.distributions import KEEPS_ETH0, SUPPORTED, get_family
from imagegen.specification.starter import build_starter_spec
from imagegen.targets.config_drive import compose_network_data
from tests.conftest import NOW, make_cluster
from tests.helpers.cloud_init import run_in
from tests.helpers.releases import install_section

MAC = "52:54:00:00:00:0a"
#: Returns the names for which NetworkManager gets a profile.
_PROFILES = """
from cloudinit.net import network_manager, network_state
renderer = network_manager.Renderer()
with tempfile.TemporaryDirectory() as root:
    state = network_state.parse_net_config_data(json.load(sys.stdin))
    renderer.render_network_state(state, target=root)
result = [item.config["connection"]["interface-name"] for item in renderer.connections.values()]
"""
#: Returns the names that a network-config and a config drive give a NIC whose name is ens18.
_NAMES = """
from cloudinit import net
from cloudinit.sources.helpers.openstack import convert_net_json
mac, config, drive = json.load(sys.stdin)
net.get_ib_hwaddrs_by_interface = dict
result = [
    next((name for _, name, *_ in net.extract_physdevs(document)), "ens18")
    for document in (config, convert_net_json(drive, known_macs={mac: "ens18"}))
]
"""


def format_spec(distribution: str, member: str, network: str = "prefix: 24") -> str:
    return (
        f"cluster: c\nmembers: [{{name: a, address: 192.0.2.1, {member}}}]\n"
        f"network: {{{network}}}\ndistribution: {distribution}\ninstall: {{mode: preinstalled}}\n"
    )


@pytest.mark.parametrize("distribution", SUPPORTED)
def test_the_spec_of_init_finds_the_nic_or_the_build_asks_for_it(distribution, tmp_path):
    text = build_starter_spec(
        cluster="c",
        members=1,
        first_address="192.0.2.11",
        distribution=distribution,
        install=install_section("3.5.35"),
    )
    cluster = make_cluster(text)
    config = compose_member_network(cluster, cluster.members[0])
    pattern = config["ethernets"]["eth0"]["match"]["name"]  # netplan gets the document unchanged
    if get_family(distribution).renderer:
        [pattern] = run_in("25.1", _PROFILES, json.dumps(config).encode())
    is_found = fnmatch("eth0" if distribution in KEEPS_ETH0 else "ens18", pattern)
    (tmp_path / "cluster.yaml").write_text(text)
    errors = [p for p in check_path(tmp_path / "cluster.yaml", now=NOW) if p.severity == "error"]
    assert ["`mac` or `interface`" in error.what for error in errors] == (
        [] if is_found else [True]
    )


@pytest.mark.parametrize("network", ["prefix: 24", "dhcp: true", "prefix: 24, vlan: 7"])
@pytest.mark.parametrize(
    ("distribution", "more", "name"),
    [
        ("debian-13", "", "eth0"),
        ("ubuntu-24.04", "", "eth0"),
        ("ubuntu-26.04", "", "ens18"),
        ("ubuntu-26.04", "interface: lan", "lan"),
    ],
)
def test_the_name_of_a_nic_with_a_mac_address(distribution, more, name, network):
    cluster = make_cluster(format_spec(distribution, f"mac: '{MAC}', {more}", network))
    [member] = cluster.members
    config = compose_member_network(cluster, member)
    drive = compose_network_data(
        cluster.spec.network, member.plan, list_nic_labels(cluster, member)
    )
    assert run_in("26.2", _NAMES, json.dumps([MAC, config, drive]).encode()) == [name, name]


@pytest.mark.parametrize(
    ("distribution", "member", "network", "remedy"),
    [
        ("ubuntu-26.04", f"mac: '{MAC}', interface: lan", "prefix: 24", "remove `interface`"),
        ("ubuntu-26.04", f"mac: '{MAC}'", "prefix: 24, version: 1", "remove `network.version`"),
        ("debian-13", "", "dhcp: true, renderer: ifupdown", "quoted `mac`"),
        ("rocky-10", "", "dhcp: true", "quoted `mac`"),
    ],
)
def test_an_uncertain_name_is_reported(distribution, member, network, remedy, tmp_path):
    (tmp_path / "cluster.yaml").write_text(format_spec(distribution, member, network))
    problems = check_path(tmp_path / "cluster.yaml", now=NOW)
    assert any(remedy in problem.hint for problem in problems)
