"""Check devices by netplan's rules. netplan rejects a whole file for one wrong key or value.

The keys and values are from netplan's reference (netplan.readthedocs.io, netplan-yaml).
"""

import re
from collections.abc import Callable, Container, Iterable
from ipaddress import ip_address, ip_interface
from typing import Any

from imagegen.specification.network_config.document_faults import (
    NETPLAN,
    DocumentNode,
    check_references,
    explain_mac,
    identify_key,
    is_address,
    normalize_mac,
)
from imagegen.specification.setting_types import ALL_ADDRESSES

#: A description of valid values, and a function that recognizes them.
type _Value = tuple[str, Callable[[Any], bool]]
#: A rule for a value, for the keys of a mapping, or for each entry of a list.
type Rule = "_Value | dict[str, Rule] | list[Rule]"


def _is_text(value: Any) -> bool:
    return not isinstance(value, dict | list | None)


def _is_number(value: Any) -> bool:
    return str(value).isdecimal() and int(value) < 2**32


def _is_mac(value: Any) -> bool:
    return isinstance(value, str) and bool(normalize_mac(value)) and value.count(":") in (5, 19)


def _is_interface_address(value: Any) -> bool:
    """Return whether a value is an address with a prefix length, and possibly with options."""
    if isinstance(value, dict):
        return all(
            _is_interface_address(address)
            and isinstance(options, dict)
            and options.keys() <= _OPTIONS
            for address, options in value.items()
        )
    _, _, prefix = str(value).partition("/")
    try:
        return prefix.isdecimal() and int(prefix) > 0 and bool(ip_interface(str(value)))
    except ValueError:
        return False


def _is_driver(value: Any) -> bool:
    names = value if isinstance(value, list) else [value]
    return all(_is_text(name) and " " not in str(name) for name in names)


def _limit_number(limit: int) -> _Value:
    return f"a number up to {limit}", lambda value: _is_number(value) and int(value) <= limit


def _map_ports(rule: _Value) -> _Value:
    description, is_valid = rule
    return (
        f"a mapping that gives each port {description}",
        lambda value: isinstance(value, dict) and all(map(is_valid, value.values())),
    )


def _match(words: str) -> _Value:
    return f"one of {', '.join(words.split())}", lambda value: value in words.split()


def _set_rule(rule: Rule, names: str) -> dict[str, Rule]:
    return dict.fromkeys(names.split(), rule)


_OPTIONS = {"label", "lifetime"}
_YES, _NO = ("y", "yes", "true", "on"), ("n", "no", "false", "off")
_BOOLEAN: _Value = ("true or false", lambda value: str(value).lower() in (*_YES, *_NO))
_NUMBER, _TEXT = ("a number", _is_number), ("text", _is_text)
_MAPPING: _Value = ("a mapping", lambda value: isinstance(value, dict))
_MAC = ("a MAC address with colons", _is_mac)
_IPV4: _Value = ("an IPv4 address", lambda value: is_address(value) and ":" not in value)
_IPV6: _Value = ("an IPv6 address", lambda value: is_address(value) and ":" in value)
_DESTINATION: _Value = (
    "an address or a network",
    lambda value: value == "default" or is_address(str(value).partition("/")[0]),
)
#: Rules for settings that version 1 has too, under other names.
ADDRESS, MTU, TAG = ("an IP address", is_address), _NUMBER, _limit_number(4094)
BOND_MODE = _match("balance-rr active-backup balance-xor broadcast 802.3ad balance-tlb balance-alb")

