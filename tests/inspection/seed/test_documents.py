"""imagegen.inspection.seed.documents checks meta-data and network-config."""

import re

import pytest
import yaml

from imagegen.inspection.seed.findings import SeedOutcome
from imagegen.specification.network_renderers import Renderer
from tests.documents.renderers import Card, rendered
from tests.helpers.cloud_init import RELEASES
from tests.inspection.seed.seeds import (
    NETWORK,
    assert_error,
    assert_warning,
    get_only_problem,
    inspect,
)

#: Lines of an interface in version 1, the expected problems, and the result in netplan.
VERSION_1 = {
    "subnet: [{type: static, address: 10.0.0.5/24, gateway: 10.0.0.1}]": (
        ["does not recognize subnet ", "no device has an address"],
        Card(),
    ),
    "address: 10.0.0.5/24": (["address only below subnets", "no device has an address"], Card()),
    "subnets: [{type: DHCP}]": (["subnet type"], Card()),
    "subnets: [{type: static, address: 10.0.0.5, mask: 255.255.0.0}]": (
        ["does not recognize mask "],
        Card(addresses={"10.0.0.5/24"}),
    ),
    "subnets: [{type: static, address: 10.0.0.5/24, gateway4: 10.0.0.1}]": (
        ["does not recognize gateway4 "],
        Card(addresses={"10.0.0.5/24"}),
    ),
    "subnets: [{type: dhcp, dns_nameservers: [10.0.0.1]}]": (
        ["DNS servers"],
        Card(dhcp=True),
    ),
    "subnets: [{type: manual}]": ([], Card()),
}


@pytest.mark.programs
def test_keys_of_version_1_that_cloud_init_ignores() -> None:
    """An unknown key can leave an interface without an address."""
    texts = [
        f"version: 1\nconfig:\n- {{type: physical, name: eth0, {entry}}}\n" for entry in VERSION_1
    ]
    for text, (expected, _) in zip(texts, VERSION_1.values(), strict=True):
        messages = [problem.what for problem in inspect(network_config=text.encode()).problems]
        assert len(messages) == len(expected), messages
        assert all(pattern in what for pattern, what in zip(expected, messages, strict=True)), (
            messages
        )
    for version in RELEASES:
        for (_, card), rendered_cards in zip(
            VERSION_1.values(), rendered(version, [*map(yaml.safe_load, texts)]), strict=True
        ):
            assert rendered_cards[Renderer.NETPLAN] == {"eth0": card}


class TestNetworkConfig:
    @pytest.mark.parametrize(
        "content",
        [
            NETWORK,
            b"",
            b"network:\n" + re.sub(b"^", b"  ", NETWORK, flags=re.MULTILINE).rstrip(b" "),
            b"version: 2\nethernets: {eth0: {dhcp4: true}}\n",
            b"network: {version: 2, ethernets: {eth0: {dhcp4: true}}}\n",
            b"network: {config: disabled}\n",
        ],
    )
    def test_sound(self, content: bytes) -> None:
        assert inspect(network_config=content).problems == ()

    @pytest.mark.parametrize(
        ("content", "what", "where"),
        [
            (b"ethernets: {}\n", "version must be 1 or 2", ":1:1"),
            (b"network:\n  version: 3\n", "version must be 1 or 2", ":2:12"),
            (b"network: eth0\n", "version must be 1 or 2", ":1:10"),
            (b"network: {version: '2', ethernets: {}}\n", "version must be 1 or 2", ":1:20"),
            (b"version: 1\n", "list named config", ":1:1"),
            (b"version: 1\nconfig:\n- name: eth0\n", "type", ":3:3"),
            (b"version: 1\nconfig:\n- type: wifi\n", "type", ":3:9"),
            (b"version: 2\nethernets: [eth0]\n", "not a mapping", ":2:12"),
            (NETWORK.replace(b'"', b""), "MAC address", ":5:16"),
            (
                b"version: 2\nethernets:\n a:\n"
                b"  match: {name: a, macaddress: 52:54:00:12:34:56}\n  dhcp4: true\n",
                "MAC address",
                ":4:32",
            ),
            (b"a: b: c\n", "not valid YAML", ":1:5"),
        ],
    )
    def test_configures_nothing(self, content: bytes, what: str, where: str) -> None:
        assert_error(inspect(network_config=content), what, f"seed.iso/network-config{where}")

    def test_a_mac_address_in_another_spelling(self) -> None:
        """cloud-init waits for an interface with exactly this address; netplan ignores case."""
        upper = NETWORK.replace(b"52:54:00:12:34:56", b"52:54:00:AB:CD:EF")
        assert_error(inspect(network_config=upper), "lowercase", "seed.iso/network-config:5:16")
        device = b"version: 2\nethernets:\n  a: {match: {macaddress: '52:54:00:AB:CD:EF'}%s}\n"
        assert inspect(network_config=device % b", dhcp4: true").renderers["netplan"] == "used"
        assert_error(inspect(network_config=device % b", dhcp4: true, set-name: a"), "lowercase")

    def test_the_outcome_depends_on_the_renderer(self) -> None:
        """Some keys are rejected only by netplan, others only by the other renderers."""
        device = b"version: 2\nethernets: {eth0: {dhcp4: true, magic: 1}}\n"
        report = inspect(network_config=device)
        assert report.renderers == {"netplan": "dropped", "networkd": "used", "ifupdown": "used"}
        report = inspect(network_config=b"version: 2\ntunnels: {}\nethernets: {a: {dhcp4: true}}\n")
        assert report.renderers == {"netplan": "used", "networkd": "dropped", "ifupdown": "dropped"}
        assert report.accepted

    @pytest.mark.parametrize(
        ("match", "outcome"),
        [
            ("match: {macaddress: '52:54:00:12:34:56'}", "not known"),
            ("match: {name: 'en*'}", "not known"),
            ("match: {name: ens3}, set-name: nic0", "not known"),
            ("match: {name: nic0}", "used"),
            ("match: {macaddress: '52:54:00:12:34:56'}, set-name: lan", "used"),
        ],
    )
    def test_an_interface_that_only_netplan_finds(self, match: str, outcome: str) -> None:
        """Other renderers configure nic0, but cloud-init renames interfaces only by MAC address."""
        content = f"version: 2\nethernets: {{nic0: {{dhcp4: true, {match}}}}}\n"
        report = inspect(network_config=content.encode())
        assert report.renderers == {"netplan": "used", "networkd": outcome, "ifupdown": outcome}
        assert [problem.where for problem in report.problems] == (
            ["seed.iso/network-config:2:40"] if outcome == "not known" else []
        )

    @pytest.mark.parametrize(
        ("device", "what", "severity"),
        [
            ("routes: [{to: default, via: 10.0.0.1}]", "`to: default`", "note"),
            ("gateway4: 10.0.0.1", "deprecated gateway4", "warning"),
        ],
    )
    def test_depends_on_the_image(self, device: str, what: str, severity: str) -> None:
        """Cloud images have netplan, so what only other images reject is not a warning."""
        content = f"version: 2\nethernets:\n  eth0:\n    {device}\n    dhcp4: true\n".encode()
        problem = get_only_problem(inspect(network_config=content))
        assert (what in problem.what, problem.severity) == (True, severity)
        assert problem.where.startswith("seed.iso/network-config:4:")


