"""Rewrite what the user typed in another notation, so that a hint keeps all of it.

The type of a setting knows only its own value. These hints also involve other settings.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_interface
from textwrap import indent

import yaml

from imagegen.base.yaml import LOADER, format_yaml_scalar, is_nested_too_deeply
from imagegen.etcd.variable_checks import check_refused, check_setting
from imagegen.etcd.variables import MANAGED, SETTINGS, get_variable_name
from imagegen.etcd.versions import Version
from imagegen.specification import setting_types as kinds
from imagegen.specification.checks.user_data import NOT_EXTRA
from imagegen.specification.distributions import MAY_BE, get_shipped_etcd
from imagegen.specification.model import VARIABLE_BY_SETTING, EtcdSpec
from imagegen.specification.schema import Section
from imagegen.specification.suggestions import OWN_LOGIN_HINT
from imagegen.specification.yaml_nodes import NULL, Path, find_node

#: Text that a hint must not repeat, because it may be or introduce a secret.
_MAY_BE_SECRET = re.compile(r"(?i)passw|secret|token|key(?!s)|content|://[^/\s]*@|[\w+/=]{100}")
#: The longest text that is rewritten.
_LONGEST = 16 * 1024
#: Variables that imagegen sets, but whose value the user can choose with another setting.
_SETTING_BY_VARIABLE = {"ETCD_DATA_DIR": "data_directory", "ETCD_WAL_DIR": "wal_directory"}


def suggest_rewrite(root: yaml.Node, path: Path, node: yaml.Node) -> str:
    """Return a hint for an invalid value or an unknown setting, or an empty text."""
    text = str(node.value).strip() if isinstance(node, yaml.ScalarNode) else ""
    match path:
        case ("members", int(index), "name"):
            return _split_name(root, index, text)
        case ("members", int(), "address" | "peer_address" | "client_address" as key):
            return _split_prefix(root, key, text) or _split_port(key, text)
        case ("members", int(), "ssh_address"):
            return _split_login(text)
        case ("network", "gateway"):
            return _split_prefix(root, "gateway", text)
        case ("etcd", "settings") | ("etcd",):
            return _convert_etcd_settings(
                root, dict(_list_variables(node)), is_section=len(path) == 1
            )
        case ("etcd", "settings", str(key)) if not key.startswith("ETCD_"):
            is_known = _get_variable(key.partition("=")[0]) in SETTINGS or key.endswith("-security")
            return (
                _convert_etcd_option(root, key, find_node(root, path) or node) if is_known else ""
            )
        case ("etcd", str(key)) | (str(key),) if _get_variable(key) in SETTINGS:
            return _move_variable(root, path, node)
        case ("extra_user_data",) | ("members", int(), "network_config"):
            return _convert_document(str(path[-1]), text, getattr(node, "style", None))
    return ""


def _get_text(root: yaml.Node, *path: str | int) -> str:
    node = find_node(root, path)
    return str(node.value) if isinstance(node, yaml.ScalarNode) and node.tag != NULL else ""


def _split_name(root: yaml.Node, index: int, text: str) -> str:
    """Keep a member's full name as a DNS name."""
    full_name = kinds.DNS_NAME.correct(text)
    if "." not in full_name or kinds.ADDRESS.accepts(text) or full_name.startswith("*"):
        return ""
    members = find_node(root, ("members",))
    names = [_get_text(member, "name").lower() for member in members.value] if members else []
    first, second, *_ = full_name.split(".")
    # In etcd.paris.example.org and etcd.rome.example.org, the first labels are the same.
    is_unique = sum(name.partition(".")[0] == first for name in names) == 1
    name = format_yaml_scalar(first) if first.isdecimal() else first
    name = name if is_unique else f"{first}-{second}"
    if find_node(root, ("members", index, "dns_names")):
        return f"write `name: {name}`, and add {full_name} to this member's dns_names"
    return f"write `name: {name}` and `dns_names: [{full_name}]`"


def _format_address(key: str, address: object) -> str:
    return f'`{key}: "{address}"`' if ":" in str(address) else f"`{key}: {address}`"


def _split_prefix(root: yaml.Node, key: str, text: str) -> str:
    """Keep the prefix length or netmask that follows an address."""
    if not re.fullmatch(r"[^/\s]+\s*[/ ]\s*[0-9.]+", text):
        return ""
    try:
        interface = ip_interface("/".join(text.replace("/", " ").split()))
    except ValueError:
        return ""
    prefix, hint = interface.network.prefixlen, f"write {_format_address(key, interface.ip)}"
    if not prefix or not kinds.MEMBER_ADDRESS.accepts(str(interface.ip)):
        return ""
    if key in ("peer_address", "client_address"):
        return (
            f"{hint}; if this address is on another NIC, add {interface} to that NIC's `addresses`"
            " under `nics`"
        )
    current = _get_text(root, "network", "prefix")
    if current == str(prefix) or _get_text(root, "network", "dhcp").lower() == "true":
        return hint
    if current:
        return f"{hint}. If /{prefix} is correct, change network.prefix from {current} to {prefix}"
    if find_node(root, ("network",)):
        return f"{hint}, and add `prefix: {prefix}` to network"
    return (
        f"{hint}, and add `network: {{prefix: {prefix}}}` to the spec. This makes the "
        "addresses static, so also set network.gateway and network.dns if the members need them"
    )