_OVERRIDES: dict[str, Rule] = {
    **_set_rule(_BOOLEAN, "use-dns use-hostname send-hostname use-mtu use-ntp use-routes"),
    **_set_rule(_TEXT, "use-domains hostname"),
    "route-metric": _NUMBER,
}
_DEVICE: dict[str, Rule] = {
    **_set_rule(
        _BOOLEAN,
        "dhcp4 dhcp6 accept-ra critical optional ignore-carrier ipv6-privacy neigh-suppress",
    ),
    **_set_rule(MTU, "mtu ipv6-mtu"),
    "addresses": [("an address with a prefix length, such as 10.0.0.2/24", _is_interface_address)],
    "routes": [
        {
            **_set_rule(_DESTINATION, "to from via"),
            "on-link": _BOOLEAN,
            **_set_rule(_NUMBER, "metric table mtu congestion-window advertised-receive-window"),
            "type": _match(
                "unicast anycast blackhole broadcast local multicast nat prohibit throw "
                "unreachable xresolve"
            ),
            "scope": _match("global link host"),
        }
    ],
    "routing-policy": [
        {
            **_set_rule(_DESTINATION, "to from"),
            **_set_rule(_NUMBER, "table priority mark"),
            "type-of-service": _limit_number(255),
        }
    ],
    "nameservers": {"addresses": [ADDRESS], "search": [_TEXT]},
    "link-local": [_match("ipv4 ipv6")],
    "optional-addresses": [_match("ipv4-ll ipv6-ra dhcp4 dhcp6 static")],
    **_set_rule(_OVERRIDES, "dhcp4-overrides dhcp6-overrides"),
    **_set_rule(_MAPPING, "openvswitch networkmanager"),
    "renderer": _match("networkd NetworkManager"),
    "dhcp-identifier": _match("mac duid"),
    "activation-mode": _match("manual off"),
    "ipv6-address-generation": _match("eui64 stable-privacy"),
    "macaddress": (
        _MAC[0],
        lambda value: _is_mac(value) or value in ("permanent", "random", "stable", "preserve"),
    ),
    "gateway4": _IPV4,
    **_set_rule(_IPV6, "gateway6 ipv6-address-token"),
}
_NIC: dict[str, Rule] = {
    **_DEVICE,
    "match": {
        "name": _TEXT,
        "macaddress": _MAC,
        "driver": ("a driver name without spaces, or a list of driver names", _is_driver),
    },
    "set-name": _TEXT,
    **_set_rule(
        _BOOLEAN,
        "wakeonlan emit-lldp receive-checksum-offload transmit-checksum-offload "
        "tcp-segmentation-offload tcp6-segmentation-offload generic-segmentation-offload "
        "generic-receive-offload large-receive-offload",
    ),
    "wakeonwlan": [
        _match(
            "any disconnect magic_pkt gtk_rekey_failure eap_identity_req four_way_handshake "
            "rfkill_release tcp default"
        )
    ],
    "auth": {
        "key-management": _match("none psk psk-sha256 eap eap-sha256 eap-suite-b-192 sae 802.1x"),
        "method": _match("tls peap ttls leap pwd"),
        **_set_rule(
            _TEXT,
            "identity anonymous-identity password ca-certificate client-certificate client-key "
            "client-key-password phase2-auth",
        ),
    },
}
#: The keys that netplan accepts for each kind of device.
RULES: dict[str, dict[str, Rule]] = {
    "ethernets": {
        **_NIC,
        "link": _TEXT,
        "virtual-function-count": _NUMBER,
        "delay-virtual-functions-rebind": _BOOLEAN,
        "infiniband-mode": _match("datagram connected"),
        "embedded-switch-mode": _match("switchdev legacy"),
    },
    "bonds": {
        **_DEVICE,
        "interfaces": [_TEXT],
        "parameters": {
            "mode": BOND_MODE,
            **_set_rule(_BOOLEAN, "all-members-active all-slaves-active"),
            **_set_rule(
                _NUMBER,
                "min-links gratuitous-arp gratuitious-arp packets-per-member packets-per-slave "
                "resend-igmp",
            ),
            "arp-ip-targets": [_IPV4],
            **_set_rule(
                _TEXT,
                "lacp-rate mii-monitor-interval transmit-hash-policy ad-select arp-interval "
                "arp-validate arp-all-targets up-delay down-delay fail-over-mac-policy "
                "primary-reselect-policy learn-packet-interval primary",
            ),
        },
    },
    "bridges": {
        **_DEVICE,
        "interfaces": [_TEXT],
        "parameters": {
            **_set_rule(_TEXT, "ageing-time aging-time forward-delay hello-time max-age"),
            "priority": _NUMBER,
            "port-priority": _map_ports(_limit_number(63)),
            "path-cost": _map_ports(_NUMBER),
            "stp": _BOOLEAN,
        },
    },
    "vlans": {
        **_DEVICE,
        "id": TAG,
        "link": _TEXT,
        "renderer": _match("networkd NetworkManager sriov"),
    },
    "wifis": {**_NIC, "access-points": _MAPPING, "regulatory-domain": _TEXT},
}
#: What netplan requires, by mode. All other modes require a remote address.
_REQUIRED_FOR_TUNNELS = {"wireguard": ("key", "peers"), "vxlan": ("id",)}
#: Keys that netplan 0.106 (Debian 12) does not support.
_UNSUPPORTED_IN_DEBIAN_12 = (
    "dummy-devices", "virtual-ethernets", "ra-overrides", "hairpin", "port-mac-learning",
    "advertised-mss",
)  # fmt: skip
_ANY: _Value = ("anything", lambda _: True)
#: Rules for a file. "*" stands for any name.
_FILE: dict[str, Rule] = {
    **{kind: {"*": rules} for kind, rules in RULES.items()},
    "renderer": _match("networkd NetworkManager"),
    "tunnels": {"*": _MAPPING},
    **_set_rule(_ANY, "version openvswitch nm-devices vrfs modems"),
}