class TestMetaData:
    @pytest.mark.parametrize("content", [b"", b"\n", b"local-hostname: a\n", b"instance-id:\n"])
    def test_without_an_instance_id(self, content: bytes) -> None:
        assert_warning(inspect(meta_data=content), "no instance-id", "seed.iso/meta-data")

    @pytest.mark.parametrize(
        ("line", "what"),
        [
            ("local-hostname: 12", "not text"),
            ("region: [a]", "not text"),
            ("placement: rack-1", "not a mapping"),
            ("dsmode: disabled", "dsmode is disabled"),
            ("seedfrom: elsewhere", "neither a URL nor"),
        ],
    )
    def test_a_key_that_disables_the_whole_seed(self, line: str, what: str) -> None:
        report = inspect(meta_data=f"instance-id: i\n{line}\n".encode())
        assert_error(report, f"{what}.* whole seed", "seed.iso/meta-data:2")
        assert {file.outcome for file in report.files} == {SeedOutcome.DROPPED}

    def test_seedfrom_makes_the_outcome_unknown(self) -> None:
        """cloud-init reads user-data from the other source, and ignores the one on the seed."""
        meta_data = b"instance-id: i\nseedfrom: http://10.0.0.1/\n"
        report = inspect(b"", meta_data)
        assert report.accepted
        assert report.outcome is SeedOutcome.UNKNOWN
        assert "cannot tell" in report.lines()[0]
        assert not inspect(meta_data=meta_data).accepted

    def test_interfaces_in_meta_data_make_the_outcome_unknown(self) -> None:
        """They are deprecated, and imagegen does not parse them."""
        report = inspect(meta_data=b"instance-id: i\nnetwork-interfaces: iface eth0 inet dhcp\n")
        assert_warning(report, "network-interfaces is deprecated", "seed.iso/meta-data:2")
        assert report.outcome is SeedOutcome.UNKNOWN

    def test_a_network_in_meta_data_is_ignored(self) -> None:
        """Only VMware's datasource reads it there."""
        meta_data = b"instance-id: i\nnetwork: {version: 2, ethernets: {eth0: {dhcp4: true}}}\n"
        report = inspect(meta_data=meta_data)
        assert_warning(report, "network: NoCloud ignores", "seed.iso/meta-data:2")
        assert report.renderers == {}

    def test_json_is_yaml(self) -> None:
        assert inspect(meta_data=b'{"instance-id": "i-1"}').problems == ()

    @pytest.mark.parametrize(
        ("content", "what", "where"),
        [
            (b"instance-id: a\n\tb: c\n", "not valid YAML", ":2:1"),
            (b"instance-id: !!int ''\n", "not valid YAML", ""),
            (b"- instance-id\n", "not a mapping", ":1:1"),
            (b"instance-id: \xff\n", "not UTF-8", ""),
        ],
    )
    def test_unreadable(self, content: bytes, what: str, where: str) -> None:
        report = inspect(meta_data=content)
        assert not report.accepted
        assert what in report.problems[0].what
        assert report.problems[0].where == f"seed.iso/meta-data{where}"
