"""Suggest corrections for unknown settings and invalid YAML."""

import re
from collections.abc import Collection, Iterable, Mapping
from difflib import get_close_matches
from unicodedata import normalize

import yaml

from imagegen.specification.copied_text import COMMENT_HINT, FOREIGN_COMMENT
from imagegen.specification.yaml_nodes import Path, format_path

#: Names that other tools use for a setting, and imagegen's name for it.
_OTHER_NAMES: Mapping[str, str] = {
    **dict.fromkeys(("ca", "ca_cert", "ca_file", "ca_key"), "imports"),
    **dict.fromkeys(
        ("ansible_host", "ansible_ssh_host", "public_address", "public_ip", "ssh_host", "ssh_ip"),
        "ssh_address",
    ),
    "cert": "certificate",
    "cluster_name": "cluster",
    "days": "leaf_days",
    "destination": "to",
    "disk": "data_disk",
    "dns_servers": "dns",
    "gateway": "via",
    "hostname": "name",
    "ip": "address",
    "ip_address": "address",
    "name": "cluster",
    "nameservers": "dns",
    "netmask": "prefix",
    "etcd_version": "etcd",
    "nodes": "members",
    "path": "device",
    "private_key": "key",
    "quota_backend_bytes": "quota",
    "servers": "members",
    "ssh_keys": "ssh_authorized_keys",
}

#: Settings with which other tools turn TLS on or off.
_TLS_SWITCHES = (
    "tls",
    "ssl",
    "https",
    "mtls",
    "insecure",
    "secure",
    "use_tls",
    "tls_enabled",
    "auto_tls",
)

#: Names that inventories use for the login of one host.
_LOGIN = re.compile(
    r"(ansible_)?(ssh_?)?(user(name)?|port|jump_host|(private_)?key_file)"
    r"|(remote|login)_user|ssh"
)
#: The hint for a member that needs another login than the others.
OWN_LOGIN_HINT = (
    "`ssh.user`, `ssh.port` and `ssh.jump_host` apply to all members. For a value that differs,"
    " leave out that setting, and set `User`, `Port`, `ProxyJump` or `IdentityFile` for each host"
    " in ~/.ssh/config"
)
#: Names that inventories use for the address at which other machines reach a host.
_ACCESS_ADDRESSES = ("access_ip", "access_ip6", "access_address", "etcd_access_address")

#: How many keys of a mapping are searched for the cause of each problem; a file may have thousands.
SEARCHED_KEYS = 200

_ADD_COLON = "add a colon and a space after"
_TABS = "indent with spaces, not with tabs"
_STAR = "put quotes around values that begin with * or &"
#: How error messages of libyaml begin, and the usual solution.
_YAML_HINTS = {
    "mapping values are not allowed": f"{_ADD_COLON} the key on an earlier line, or put quotes "
    "around values that contain ': '",
    "found a tab": _TABS,
    "found character": "put quotes around values that begin with %, @ or `",
    "could not find expected ':'": f"{_ADD_COLON} the name",
    "found undefined alias": _STAR,
    "did not find expected alphabetic": _STAR,
    "found unexpected end of stream": "add the missing closing quote",
    "did not find expected ',' or": "add the missing bracket or comma",
    "did not find expected": "check that the indentation is consistent with the lines above",
    "but found another document": "remove the `---` line: a spec must be a single YAML document",
}


def explain_yaml_error(problem: str, character: str) -> str:
    """Return the usual solution for a libyaml error that occurred at this character."""
    if character == "\t":
        return _TABS
    hints = (hint for beginning, hint in _YAML_HINTS.items() if problem.startswith(beginning))
    return next(hints, "compare the file with the output of `imagegen init`")


def find_missing_dash(text: str, lines: Iterable[int]) -> int | None:
    """Return the first of these lines that begins like the list item before it, but has no dash."""
    all_lines = text.splitlines()
    for number in lines:
        start = re.match(r" *-?(\{? *[\w\"]+:)", "".join(all_lines[number : number + 1]))
        items = (line.strip() for line in reversed(all_lines[:number]) if re.match(r" *- ", line))
        if start and any(item[1:].lstrip().startswith(start[1]) for item in items):
            return number
    return None