def check_netplan(config: DocumentNode) -> None:
    """Report why netplan would reject a file that contains ``config``."""
    check_value(config, _FILE)
    names: set[str] = set()
    checked: list[DocumentNode] = []
    for kind, devices in config.items():
        if not isinstance(devices.value, dict):
            continue
        if kind == "wifis":
            message = "imagegen does not check whether netplan accepts these access points"
            hint = "check them with: netplan generate --root-dir DIR"
            devices.report(message, hint, NETPLAN, is_uncertain=True)
        for name, device in devices.items() if kind in (*RULES, "tunnels") else ():
            if str(name) in names:
                _reject(device, "duplicate device name", "give each device its own name")
            if not (str(name).isascii() and re.fullmatch(r"[^\s*?[\]]+", str(name))):
                hint = (
                    "use letters, digits, dots, underscores and hyphens; to match several NICs,"
                    " write nic0: {match: {name: 'en*'}}"
                )
                _reject(device, "this is not a valid device name", hint)
            if isinstance(device.value, dict):
                _check_device(str(kind), device)
                checked.append(device)
        names |= set(map(str, devices.value))
    other_keys = ("link", "primary", "path-cost", "port-priority")
    check_references(checked, names, ("interfaces",), other_keys)


def _reject(node: DocumentNode, what: str, hint: str) -> None:
    node.report(f"{what} (netplan rejects the whole file)", hint, NETPLAN)


def check_value(node: DocumentNode, rule: Rule) -> None:
    """Check a value, and everything in it, against a rule."""
    if isinstance(rule, tuple):
        what, hint = f"{node.name} is not {rule[0]}", f"write {rule[0]}"
        if not rule[1](node.value):
            _reject(node, *(explain_mac(node.value) if rule is _MAC else (what, hint)))
    elif isinstance(rule, list):
        for entry in node if node.has_type(list, NETPLAN) else ():
            check_value(entry, rule[0])
    else:
        for key, value in node.items() if node.has_type(dict, NETPLAN) else ():
            if key in ("gateway4", "gateway6") and key in rule:
                _check_gateway(value, node)
            elif key in rule or "*" in rule:
                check_value(value, rule.get(key) or rule["*"])
            elif key in _UNSUPPORTED_IN_DEBIAN_12:
                message = "netplan 0.106 (Debian 12) does not support this key"
                value.report(message, "remove it for older images", NETPLAN, is_uncertain=True)
            else:
                name, _ = identify_key(key, node.value, rule)
                _reject(value, f"netplan does not recognize {name}", _suggest_key(node, key, rule))


def _check_gateway(gateway: DocumentNode, device: DocumentNode) -> None:
    description, is_valid = _IPV4 if gateway.name == "gateway4" else _IPV6
    if not is_valid(gateway.value):
        hint = suggest_default_route(gateway.value, device.value) or f"write {description}"
        _reject(gateway, f"{gateway.name} is not {description}", hint)


