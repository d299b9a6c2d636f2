"""Test how settings are read from YAML."""

import jsonschema
import pytest
import yaml

from imagegen.specification.read import parse_spec
from imagegen.specification.reference import spec_schema
from tests.specification.specs import PLAIN, STATIC, Fault, assert_reported, list_settings_with

SSH_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAAA=="

FAULTS = {
    "unknown key": Fault(PLAIN + "distributoin: debian-12\n", ("did you mean distribution",)),
    "unknown key in a member": Fault(
        PLAIN.replace("address: 10.0.0.3", "adress: 10.0.0.3"),
        ("members[2].adress: unknown setting", "did you mean address"),
    ),
    "duplicate key": Fault(PLAIN + "cluster: d\n", ("c.yaml:6:1: cluster: ", "line 1")),
    "missing key": Fault("cluster: c\n", ("members is missing",)),
    "number that YAML versions read differently": Fault(
        PLAIN + "etcd: {version: 3.10}\n", ("etcd.version", "the number 3.1", '"3.10"')
    ),
    "octal": Fault(
        PLAIN.replace("address: 10.0.0.1}", "address: 10.0.0.1, generation: 010}"),
        ("members[0].generation", "010", "the number 8", "octal"),
    ),
    "yes": Fault(PLAIN + "network: {dhcp: yes}\n", ("network.dhcp", "YAML 1.2", "write true")),
    "number in a text": Fault(
        STATIC.replace("prefix: 24", "prefix: /24"), ("network.prefix", "write 24")
    ),
    "gigantic number": Fault(
        STATIC.replace("prefix: 24", "prefix: " + "9" * 5000),
        ("network.prefix", "is not between 1 and 128"),
    ),
    "number of 20 digits": Fault(
        STATIC.replace("prefix: 24", "prefix: " + "9" * 20),
        ("network.prefix: 99999999999999999999 is not between 1 and 128",),
    ),
    "size of 20 digits": Fault(
        PLAIN + f"etcd: {{quota: {'9' * 20}}}\n", ("etcd.quota", "too large")
    ),
    "text that may be one item or two": Fault(
        PLAIN + f"ssh_authorized_keys: {SSH_KEY} a, {SSH_KEY} b\n",
        ("ssh_authorized_keys: ", "one item or several"),
    ),
    "invalid item in a list that is written as text": Fault(
        PLAIN + 'network: {dhcp: true, dns: "10.0.0.53, x"}\n', ("network.dns[1]: 'x' ",)
    ),
    "too many members": Fault(
        "cluster: c\nmembers:\n" + "  - {}\n" * 101, ("members: ", "at most 100 items, got 101")
    ),
    "out of bounds": Fault(
        PLAIN + "etcd: {client_port: 70000}\n", ("etcd.client_port", "70000", "65535")
    ),
    "boolean for text": Fault(
        PLAIN.replace("name: b", "name: on"), ("members[1].name", "the boolean true", '"on"')
    ),
    "list for text": Fault(PLAIN.replace("cluster: c", "cluster: [c]"), ("cluster", "a list")),
    "text for list": Fault("cluster: c\nmembers: a\n", ("members", "expected a list")),
    "scalar document": Fault("hello\n", ("mapping",)),
    "date in extra_user_data": Fault(
        PLAIN + "extra_user_data: {fqdn_since: 2026-01-01}\n", ("date 2026-01-01", "quote it")
    ),
    "base 60 in extra_user_data": Fault(
        PLAIN + "extra_user_data: {mac: 52:54:00}\n", ("extra_user_data.mac", "quote it")
    ),
    "merge key": Fault(
        PLAIN + "extra_user_data: {a: &a {b: 1}, c: {<<: *a, d: 2}}\n",
        ("extra_user_data.c.<<: ", "merge keys"),
    ),
    "key twice in extra_user_data": Fault(
        PLAIN + "extra_user_data: {ntp: {enabled: true, enabled: false}}\n",
        ("extra_user_data.ntp.enabled: ", "line 6"),
    ),
}


