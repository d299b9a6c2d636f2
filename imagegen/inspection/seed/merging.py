"""Merge several cloud-config parts as cloud-init does, and report the values that are lost.

Each part is merged into the earlier parts. A part can specify the merge rules, such as
``list(append)+dict(recurse_list)+str()``; docs.cloud-init.io, reference/merging.
"""

import copy
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from imagegen.documents import guest
from imagegen.inspection.seed.cloud_config_keys import KEYS
from imagegen.inspection.seed.limited_yaml import get_items

#: The default rules, for a part without rules: its keys replace the same keys of earlier parts.
_DEFAULT = "dict(replace)+list()+str()"
_HEADERS = ("Merge-Type", "X-Merge-Type")
#: Keys that contain merge rules; they are not part of the result.
MERGE_KEYS = ("merge_how", "merge_type")

#: The options that apply a rule to nested values of each type.
_RECURSION = {
    str: ("recurse_str",),
    list: ("recurse_array", "recurse_list"),
    dict: ("recurse_dict",),
}

#: The options of the merge rule for each type of value.
Rules = Mapping[type, Sequence[Any]]

#: What happens to a member that loses imagegen's value of a key.
_CONSEQUENCES = {
    "bootcmd": "the first-boot setup will not be able to prepare its files or recover from a"
    " power cut",
    "hostname": "the hostname will not be set to the member's name",
    "packages": "the etcd packages will not be installed",
    "runcmd": "the first-boot setup will not run, so etcd will not start",
    "ssh_authorized_keys": "you will not be able to log in with the spec's SSH keys",
    "users": "the member's users will not be created",
    "write_files": "etcd's settings and certificates will not be written, so etcd will not start",
}
_OTHER_CONSEQUENCE = "the value from the spec will not be applied to the member"
#: Every user-data from imagegen writes at least one of these files.
_IMAGEGEN_FILES = (guest.CONFIG, guest.ETCD_DROPIN, guest.ETCD_UNIT)


def merge_config_parts(
    before: Mapping[Any, Any], part: Mapping[Any, Any], headers: Mapping[str, str]
) -> dict[Any, Any]:
    """Merge a part into the result of the earlier parts.

    Raises:
        ValueError: the part has invalid merge rules, so cloud-init ignores it.
    """
    own_rules: Any = next((part[key] for key in MERGE_KEYS if part.get(key) is not None), [])
    if isinstance(own_rules, str):
        parsed_rules = _parse_rules(own_rules)
    elif isinstance(own_rules, list):
        parsed_rules = list(map(_parse_rule, own_rules))
    else:
        raise ValueError("neither text nor a list")  # noqa: TRY004  # like cloud-init
    parsed_rules += _parse_rules(next(filter(None, map(headers.get, _HEADERS)), ""))
    rules: dict[type, Sequence[Any]] = {}
    for name, options in parsed_rules or _parse_rules(_DEFAULT):
        kind = {"list": list, "dict": dict, "str": str}.get(name.removeprefix("m_"))
        if kind is None:
            raise ValueError("a rule for an unknown type")
        rules.setdefault(kind, options)
    config = {key: value for key, value in part.items() if key not in MERGE_KEYS}
    result: dict[Any, Any] = _merge_values(dict(before), config, rules)
    return result


def _parse_rules(text: str) -> list[tuple[str, Sequence[Any]]]:
    rules: list[tuple[str, Sequence[Any]]] = []
    for word in filter(None, (word.lower().strip().replace("-", "_") for word in text.split("+"))):
        match = re.match(r"([a-z_]\w*)\((.*?)\)$", word, re.ASCII)
        if not match:
            raise ValueError("not of the form name(options)")
        rules.append((match[1], [option.strip() for option in match[2].split(",")]))
    return rules


