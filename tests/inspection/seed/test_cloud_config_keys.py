"""imagegen.inspection.seed.cloud_config_keys has the same keys and types as cloud-init."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

import pytest

from imagegen.inspection.seed.cloud_config_keys import (
    ENTRIES,
    KEYS,
    LIST,
    MAPPING,
    NESTED,
    NUMBER,
    SINCE,
    TEXT,
    TRUTH,
)
from tests.helpers.cloud_init import RELEASES, run_in
from tests.inspection.seed.seeds import cloud_config, get_only_problem, inspect

_TYPES = {"array": LIST, "object": MAPPING, "integer": NUMBER, "string": TEXT, "boolean": TRUTH}
#: Keys that some releases accept although their schema does not have them.
_NOT_IN_SCHEMA = {
    "launch-index", "manual_cache_clean", "merge_how", "merge_type", "output", "system_info",
    "version",
}  # fmt: skip


@pytest.mark.programs
@pytest.mark.parametrize("version", RELEASES)
def test_the_table_agrees_with_the_schema(version: str) -> None:
    """Both have the same keys with the same types, for each release."""
    schema = run_in(version, "from cloudinit.config import schema; result = schema.get_schema()")
    parts = dict(_list_properties(schema, schema))
    schema_types = {key: _list_types(value, schema) for key, value in parts.items()}
    release = tuple(map(int, version.split(".")))
    table_types = {
        key: set(types)
        for key, types in KEYS.items()
        if tuple(map(int, SINCE.get(key, "0").split("."))) <= release
    }
    assert table_types.keys() - schema_types.keys() <= _NOT_IN_SCHEMA
    assert schema_types.keys() <= table_types.keys()
    for key, types in schema_types.items():
        # The table has the types of the newest release. Older ones allow fewer.
        assert types <= table_types[key], key
        if version == RELEASES[-1] and "type" in _resolve_reference(parts[key], schema):
            assert types == table_types[key], key


@pytest.mark.parametrize("version", RELEASES)
def test_the_schema_has_the_same_nested_keys(version: str) -> None:
    """The table has the nested keys of all releases, and no others than the newest one."""
    schema = run_in(version, "from cloudinit.config import schema; result = schema.get_schema()")
    parts = dict(_list_properties(schema, schema))
    for key, keys in NESTED.items():
        schema_keys = {name.replace("-", "_") for name in _list_nested_keys(parts[key], schema)}
        assert schema_keys <= set(keys), key
        assert schema_keys == set(keys) or version != RELEASES[-1], key
    for key, types in ENTRIES.items():
        entry = _resolve_reference(parts[key], schema)["items"]
        assert _list_types(entry, schema) - {MAPPING} <= set(types), key


def _list_nested_keys(part: Mapping[str, Any], schema: Mapping[str, Any]) -> set[str]:
    """Return the keys of a mapping, or of the mappings in a list."""
    part = _resolve_reference(part, schema)
    keys = set(part.get("properties", ()))
    for alternative in (*part.get("oneOf", ()), *part.get("anyOf", ()), part.get("items")):
        if alternative and not (keys and alternative is part.get("items")):
            keys |= _list_nested_keys(alternative, schema)
    return keys


def _list_properties(
    part: Mapping[str, Any], schema: Mapping[str, Any]
) -> Iterator[tuple[str, Any]]:
    """Yield the top-level keys, which the schema groups by module."""
    yield from part.get("properties", {}).items()
    for module in part.get("allOf", ()):
        yield from _list_properties(_resolve_reference(module, schema), schema)


def _resolve_reference(part: Mapping[str, Any], schema: Mapping[str, Any]) -> Mapping[str, Any]:
    for name in part["$ref"].split("#/")[1].split("/") if "$ref" in part else ():
        schema = schema[name]
    return schema if "$ref" in part else part


def _list_types(part: Mapping[str, Any], schema: Mapping[str, Any]) -> set[str]:
    part = _resolve_reference(part, schema)
    schema_type = part.get("type", ())
    types = {
        _TYPES[name]
        for name in ([schema_type] if isinstance(schema_type, str) else schema_type)
        if name != "null"
    }
    for value in part.get("enum", ()):
        types.add(TRUTH if isinstance(value, bool) else TEXT)
    for alternative in (*part.get("oneOf", ()), *part.get("anyOf", ())):
        types |= _list_types(alternative, schema)
    return types


def test_wrong_types_and_unknown_keys_are_reported() -> None:
    """Each problem has the position of the value, and a suggestion."""
    report = inspect(
        b"#cloud-config\nwrite_files: {path: /a}\nruncmd: text\npackges: [x]\nrpi: {}\n"
    )
    problems = [
        (problem.where.rpartition("user-data")[2], str(problem)) for problem in report.problems
    ]
    assert [where for where, _ in problems] == [":2:14", ":3:9", ":4:1", ":5:6"]
    for (_, text), expected in zip(
        problems, ("expects a list", "expects a list", "write packages", "25.2"), strict=True
    ):
        assert expected in text
    assert report.accepted


@pytest.mark.parametrize(
    ("line", "what", "hint"),
    [
        ("ssh_svcname:\n  a: b", "recognize ssh_svcname ", "docs.cloud-init.io"),
        ("host_name: b", "recognize host_name ", "docs.cloud-init.io"),
        ("run-cmd: [ls]", "recognize run-cmd ", "write runcmd"),
        ("write-files: []", "recognize write-files ", "write write_files"),
        ("ethernets: {}", "ethernets: cloud-init ignores", "move it to network-config"),
        ("users: [{passwd: x, passwdd: y}]", "recognize passwdd ", "docs.cloud-init.io"),
        ("users: [{lock-passwd: true, lock_password: true}]", "lock_password ", "docs.cloud-init"),
        ("users: [{name: b, passwd:hunter2}]", "recognize this key ", "docs.cloud-init.io"),
        ("? {a: b}\n: c", "not valid YAML", "look for"),
    ],
)
def test_an_unknown_key_is_named(line: str, what: str, hint: str) -> None:
    """The hint never suggests a key that is already there, and the name is not a secret."""
    problem = get_only_problem(inspect(f"#cloud-config\nhostname: a\n{line}\n".encode()))
    assert problem.where.startswith("seed.iso/user-data:3")
    assert what in problem.what
    assert hint in problem.hint
    assert "hunter2" not in str(problem)


@pytest.mark.parametrize("more", ["", "locale: C\n"])
def test_a_copied_character_is_named(more: str) -> None:
    """Copied from a web page, the space after a colon can be one that YAML reads as text."""
    text = f"#cloud-config\nhostname:\u00a0a\n{more}"
    assert "line 2 contains U+00A0 (no-break" in get_only_problem(inspect(text.encode())).hint


@pytest.mark.parametrize(
    ("line", "what"),
    [
        ("write_files: [{path: /a, contents: x}]", "write content"),
        ("write_files: [{path: /a, permission: '0600'}]", "write permissions"),
        ("packages: [chrony, {apt: [htop]}]", "packages[1] is a mapping"),
        ("packages: [chrony, 12]", "packages[1] is a number"),
        ("packages: [chrony, ~]", "packages[1] is empty"),
        ("mounts: [/dev/vdb, /data]", "is text, but cloud-init expects a list"),
        ("users: [default, {nam: x}]", "write name"),
        ("users: [default, {name: x, sudo: true}]", "users[1].sudo is true or false"),
        ("users: [{name: x, sudo: false}, {name: y, sudo: [ALL=(ALL) ALL]}]", ""),
        ("chpasswd: {expires: false}", "write expire"),
        ("users: [default, {name: x, ssh-authorized-keys: [k], lock-passwd: true}]", ""),
        ("packages: [chrony, [htop, '1.2']]\nmounts: [[/dev/vdb, /data]]", ""),
        ("manual_cache_clean: true", ""),
    ],
)
def test_entries_and_nested_keys_are_checked(line: str, what: str) -> None:
    messages = list(map(str, inspect(f"#cloud-config\n{line}\n".encode()).problems))
    assert all(what in message for message in messages) if what else not messages, messages
    assert bool(messages) is bool(what)


_LOGINS = """
import json
from unittest import mock
from cloudinit import helpers, ssh_util, util
from cloudinit.config import cc_ssh
from cloudinit.distros import ug_util
from cloudinit.distros.debian import Distro

