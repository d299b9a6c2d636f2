"""Compare imagegen's rules for netplan with netplan itself."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from imagegen.specification.network_config.document_faults import DocumentNode, Fault
from imagegen.specification.network_config.netplan import RULES, Rule, check_netplan
from tests.inspection.seed.corpus.verdicts import netplan_accepts

#: Settings that a device of each kind requires.
REQUIRED: dict[str, dict[str, Any]] = {
    "ethernets": {},
    "bonds": {"interfaces": ["eth1"]},
    "bridges": {"interfaces": ["eth1"]},
    "vlans": {"id": 5, "link": "eth1"},
}
#: Keys without which netplan does not check the rest of an entry.
ENTRY = {
    "routes": {"to": "10.1.0.0/16", "via": "10.0.0.1"},
    "routing-policy": {"to": "10.1.0.0/16"},
}
VALUES: tuple[Any, ...] = (
    "x", 1, True, ["x"], 5000, -1, "10.0.0.1", "10.0.0.1/24", "10.0.0.1/255.255.255.0", "fd00::1",
    "52:54:00:12:34:56", ["10.0.0.1"], ["10.0.0.1, 10.0.0.2"], {"x": "y"}, {"eth1": 5},
)  # fmt: skip
#: Keys that depend on the machine, or that imagegen does not check.
NOT_COMPARED = {
    "openvswitch", "networkmanager", "embedded-switch-mode", "delay-virtual-functions-rebind",
}  # fmt: skip


def _find_faults(config: dict[str, Any]) -> list[Fault]:
    faults: list[Fault] = []
    check_netplan(DocumentNode(config, faults))
    return faults


def _generate_values(rule: Rule, used_rules: list[Rule], key: str = "") -> Iterator[Any]:
    """Yield values for a key and its nested keys, but fewer if another key had the same rule."""
    yield from VALUES[:4] if rule in used_rules else VALUES
    used_rules.append(rule)
    if isinstance(rule, list):
        yield from ([value] for value in _generate_values(rule[0], used_rules, key))
    elif isinstance(rule, dict):
        required = ENTRY.get(key, {})
        yield {**required, "magic": 1}
        for inner, inner_rule in rule.items():
            yield from (
                {**required, inner: value} for value in _generate_values(inner_rule, used_rules)
            )


@pytest.mark.programs
@pytest.mark.parametrize("kind", REQUIRED)
def test_each_value_is_rejected_only_if_netplan_rejects_it(kind: str) -> None:
    nic_keys = RULES["ethernets"].keys()
    differences: dict[str, list[str]] = {}
    used_rules: list[Rule] = []
    for key in sorted((RULES[kind].keys() | nic_keys) - NOT_COMPARED):
        # NICs have the same keys, so only test whether this kind supports them.
        shared = kind != "ethernets" and key in nic_keys - {"link"}
        for value in (
            (True, {}) if shared else _generate_values(RULES[kind].get(key, {}), used_rules, key)
        ):
            device = {**REQUIRED[kind], key: value}
            config: dict[str, Any] = {"version": 2, "ethernets": {"eth1": {}}}
            config[kind] = {**config.get(kind, {}), "eth0": device}
            faults = _find_faults(config)
            text = json.dumps({"network": config})
            if netplan_accepts(text) == any(fault.renderers for fault in faults):
                differences[json.dumps({key: value})] = [fault.what for fault in faults]
    assert not differences


@pytest.mark.parametrize("kind", ["vlans", "bonds"])
@pytest.mark.parametrize("renderer", ["sriov", "networkd", "eni"])
def test_only_vlans_can_be_in_hardware(kind: str, renderer: str) -> None:
    device = {**REQUIRED[kind], "renderer": renderer}
    config = {"version": 2, "ethernets": {"eth1": {}}, kind: {"x": device}}
    faults = _find_faults(config)
    assert netplan_accepts(json.dumps({"network": config})) is (not faults)


@pytest.mark.parametrize("name", ["a b", "a*", "[a]", "a?", "\u00e4", "a:b", "a/b", "a.b-c_d"])
def test_device_name_is_rejected_only_if_netplan_rejects_it(name: str) -> None:
    config = {"version": 2, "ethernets": {name: {}}}
    faults = _find_faults(config)
    assert netplan_accepts(json.dumps({"network": config})) is (not faults)


@pytest.mark.parametrize(
    "more",
    [
        {"bonds": {"a": {"interfaces": ["eth0"]}, "b": {"interfaces": ["eth0"]}}},
        {"bonds": {"a": {"interfaces": ["eth0"]}}, "bridges": {"b": {"interfaces": ["eth0"]}}},
        {"bonds": {"a": {"interfaces": ["eth0"], "parameters": {"primary": "eth9"}}}},
        {"vlans": {"a": {"id": 5, "link": "eth9"}}},
    ],
)
def test_invalid_references_between_devices_are_rejected(more: dict[str, Any]) -> None:
    config = {"version": 2, "ethernets": {"eth0": {}}, **more}
    faults = _find_faults(config)
    assert len(faults) == 1
    assert not netplan_accepts(json.dumps({"network": config}))


@pytest.mark.parametrize(
    "tunnel",
    [
        {"mode": "gre", "local": "10.0.0.1", "remote": "10.0.0.2"},
        {"mode": "gre", "local": "10.0.0.1"},
        {"local": "10.0.0.1", "remote": "10.0.0.2"},
        {"mode": "vxlan", "id": 5, "link": "eth0"},
        {"mode": "vxlan", "link": "eth0"},
        {"mode": "wireguard", "key": f"{'A' * 43}="},
        {"mode": {}, "remote": "10.0.0.2"},
        {"mode": "wireguard", "peers": [{"keys": {"public": f"{'A' * 43}="}}]},
    ],
)
def test_tunnels_need_the_same_keys_as_in_netplan(tunnel: dict[str, Any]) -> None:
    config = {"version": 2, "ethernets": {"eth0": {}}, "tunnels": {"t": tunnel}}
    faults = _find_faults(config)
    assert netplan_accepts(json.dumps({"network": config})) is (not faults)


@pytest.mark.parametrize("dhcp6", ["no", "off", "yes", False, True])
def test_overrides_must_agree_only_if_both_are_used(dhcp6: object) -> None:
    nic = {"dhcp4": "yes", "dhcp6": dhcp6, "dhcp4-overrides": {"route-metric": 200}}
    config = {"version": 2, "ethernets": {"eth0": nic}}
    faults = _find_faults(config)
    assert netplan_accepts(json.dumps({"network": config})) is (not faults)