def _parse_rule(rule: Any) -> tuple[str, Sequence[Any]]:
    """Parse a rule that is a mapping, or a list that starts with the rule's name."""
    if isinstance(rule, dict) and isinstance(rule.get("name"), str) and "settings" in rule:
        name, options = rule["name"].replace("-", "_").strip(), rule["settings"]
    elif isinstance(rule, list) and rule and isinstance(rule[0], str):
        name, options = rule[0], rule[1:]
    else:
        raise ValueError("neither a list nor a mapping with name and settings")
    if not isinstance(options, list | str | dict):
        raise ValueError("settings are not a list")  # noqa: TRY004  # like cloud-init
    return name, list(options) if not isinstance(options, str) else [options]


def _merge_values(old: Any, new: Any, rules: Rules) -> Any:
    """Merge two values by the rule for the old value's type. Without a rule, keep the old value."""
    options = rules.get(type(old))
    if options is None:
        return old
    if isinstance(old, str):
        return old + new if "append" in options and isinstance(new, str) else new
    if isinstance(old, list):
        return _merge_lists(old, new, options, rules)
    return _merge_mappings(old, new, options, rules) if isinstance(new, dict) else old


def _merge_lists(old: list[Any], new: Any, options: Sequence[Any], rules: Rules) -> Any:
    modes = (mode for mode in ("append", "prepend", "replace", "no_replace") if mode in options)
    mode = next(modes, "replace")
    if mode == "no_replace" or not isinstance(new, list):
        return new if mode == "replace" else old
    if mode == "append":
        return [*old, *new]
    if mode == "prepend":
        return [*new, *old]
    merged = [
        _merge_nested(first, second, options, rules, default=second)
        for first, second in zip(old, new, strict=False)
    ]
    return [*merged, *old[len(merged) :]]


def _merge_mappings(
    old: dict[Any, Any], new: Mapping[Any, Any], options: Sequence[Any], rules: Rules
) -> dict[Any, Any]:
    result = dict(old)
    for key, value in new.items():
        if key not in old:
            result[key] = copy.copy(value)
        elif value is None and "allow_delete" in options:
            del result[key]
        elif "replace" in options:
            result[key] = value
        else:
            nested_options = [*options, "recurse_dict"]
            result[key] = _merge_nested(old[key], value, nested_options, rules, default=old[key])
    return result


def _merge_nested(old: Any, new: Any, options: Sequence[Any], rules: Rules, *, default: Any) -> Any:
    required = next((names for kind, names in _RECURSION.items() if type(new) is kind), ())
    return _merge_values(old, new, rules) if any(name in options for name in required) else default


def find_replaced_keys(
    before: Mapping[Any, Any], part: Mapping[Any, Any], merged: Mapping[Any, Any]
) -> Iterator[tuple[Any, str, str]]:
    """Yield the key, a message and a hint for each value that the merge of ``part`` loses."""
    generated = next(filter(_is_from_imagegen, (before, part)), {})
    hint = "combine the parts, or set a Merge-Type header on this part"
    if generated:
        hint = "move your own cloud-config to extra_user_data in the spec, and rebuild"
    for key in (key for key in part if key in before):
        # An unknown key is not quoted, because it can be a part of a secret.
        name = key if key in KEYS else "this key"
        if key in generated and not _is_kept(generated[key], merged.get(key)):
            consequence = _CONSEQUENCES.get(key, _OTHER_CONSEQUENCE)
            cause = "replaces imagegen's value in" if generated is before else "is overridden by"
            yield key, f"{name} {cause} an earlier part: {consequence}", hint
        elif merged.get(key) == part[key] != before[key]:
            yield key, f"{name} overwrites the value from an earlier part", hint


def _is_from_imagegen(config: Mapping[Any, Any]) -> bool:
    files = get_items(config.get("write_files"))
    return any(isinstance(file, dict) and file.get("path") in _IMAGEGEN_FILES for file in files)


def _is_kept(value: Any, merged: Any) -> bool:
    """Return whether the merged value still contains all of ``value``."""
    if isinstance(value, list) and isinstance(merged, list):
        # Merge rules add to a list only at its start or its end.
        return value in (merged[: len(value)], merged[len(merged) - len(value) :])
    if isinstance(value, dict) and isinstance(merged, dict):
        return all(key in merged and _is_kept(item, merged[key]) for key, item in value.items())
    return bool(value == merged)