def suggest_default_route(gateway: object, device: Container[str] = ()) -> str:
    """Return a hint that replaces a gateway with a route; an empty text if it is not an address."""
    address = str(gateway).partition("/")[0]
    if not is_address(address):
        return ""
    # Unlike `to: default`, this notation also works in images without netplan.
    route = f'{{to: "{ALL_ADDRESSES[ip_address(address).version]}", via: "{address}"}}'
    written = f"`{route}` in its routes" if "routes" in device else f"`routes: [{route}]`"
    return f"replace it with a default route: {written}"


def _suggest_key(mapping: DocumentNode, key: Any, rules: dict[str, Rule]) -> str:
    """Return a hint for an unknown key. Suggest another key only with a value that fits it."""
    value = mapping.value[key]
    is_gateway = re.search("(?i)gateway|gw|router|next.?hop", str(key))
    if is_gateway and "routes" in rules and (hint := suggest_default_route(value, mapping.value)):
        return hint
    if is_gateway and "via" in rules and "via" not in mapping.value:
        return "use via"
    # Of two keys that are equally similar, the one for IPv4 is more likely.
    _, similar = identify_key(f"{key}4" if f"{key}4" in rules else key, mapping.value, rules)
    if not similar:
        return (
            f"use {', '.join(rules)}" if len(rules) <= 12 else "use a key from netplan's reference"
        )
    if similar == "nameservers" and not isinstance(value, dict):
        return "rename it to `nameservers`, and list the servers under it as `addresses: [...]`"
    if isinstance(rules[similar], list) and not isinstance(value, list):
        return f"rename it to `{similar}`, and put its value in [brackets]"
    return f"use {similar}"


def _check_device(kind: str, device: DocumentNode) -> None:
    required: tuple[str, ...] = ()
    if kind == "vlans":
        required = ("id", "link")
    elif kind == "tunnels":
        required = _REQUIRED_FOR_TUNNELS.get(str(device.value.get("mode")), ("mode", "remote"))
    for key in required:
        if device.value.get(key) in (None, "", [], {}):
            _reject(device, f"this device requires {key}", f"add {key}")
    if device.value.get("set-name") and not device.value.get("match"):
        _reject(device.get("set-name"), "set-name requires match", "add match")
    _check_overrides(device)
    for key, needed in (("routes", {"to"}), ("routing-policy", {"from", "to"})):
        entries = device.get(key)
        for entry in entries if isinstance(entries.value, list) else ():
            if not isinstance(entry.value, dict):
                continue
            if not entry.value.keys() & needed:
                _reject(entry, f"an entry of {key} requires `to`", "add to: 10.1.0.0/16")
            check_families(entry, ("to", "from", "via"))


def check_families(route: DocumentNode, keys: Iterable[str]) -> None:
    """Check that all addresses of a route have the same IP version."""
    addresses = (str(route.value.get(end)).partition("/")[0] for end in keys)
    if len({ip_address(end).version for end in addresses if is_address(end)}) > 1:
        message = "an entry cannot mix IPv4 and IPv6 addresses"
        _reject(route, message, "write two entries")


def _check_overrides(device: DocumentNode) -> None:
    """Check that DHCP options are the same for IPv4 and IPv6, as networkd requires."""
    overrides = [device.value.get(f"dhcp{version}-overrides", {}) for version in (4, 6)]
    is_dual = all(str(device.value.get(key)).lower() in _YES for key in ("dhcp4", "dhcp6"))
    if not is_dual or not all(isinstance(options, dict) for options in overrides):
        return
    for key, rule in _OVERRIDES.items():
        # An option that is not set is true by default.
        ipv4_value, ipv6_value = (
            str(options.get(key, rule is _BOOLEAN or None)).lower() for options in overrides
        )
        if ipv4_value != ipv6_value:
            option = device.get(f"dhcp{4 if key in overrides[0] else 6}-overrides").get(key)
            hint = f"set {key} to the same value in dhcp4-overrides and dhcp6-overrides"
            _reject(option, f"{key} differs between IPv4 and IPv6", hint)