def _split_port(key: str, text: str) -> str:
    """Keep the port that follows an address, unless it is one of etcd's usual ports."""
    match = re.fullmatch(r"(?:https?://)?(?:\[(.+)\]|([0-9.]+)):([1-9][0-9]{0,4})/?", text)
    if not match or not kinds.MEMBER_ADDRESS.accepts(address := match[1] or match[2]):
        return ""
    usual, port = EtcdSpec(), int(match[3])
    if port in (usual.client_port, usual.peer_port) or port > 65535:
        return ""
    setting = "peer_port" if key == "peer_address" else "client_port"
    return f"write {_format_address(key, address)}, and add `{setting}: {port}` to the etcd section"


def _split_login(text: str) -> str:
    """Name the place for a user or a port that is written with a host."""
    pattern = r"(?:ssh://)?([\w.@-]+@)?(?:\[([0-9A-Fa-f:.]+)\]|([\w.-]+|[0-9A-Fa-f:]+))(:[0-9]+)?"
    match = re.fullmatch(pattern, text, re.ASCII)
    if not match or not (match[1] or match[4]):
        return ""
    return f"write {_format_address('ssh_address', match[2] or match[3])}. {OWN_LOGIN_HINT}"


def _get_variable(key: str) -> str:
    """Return the variable for a flag or key in any notation, such as snapshotCount."""
    return get_variable_name(re.sub("(?<=[a-z])(?=[A-Z])", "_", key))


def _move_variable(root: yaml.Node, path: Path, node: yaml.Node) -> str:
    """Move an option of etcd that is written as if it were a setting of the spec."""
    key = str(path[-1])
    name, value = next(_read_entry(key, node, ""), ("", ""))
    # Words such as name, proxy and metrics also have a meaning in the spec.
    is_ambiguous = len(path) == 1 or key in Section(EtcdSpec).settings
    is_invalid = all(check_setting(name, value, version) for version in MAY_BE)
    if not value or (is_ambiguous and is_invalid):
        return ""
    own = {variable: setting for setting, variable in VARIABLE_BY_SETTING.items()}
    own |= _SETTING_BY_VARIABLE
    if name in MANAGED and name not in own:
        return f"remove it: imagegen sets this itself, based on {MANAGED[name]}"
    if refusals := check_refused(name, value):
        return refusals[0][1]
    parents: tuple[str, ...] = ("etcd",) if name in own else ("etcd", "settings")
    entry = f"{own.get(name, name)}: {_format_value(value)}"
    # A second `etcd` or `settings` would be a duplicate key.
    while parents and not find_node(root, parents):
        entry, parents = f"{parents[-1]}: {{{entry}}}", parents[:-1]
    place = f"in the {'.'.join(parents)} section" if parents else "in the spec"
    return f"replace it with `{entry}` {place}"


def _format_value(value: str) -> str:
    is_plain = re.fullmatch(r"0|[1-9][0-9]*(h|m|s|ms)?|(?!null$)[a-z/][\w/.-]*", value, re.ASCII)
    return value if is_plain else format_yaml_scalar(value)


def _convert_etcd_option(root: yaml.Node, key: str, value: yaml.Node) -> str:
    """Convert an entry of etcd.settings that needs more than a new name."""
    variables = dict(_parse_options(key) if "=" in key else _read_entry(key, value, ""))
    if "=" not in key and not any(
        check_refused(*item) or item[0] in MANAGED for item in variables.items()
    ):
        return ""
    return _convert_etcd_settings(root, variables)


def _list_versions(root: yaml.Node) -> Sequence[Version]:
    """Return the etcd version that the spec names, or every possible version."""
    text = _get_text(root, "etcd", "version") or _get_text(root, "install", "release", "version")
    if kinds.ETCD_VERSION.accepts(text):
        return [Version.parse(text)]
    is_packaged = not find_node(root, ("install",))
    return [get_shipped_etcd(_get_text(root, "distribution"))] if is_packaged else MAY_BE