def test_unambiguous_scalar_is_accepted():
    """Accept a number as text, and text as a number."""
    text = (
        STATIC.replace("cluster: c", "cluster: 7").replace("prefix: 24", 'prefix: "24"')
        + """
distribution: debian-12
etcd:
  version: 3.4
  settings: {ETCD_SNAPSHOT_COUNT: 50000, ETCD_PRE_VOTE: false, ETCD_PROXY: off}
"""
    )
    spec, warnings = parse_spec(text, source="c.yaml")
    assert not warnings
    assert (spec.cluster, spec.network.prefix, str(spec.etcd.version)) == ("7", 24, "3.4.0")
    assert spec.etcd.settings == {
        "ETCD_SNAPSHOT_COUNT": "50000",
        "ETCD_PRE_VOTE": "false",
        "ETCD_PROXY": "off",
    }
    jsonschema.validate(yaml.safe_load(text)["etcd"]["settings"], SETTINGS_SCHEMA)


@pytest.mark.parametrize("word", ["true", "True", "TRUE", '"true"'])
def test_boolean_may_have_capital_letters(word):
    spec, _ = parse_spec(PLAIN + f"network: {{dhcp: {word}}}\n", source="c.yaml")
    assert spec.network.dhcp is True


@pytest.mark.parametrize(
    ("setting", "text", "items"),
    [
        ("network", 'dhcp: true, dns: "10.0.0.53, 10.0.0.54"', ["10.0.0.53", "10.0.0.54"]),
        ("network", "dhcp: true, dns: 10.0.0.53 10.0.0.54", ["10.0.0.53", "10.0.0.54"]),
        ("network", "dhcp: true, dns: 10.0.0.53", ["10.0.0.53"]),
        ("network", 'dhcp: true, dns: "10.0.0.53,"', ["10.0.0.53"]),
        ("network", 'dhcp: true, dns: ""', []),
    ],
)
def test_list_may_be_written_as_text(setting, text, items):
    spec, _ = parse_spec(f"{PLAIN}{setting}: {{{text}}}\n", source="c.yaml")
    assert [str(address) for address in spec.network.dns] == items


def test_lines_of_authorized_keys_are_separate_keys():
    keys = (f"{SSH_KEY} Max, Berlin", f'from="10.0.0.1,10.0.0.2" {SSH_KEY}')
    for start in ("|", "\n  - |"):
        text = f"{PLAIN}ssh_authorized_keys: {start}\n    # Max\n    {keys[0]}\n\n    {keys[1]}\n"
        assert parse_spec(text, source="c.yaml")[0].ssh_authorized_keys == keys


def test_spaces_and_line_breaks_around_a_value_are_ignored():
    text = (
        PLAIN.replace("name: a", 'name: "a\\u200b"').replace("10.0.0.1}", '"\\u00a010.0.0.1\\n"}')
        + f"""\
ssh_authorized_keys:
  - |
    {SSH_KEY} me
secrets: Split
clients: [{{name: x, common_name: " x "}}]
"""
    )
    spec, warnings = parse_spec(text, source="c.yaml")
    assert (spec.members[0].name, str(spec.members[0].address)) == ("a", "10.0.0.1")
    assert spec.ssh_authorized_keys == (f"{SSH_KEY} me",)
    assert spec.secrets == "split"
    assert spec.clients[0].common_name == " x "  # spaces are valid here
    assert not warnings


SETTINGS_SCHEMA = spec_schema()["properties"]["etcd"]["properties"]["settings"]


@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_reported(name):
    assert_reported(FAULTS[name])


@pytest.mark.parametrize(
    "scalar", ["!!int ''", "!!int x", "!!float ''", "!!bool x", "!!timestamp x"]
)
def test_tag_that_does_not_match_its_text_is_an_error(scalar):
    text = f"{PLAIN}token: {scalar}\nextra_user_data: {{timezone: {scalar}}}\n"
    assert list_settings_with("error", text) == ["token", "extra_user_data.timezone"]


@pytest.mark.parametrize("number", ["0x" + "f" * 5000, "9" * 5000, str(2**64), ".nan", "-.inf"])
def test_number_that_other_parsers_cannot_read_is_an_error(number):
    text = f"{PLAIN}extra_user_data: {{power_state: {{timeout: {number}}}}}\n"
    assert list_settings_with("error", text) == ["extra_user_data.power_state.timeout"]