def suggest_dash(line: int) -> str:
    """Return the hint for a list item without a dash on this line, counted from 0."""
    return (
        f"begin the item on line {line + 1} with a dash and a space (`- `), and indent it like the "
        "item before it"
    )


def explain_duplicate(
    mapping: yaml.Node, key: yaml.Node, value: yaml.Node, *, is_item: bool
) -> str:
    """Return the hint for a duplicate key in a mapping."""
    keys = [name for name, _ in mapping.value[:SEARCHED_KEYS]]
    names = [str(name.value) for name in keys]
    # A second item without its dash continues the first one, and repeats several of its keys.
    if is_item and (len(names) - len(set(names)) > 1 or key.value == names[0]):
        if mapping.flow_style:  # type: ignore[attr-defined]  # a mapping
            return "put each item in its own braces, on a separate line that starts with `- `"
        # Each item probably begins with the same key as the first one.
        starts = [name for name in keys[1:] if name.value == names[0]]
        if not starts or key in starts:
            return suggest_dash(key.start_mark.line)
        return "begin each item with a dash and a space (`- `)"
    if isinstance(value, yaml.CollectionNode):
        return "merge its entries into the first definition"
    return "remove one of them"


def find_nearest(word: str, words: Iterable[str]) -> str:
    """Return the known word that is most similar, or an empty string."""
    # Input methods for Chinese and Japanese write full-width letters, which NFKC replaces.
    return next(iter(get_close_matches(normalize("NFKC", word), list(words), n=1)), "")


def suggest_colon(text: str, names: Collection[str]) -> tuple[str, str]:
    """Return a setting and a hint, if a text begins with the setting but lacks its colon or space.

    In all other cases, both texts are empty.
    """
    head = re.split("[: ]", text, maxsplit=1)[0]
    return (head, f"{_ADD_COLON} {head}") if head != text and head in names else ("", "")


def _suggest_for_inventory(name: str) -> str:
    """Return the hint for a host's variable that no single setting of a member replaces."""
    if name in _ACCESS_ADDRESSES:
        return (
            "use peer_address for the address that the other members connect to, and"
            " client_address for the address that clients connect to"
        )
    if name == "port":
        return f"for etcd, set etcd.client_port or etcd.peer_port. {OWN_LOGIN_HINT}"
    return OWN_LOGIN_HINT if _LOGIN.fullmatch(name) else ""


def suggest_setting(
    path: Path, names: Collection[str], all_paths: Iterable[Path]
) -> tuple[str, str]:
    """Return the setting that was probably meant at ``path``, or an empty string, and a hint.

    ``names`` are the settings in this section, ``all_paths`` those in the whole spec.
    """
    name = str(path[-1])
    if re.match(FOREIGN_COMMENT, name):
        return "", COMMENT_HINT
    if name.startswith("ETCD_"):
        return "", "move it to etcd.settings"
    if name in _TLS_SWITCHES and path[:-1] in ((), ("etcd",), ("pki",)):
        return "", "remove it: clusters always use mutual TLS, and imagegen issues the certificates"
    if "ssh_address" in names and (hint := _suggest_for_inventory(name)):
        return "", hint
    if (suggestion := suggest_colon(name, names))[0]:
        return suggestion
    if (other_name := _OTHER_NAMES.get(name, "")) in names:
        if other_name == "imports":
            example = "imports: {ca: {certificate: ca.pem, key: ca-key.pem}}"
            return other_name, f"write {example}, substituting your own file paths"
        return other_name, f"use {other_name} instead"
    parents = [full[:-1] for full in all_paths if full[-1] == name and len(full) > 1]
    section = tuple(part for part in path[:-1] if isinstance(part, str))
    nested = [
        parent for parent in parents if parent != section and parent[: len(section)] == section
    ]
    # An exact match further down is a better guess than a similar name in the same section.
    if not nested and (similar := find_nearest(name, names)):
        return similar, f"did you mean {similar}?"
    parents = nested or parents
    nearest = [parent for parent in parents if len(parent) == min(map(len, parents))]
    hint = f"move it to {' or '.join(map(format_path, nearest))}"
    if not parents:
        hint = f"use one of: {', '.join(names)}"
    return "", hint if len(path) > 1 else f"{hint}; for cloud-config, use extra_user_data"