def _convert_etcd_settings(
    root: yaml.Node, variables: dict[str, str], *, is_section: bool = False
) -> str:
    """Convert lines of an environment file, etcd's configuration file or its flags."""
    if not variables.keys() & SETTINGS.keys():
        return ""
    versions = _list_versions(root)
    entries, settings, remarks, managed = [], [], [], []
    for name, value in variables.items():
        if not value:
            continue  # etcd's sample configuration has many empty values, which mean the default
        if name in _SETTING_BY_VARIABLE:
            entries.append(f"{_SETTING_BY_VARIABLE[name]}: {_format_value(value)}")
        elif name in MANAGED:
            managed.append(name)
        elif all(problems := [check_setting(name, value, version) for version in versions]):
            what, _ = problems[-1][0]
            remarks.append(f"{name} is left out ({what})")
        else:
            settings.append(f"{name}: {_format_value(value)}")
    if managed:
        remarks.insert(
            0,
            f"imagegen sets {', '.join(managed)} from other settings in the spec (members, token,"
            " etcd and pki)",
        )
    if settings:
        entries.append(f"settings: {{{', '.join(settings)}}}")
    if is_section:
        entries = [f"etcd: {{{', '.join(entries)}}}"]
    written = " and ".join(f"`{entry}`" for entry in entries)
    change = f"replace it with {written} in the {'spec' if is_section else 'etcd section'}"
    return "; ".join((change if entries else "remove it", *remarks))


def _list_variables(node: yaml.Node, prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield the variables in a text, a mapping, or a list of those."""
    if isinstance(node, yaml.SequenceNode):
        texts = [item.value for item in node.value if isinstance(item, yaml.ScalarNode)]
        yield from _parse_options("\n".join(texts))
        for item in node.value:
            yield from _list_variables(item) if isinstance(item, yaml.MappingNode) else ()
    elif isinstance(node, yaml.ScalarNode):
        mapping = _compose_mapping(node.value)
        yield from _list_variables(mapping) if mapping else _parse_options(node.value)
    else:
        for key, value in node.value:
            yield from _read_entry(str(key.value), value, prefix)


def _read_entry(key: str, value: yaml.Node, prefix: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, yaml.MappingNode):
        # etcd.conf.yml has two such sections, for flags such as --cert-file and --peer-cert-file.
        if key.endswith("-transport-security") and not prefix:
            yield from _list_variables(value, "peer-" if key.startswith("peer") else "-")
        return
    items = value.value if isinstance(value, yaml.SequenceNode) else [value]
    texts = [item.value for item in items if isinstance(item, yaml.ScalarNode) and item.tag != NULL]
    yield _get_variable(prefix + key), ",".join(texts)


def _parse_options(text: str) -> Iterator[tuple[str, str]]:
    """Yield the variables in NAME=VALUE, --flag=value, --flag value and --flag."""
    try:
        words = shlex.split(text[:_LONGEST].replace("\\\n", " "), comments=True)
    except ValueError:
        return
    for word, following in zip(words, [*words[1:], "-"], strict=False):
        name, equals, value = word.removeprefix("Environment=").partition("=")
        if re.fullmatch(r"-*[A-Za-z][\w-]*", name, re.ASCII) and (equals or word[0] == "-"):
            is_switch = following.startswith("-")
            yield _get_variable(name), value if equals else "true" if is_switch else following


def _compose_mapping(text: str) -> yaml.Node | None:
    """Return the mapping in a short text without aliases, which could make it large."""
    if (
        len(text) <= _LONGEST
        and not re.search(r"[\s\[]\*\w", text)
        and not is_nested_too_deeply(text)
    ):
        with suppress(yaml.YAMLError, ValueError):
            node: yaml.Node | None = yaml.compose(text, Loader=LOADER)
            return node if isinstance(node, yaml.MappingNode) else None
    return None


def _convert_document(setting: str, text: str, style: str | None) -> str:
    """Convert a whole cloud-config or network-config that is written as text."""
    if text.startswith("#!") and setting == "extra_user_data":
        return "save the script as a file next to the spec, and write `extra_user_data: setup.sh`"
    marker = style if style in ("|", ">") else "quotes"
    hint = f"remove the {marker} after `{setting}:`, so that YAML reads the text as settings"
    document = _compose_mapping(text)
    if document is None:
        return hint if style in ("|", ">") else ""
    keys = [str(key.value) for key, _ in document.value]
    refused = [key for key in keys if key in NOT_EXTRA and setting == "extra_user_data"]
    hint += "".join(f"; for {key}, {NOT_EXTRA[key]}" for key in refused)
    document.value = [(key, value) for key, value in document.value if key.value not in refused]
    converted = yaml.serialize(document, allow_unicode=True).rstrip()
    if _MAY_BE_SECRET.search(converted) or not document.value:
        return hint
    return f"{hint}. The result is:\n{setting}:\n{indent(converted, '  ')}"
