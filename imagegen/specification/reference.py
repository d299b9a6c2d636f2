"""The settings of a spec: a JSON Schema for editors, a Markdown page for readers."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from imagegen.specification.model import Spec
from imagegen.specification.schema import (
    Boolean,
    Integer,
    ListOf,
    MappingOf,
    OneOf,
    ParsedSetting,
    Section,
    SettingType,
)
from imagegen.specification.setting_types import VerbatimText

_INTRODUCTION = """\
# Settings

Every setting of the YAML spec. Only `cluster` and `members` are required. `imagegen init` writes
a spec to start from, `imagegen check SPEC` reports mistakes, and `imagegen schema` prints a JSON
Schema for editors. Required settings are in bold.

A new release of imagegen may reject a spec that an earlier one accepted. That is an error only in
`check`, `build`, `render` and `lab up`. Commands for a running cluster, including `member add` and
`member replace`, print it as a warning and continue.

This page is generated: `make docs` writes it.
"""

#: An example for each section. Tests read them.
_EXAMPLES = """\
members:
  - name: demo-1
    address: 10.240.0.11
    mac: "52:54:00:f0:00:0b"
    dns_names: [demo-1.example.org]
    nics: # a second network for traffic between members
      - {mac: "52:54:00:f1:00:0b", addresses: [10.30.0.11/24]}
    peer_address: 10.30.0.11
network:
  prefix: 24
  gateway: 10.240.0.1
  dns: [10.240.0.1]
  routes:
    - {to: 10.99.0.0/16, via: 10.240.0.254}
  renderer: netplan
etcd:
  quota: 8GiB
  auto_compaction: 1h
  metrics: {at: member, port: 2381}
  settings:
    ETCD_LOG_LEVEL: warn
install:
  packages: ["etcd-server=3.5.16-4", "etcd-client=3.5.16-4"]
  apt:
    mirror: http://mirror.example.org/debian
    security_mirror: http://mirror.example.org/debian-security
data_disk:
  device: /dev/disk/by-id/virtio-etcd-data
users:
  - name: operator
    ssh_authorized_keys:
      - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBv3yIYAWYpXjCtHbIVUFxIrgvLBTUBMyOBMfCDdeDFR operator
    sudo: true
ssh:
  user: debian
  jump_host: jump.example.org
ntp:
  servers: [10.240.0.123]
hosts:
  - {address: 10.240.0.5, names: [mirror.example.org]}
pki:
  algorithm: ecdsa-p384
  leaf_days: 397
  directory: /etc/etcd/pki
  files: {server: server.crt, server_key: server.key}
clients:
  - name: kube-apiserver
  - {name: backup, days: 90}
  - {name: report, grants: [{prefix: /reports/, access: read}]} # with `authentication`
backup:
  repository: s3:https://s3.example.org/etcd-backups
  password_file: restic-password
  environment_file: restic.env
  every: 6h
  keep: {hourly: 24, daily: 14, monthly: 6}
renewal:
  url: https://www.example.org/etcd
