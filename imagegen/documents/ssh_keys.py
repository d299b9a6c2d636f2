"""List the SSH keys that a spec gives to each account, and render a seed's record of them.

cloud-init mixes these keys with those of the site and the platform. Only the record tells a later
`imagegen apply` which of them it may remove.
"""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from imagegen.cluster.cluster import Member
from imagegen.documents.contents import Sources
from imagegen.documents.site_config import normalize_extra_user_data
from imagegen.on_member.common.authorized_keys import DEFAULT_USER, AuthorizedKey, parse_keys
from imagegen.specification.cloud_config.accounts import list_users
from imagegen.specification.key_lines import find_key_fault
from imagegen.specification.model import Spec, User

type KeysByAccount = Mapping[str, list[AuthorizedKey]]


def list_spec_keys(spec: Spec) -> KeysByAccount:
    """Return the keys of the default user and of each of `users`, even if it has none."""
    keys = {DEFAULT_USER: parse_keys(spec.ssh_authorized_keys)}
    for user in spec.users:
        keys.setdefault(user.name, []).extend(parse_keys(user.ssh_authorized_keys))
    return keys


def list_restricted_lines(spec: Spec) -> list[str]:
    """Return the default user's lines that have options.

    A seed does not have them in `ssh_authorized_keys`: cloud-init copies that list to root, and
    before 26.1 it drops the options on the way (canonical/cloud-init#6585).
    """
    return [key.line for key in parse_keys(spec.ssh_authorized_keys) if key.options]


def shares_keys_with_root(spec: Spec) -> bool:
    """Tell whether root is the login, and so needs the default user's keys."""
    return spec.ssh.user == "root" and spec.extra_user_data.get("disable_root") is not True


def may_lose_ssh_keys(spec: Spec) -> bool:
    """Tell whether a key of the spec may be missing when cloud-init has finished.

    A site's steps can replace any file. And if one of `users` is the default user of an image that
    imagegen does not know, cloud-init installs only one of that user's two lists.
    """
    has_two_lists = spec.users and list_restricted_lines(spec)
    return bool(spec.extra_user_data or has_two_lists) and any(list_spec_keys(spec).values())


def list_users_without_keys(spec: Spec) -> list[User]:
    """Return the part of `users` that only first boot applies."""
    return [replace(user, ssh_authorized_keys=()) for user in spec.users]


def list_site_keys(spec: Spec, member: Member) -> KeysByAccount:
    """Return the keys that `extra_user_data` gives to a member."""
    return list_config_keys(normalize_extra_user_data(spec, member.plan))


def list_config_keys(config: Mapping[str, Any]) -> KeysByAccount:
    """Return the keys in a cloud-config."""
    keys = {DEFAULT_USER: _read_keys(config)}
    for path, user in list_users(config, [DEFAULT_USER]):
        keys.setdefault(user["name"] if path else DEFAULT_USER, []).extend(_read_keys(user))
    return keys


def _read_keys(section: Mapping[str, Any]) -> list[AuthorizedKey]:
    """Read the setting in each form that cloud-init accepts."""
    value = section.get("ssh_authorized_keys")
    if isinstance(value, Mapping):
        value = list(value.values())
    texts = value if isinstance(value, list | tuple) else [value]
    return parse_keys(line for text in texts for line in str(text).splitlines())


def list_fingerprints(keys: KeysByAccount) -> dict[str, list[str]]:
    """Return the fingerprints of each account that has a key."""
    return {name: sorted({key.fingerprint for key in own}) for name, own in keys.items() if own}


def digest_ssh_keys(spec: Spec) -> str:
    """Return a digest of the spec's keys and their options. Order and comments do not count."""
    keys = {
        (name, key.fingerprint, key.options)
        for name, own in list_spec_keys(spec).items()
        for key in own
    }
    return hashlib.sha256(json.dumps(sorted(keys)).encode()).hexdigest()


def render_seed_record(sources: Sources) -> str | None:
    """Return which keys of a seed are the spec's, with their lines, and which are the site's."""
    spec = sources.cluster.spec
    parts = {"given": list_spec_keys(spec), "site": list_site_keys(spec, sources.member)}
    record: dict[str, object] = {
        name: found for name, keys in parts.items() if (found := list_fingerprints(keys))
    }
    if not record or sources.is_existing:
        return None
    if not spec.is_plain:  # only the first-boot program reads the rest
        site = normalize_extra_user_data(spec, sources.member.plan)
        for _, user in list_users({**site, "users": [DEFAULT_USER]}, ()):
            record["default_user"] = user["name"]  # only if the site names it
        record["lines"] = _group_working_lines(spec)
    return f"{json.dumps(record)}\n"


def _group_working_lines(spec: Spec) -> dict[str, dict[str, list[str]]]:
    """Return the spec's lines by account and fingerprint."""
    keys = dict(list_spec_keys(spec))
    if shares_keys_with_root(spec):
        keys["root"] = [*keys.get("root", ()), *keys[DEFAULT_USER]]
    lines: dict[str, dict[str, list[str]]] = {}
    for account, own in keys.items():
        for key in own:
            if not find_key_fault(key):
                lines.setdefault(account, {}).setdefault(key.fingerprint, []).append(key.line)
    return lines
