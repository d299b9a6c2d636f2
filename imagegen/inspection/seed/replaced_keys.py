"""Report values that are lost when cloud-init merges a cloud-config part into the earlier parts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from imagegen.documents import guest
from imagegen.inspection.seed.cloud_config_keys import KEYS
from imagegen.inspection.seed.limited_yaml import get_items

#: What happens to a member that loses imagegen's value of a key.
_CONSEQUENCES = {
    "bootcmd": "first boot cannot prepare its files or recover from a power cut",
    "hostname": "the machine does not get the member's name",
    "packages": "the packages for etcd are not installed",
    "runcmd": "the commands that start first boot do not run, and etcd does not start",
    "ssh_authorized_keys": "the spec's SSH keys cannot log in",
    "users": "the member's users are not created",
    "write_files": "etcd's settings and certificates are not written, and etcd does not start",
}
_OTHER_CONSEQUENCE = "the member does not get the spec's value"
#: Every user-data from imagegen writes at least one of these files.
_IMAGEGEN_FILES = (guest.CONFIG, guest.ETCD_DROPIN, guest.ETCD_UNIT)


def find_replaced_keys(
    before: Mapping[Any, Any], part: Mapping[Any, Any], merged: Mapping[Any, Any]
) -> Iterator[tuple[Any, str, str]]:
    """Yield the key, a message and a hint for each value that the merge of ``part`` loses."""
    generated = next(filter(_is_from_imagegen, (before, part)), {})
    hint = "use one part, or set a Merge-Type in this one"
    if generated:
        hint = "move your own part to extra_user_data in the spec, and build again"
    for key in (key for key in part if key in before):
        # An unknown key is not quoted, because it can be a part of a secret.
        name = key if key in KEYS else "this key"
        if key in generated and not _is_kept(generated[key], merged.get(key)):
            consequence = _CONSEQUENCES.get(key, _OTHER_CONSEQUENCE)
            cause = "replaces imagegen's value in" if generated is before else "is overridden by"
            yield key, f"{name} {cause} an earlier part: {consequence}", hint
        elif merged.get(key) == part[key] != before[key]:
            yield key, f"{name} replaces the value in an earlier part, and that value is lost", hint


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
