"""The destinations of routes, in the settings of a spec and in a raw network-config."""

from ipaddress import ip_network

import pytest
import yaml

from imagegen.base.problems import Severity
from tests.inspection.seed.corpus.verdicts import netplan_accepts
from tests.specification import specs
from tests.specification.specs import find_written, list_problems, parse_clean

#: Members whose first boot does not need a DNS server.
PLAIN = specs.PLAIN + "install: {mode: preinstalled}\n"
ERROR, WARNING = Severity.ERROR, Severity.WARNING
PLAIN6 = (
    PLAIN.replace("10.0.0.1", "'fd00::1'")
    .replace("10.0.0.2", "'fd00::2'")
    .replace("10.0.0.3", "'fd00::3'")
)


def with_route(to: str) -> str:
    if ":" in to.partition(": ")[2]:
        return f"{PLAIN6}network: {{prefix: 64, routes: [{{{to}, via: 'fd00::fe'}}]}}\n"
    return f"{PLAIN}network: {{prefix: 24, routes: [{{{to}, via: 10.0.0.254}}]}}\n"


def with_config(config: str) -> str:
    return PLAIN.replace("10.0.0.1}", f"10.0.0.1, network_config: {config}}}")


def describe_device(settings: str) -> str:
    return f"{{version: 2, ethernets: {{eth0: {{addresses: [10.0.0.1/24], {settings}}}}}}}"


@pytest.mark.parametrize(
    ("to", "severity", "meant"),
    [
        ("0.0.0.0", ERROR, "0.0.0.0/0"),
        ("::", ERROR, "::/0"),
        ("0.0.0.0/32", ERROR, "0.0.0.0/0"),
        ("0.0.0.0/24", ERROR, "0.0.0.0/0"),
        ("10.7.1.0", WARNING, "10.7.1.0/24"),
        ("fd00:7::", WARNING, "fd00:7::/64"),
    ],
)
def test_a_missing_prefix_length_is_reported(to: str, severity: Severity, meant: str) -> None:
    [problem] = list_problems(with_route(f"to: '{to}'"))
    assert problem.severity is severity
    assert ("gateway" in problem.hint) == (severity is ERROR)
    network = parse_clean(with_route(find_written(problem)[0])).network
    assert network
    assert network.routes[0].to == ip_network(meant)


@pytest.mark.parametrize("to", ["10.7.1.9", "10.7.1.0/32", "0.0.0.0/1", "fd00:7::9"])
def test_other_destinations_stay_as_they_are(to: str) -> None:
    network = parse_clean(with_route(f"to: '{to}'")).network
    assert network
    assert network.routes[0].to == ip_network(to)


@pytest.mark.parametrize(
    "config",
    [
        describe_device("routes: [{to: 0.0.0.0, via: 10.0.0.254}]"),
        "{version: 1, config: [{type: physical, name: eth0, subnets: [{type: static, "
        "address: 10.0.0.1/24, routes: [{network: 0.0.0.0, gateway: 10.0.0.254}]}]}]}",
    ],
)
def test_a_network_config_is_checked_too(config: str) -> None:
    [problem] = list_problems(with_config(config))
    assert problem.blocks_seeds
    [written] = find_written(problem)
    parse_clean(with_config(config.replace(f"{written.split(':')[0]}: 0.0.0.0", written)))
    if "version: 1" in config:
        parse_clean(with_config(config.replace("0.0.0.0", "0.0.0.0, netmask: 0.0.0.0")))


def test_default_means_all_addresses_of_the_router() -> None:
    nic = "nics: [{interface: b, dhcp: true, routes: [{to: default, via: 'fe80::1'}]}]"
    text = with_route("to: default").replace(".1}", f".1, interface: a, {nic}}}")
    spec = parse_clean(text)
    assert spec.network
    assert str(spec.network.routes[0].to) == "0.0.0.0/0"
    assert str(spec.members[0].nics[0].routes[0].to) == "::/0"
    [problem] = list_problems(text.replace("prefix: 24", "prefix: 24, gateway: 10.0.0.253"))
    assert "second default route" in problem.what


@pytest.mark.parametrize(
    ("to", "meant"), [("Default", "default"), ("0/0", "default"), ("10.7.1.9/16", "10.7.0.0/16")]
)
def test_the_hint_for_a_destination_keeps_it(to: str, meant: str) -> None:
    [problem] = list_problems(with_route(f"to: {to}"))
    assert problem.hint == f"write {meant}"
    parse_clean(with_route(f"to: {meant}"))


GATEWAYS = ["gateway: 10.0.0.254", "gateway: 'fe80::1'", "gateway6: 10.0.0.254", "gw: 10.0.0.254"]


def replace_gateway(setting: str) -> str:
    problem = list_problems(with_config(describe_device(setting)))[0]
    [written] = find_written(problem)
    return describe_device(written)


@pytest.mark.parametrize("setting", [*GATEWAYS, "gateway4: 10.0.0.254"])
def test_a_gateway_becomes_a_default_route(setting: str) -> None:
    config = parse_clean(with_config(replace_gateway(setting))).members[0].network_config
    [route] = config["ethernets"]["eth0"]["routes"]
    assert route["via"] in setting
    assert ip_network(route["to"]).prefixlen == 0


@pytest.mark.programs
@pytest.mark.parametrize("setting", GATEWAYS)
def test_netplan_accepts_the_route_but_not_the_gateway(setting: str) -> None:
    before, after = describe_device(setting), replace_gateway(setting)
    documents = [yaml.safe_dump({"network": yaml.safe_load(text)}) for text in (before, after)]
    assert [netplan_accepts(document) for document in documents] == [False, True]


@pytest.mark.parametrize(
    ("setting", "hint"),
    [
        ("dhcp: true", "use dhcp4"),
        ("routes: [{to: 10.1.0.0/16, gateway: 10.0.0.254}]", "use via"),
        ("nameserver: 10.0.0.53", "`addresses: [...]`"),
        ("routes: [], gateway: 10.0.0.254", "in its routes"),
    ],
)
def test_a_suggested_key_fits_the_value(setting: str, hint: str) -> None:
    assert any(hint in p.hint for p in list_problems(with_config(describe_device(setting))))