distro = Distro("debian", {"default_user": {"name": "debian"}}, helpers.Paths({}))
result = []
for text in json.load(sys.stdin):
    config = util.load_yaml(text)
    users, _ = ug_util.normalize_users_groups(config, distro)
    user, _ = ug_util.extract_default(users)
    open_to = []
    refuse = lambda keys, name, options=None: options or open_to.append(name)
    with mock.patch.object(ssh_util, "setup_user_keys", refuse):
        cc_ssh.apply_credentials(
            ["key"], user, config.get("disable_root", True), ssh_util.DISABLE_USER_OPTS
        )
    result.append(bool(open_to))
"""


def test_ssh_keys_for_a_missing_default_user_are_reported() -> None:
    """cloud-init then adds them only to root, with a command that rejects logins."""
    texts = [
        f"#cloud-config\nssh_authorized_keys: [key]\n{line}\n"
        for line in (
            "users: [{name: x}]", "users: [x]", "users: []", "users: [not-default]",
            "users: [{name: debian}]", "users: [default, {name: x}]", "users: ['default,x']",
            "users: [[default, x]]", "users: [{name: default}]", "users: [{gecos: x}]",
            "users: [{name: x}]\ndisable_root: false", "users: [{name: x}]\nuser: y",
        )
    ]  # fmt: skip
    expected = ["ssh_authorized_keys" not in str(inspect(text.encode()).problems) for text in texts]
    assert len(set(expected)) == 2
    for version in RELEASES:
        assert run_in(version, _LOGINS, json.dumps(texts).encode()) == expected


def test_all_allowed_types_are_accepted() -> None:
    examples = {LIST: ["a"], MAPPING: {"a": "b"}, NUMBER: 1, TEXT: "a", TRUTH: True}
    for key, types in KEYS.items():
        for kind in types:
            messages = [
                problem.what for problem in inspect(cloud_config(**{key: examples[kind]})).problems
            ]
            assert not any(what.startswith(f"{key} is ") for what in messages), (key, kind)