templates: my-templates
"""

#: Features that users look for but that do not have a setting.
_ALTERNATIVES: Mapping[str, str] = {
    "DNS names in etcd's URLs": "Members reach each other by address, which does not need DNS. "
    "Clients may use any of `dns_names`.",
    "a member name that differs from the host name": "Add more names with `hosts` and `dns_names`.",
    "two addresses on one interface": "Write `network_config`, and list the other addresses in "
    "`extra_addresses`.",
    "XFS, LVM, RAID": "Create and mount the file system with `extra_user_data` (`fs_setup`, "
    "`mounts`), and set `etcd.data_directory` to a directory on it.",
}


def spec_schema() -> dict[str, Any]:
    """Return the JSON Schema (draft 2020-12) of a spec, for editors."""
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "imagegen cluster spec",
        **_build_schema(Section(Spec)),
    }


def _build_schema(kind: SettingType[Any]) -> dict[str, Any]:
    schema: dict[str, Any] = {}
    match kind:
        case ParsedSetting():
            is_verbatim = isinstance(kind, VerbatimText)
            schema["type"] = ["string", "number", "boolean"] if is_verbatim else "string"
            if kind.pattern:
                schema["pattern"] = f"^(?:{kind.pattern})$"
        case Integer():
            schema = {"type": "integer", "minimum": kind.least, "maximum": kind.most}
        case Boolean():
            schema["type"] = "boolean"
        case OneOf():
            # The schema of earlier releases accepts these words, and it must not become stricter.
            schema["enum"] = [*kind.words, *kind.unsupported]
        case ListOf():
            schema = {"type": "array", "items": _build_schema(kind.item)}
            if kind.at_least:
                schema["minItems"] = kind.at_least
            if kind.at_most is not None:
                schema["maxItems"] = kind.at_most
        case MappingOf():
            names, values = _build_schema(kind.key), _build_schema(kind.value)
            schema = {"type": "object", "propertyNames": names, "additionalProperties": values}
        case Section():
            settings = kind.settings
            schema = {
                "type": "object",
                "description": (kind.cls.__doc__ or "").strip().split("\n\n")[0],
                "properties": {name: _describe_setting(settings[name]) for name in settings},
                "required": [name for name in settings if settings[name]["required"]],
                "additionalProperties": False,
            }
    return schema


def _describe_setting(setting: Mapping[str, Any]) -> dict[str, Any]:
    """Return the schema of a setting, with its description and its default."""
    default = setting["default"]
    return {
        "description": setting["doc"],
        **_build_schema(setting["kind"]),
        **({"default": default} if isinstance(default, str | int) else {}),
    }


def format_spec_reference() -> str:
    """Return the page for readers: each setting with its values, default and meaning."""
    examples = {text.partition(":")[0]: text for text in re.split(r"(?m)^(?=\w)", _EXAMPLES)}
    overview, sections = [], []
    for name, setting in Section(Spec).settings.items():
        section, _ = _get_section(setting["kind"])
        overview.append(_format_row(setting, name, f"[settings](#{name})" if section else ""))
        if section:
            example, rows = examples[name], "".join(_format_rows(section))
            sections.append(f"\n## {name}\n\n```yaml\n{example}```\n\n{_HEADER}{rows}")
    parts = [_INTRODUCTION, f"\n## Overview\n\n{_HEADER}", *overview, *sections]
    parts.append("\n## Without a setting\n\n| instead of | do |\n|---|---|\n")
    parts += [f"| {feature} | {solution} |\n" for feature, solution in _ALTERNATIVES.items()]
    return "".join(parts)


_HEADER = "| setting | value | default | meaning |\n|---|---|---|---|\n"


def _get_section(kind: SettingType[Any]) -> tuple[Section[Any] | None, str]:
    """Return the section that a type is or contains, and what to write before its settings."""
    prefix = "."
    while isinstance(kind, ListOf | MappingOf):
        prefix = "[]." if isinstance(kind, ListOf) else ".NAME."
        kind = kind.item if isinstance(kind, ListOf) else kind.value
    return kind if isinstance(kind, Section) else None, prefix


def _format_rows(section: Section[Any], path: str = "") -> Iterator[str]:
    """Yield a row for each setting of a section, including nested ones."""
    for name, setting in section.settings.items():
        yield _format_row(setting, f"{path}{name}")
        inner, prefix = _get_section(setting["kind"])
        if inner:
            yield from _format_rows(inner, f"{path}{name}{prefix}")


def _format_row(setting: Mapping[str, Any], name: str, value: str = "") -> str:
    formatted_name = f"**`{name}`**" if setting["required"] else f"`{name}`"
    values = value or _describe_values(setting["kind"])
    default = _format_default(setting["default"])
    return f"| {formatted_name} | {values} | {default} | {setting['doc']} |\n"


def _format_default(default: object) -> str:
    values = default if isinstance(default, tuple) else (default,)
    words = [str(value).lower() if isinstance(value, bool) else value for value in values]
    return ", ".join(f"`{word}`" for word in words if isinstance(word, str | int))


def _describe_values(kind: SettingType[Any]) -> str:
    """Describe in a few words which values a type accepts, with an example if possible."""
    match kind:
        case Section():
            return "settings"
        case ListOf():
            return f"list: {_describe_values(kind.item)}"
        case MappingOf():
            return f"{_describe_values(kind.value)}, by name"
        case OneOf():
            return ", ".join(f"`{word}`" for word in kind.words)
        case Boolean():
            return "`true`, `false`"
        case Integer():
            return f"{kind.least} to {kind.most}" if kind.most < 2**32 else "a whole number"
        case ParsedSetting():
            example = re.search(r"such as (.+?)( or |, |;|$)", kind.hint)
            return f"{kind.description}, `{example[1]}`" if example else kind.description
    return "anything"
