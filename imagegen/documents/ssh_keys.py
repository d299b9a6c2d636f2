"""List the SSH keys that a spec gives to each account, and render a seed's record of them.

cloud-init mixes these keys with those of the site and the platform. Only the record tells a later
`imagegen apply` which of them it may remove.
"""

import base64
import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from imagegen.base.values import frozen
from imagegen.cluster.cluster import Member
from imagegen.documents.contents import Sources
from imagegen.documents.site_config import normalize_extra_user_data
from imagegen.specification.cloud_config.accounts import list_users
from imagegen.specification.model import Spec, User

#: Stands for the image's default user, whose name only the machine knows.
DEFAULT_USER = "default"
_LINE = re.compile(
    r'[ \t]*(?!#)(?:(?P<options>(?:[^\s"]|"(?:[^"\\]|\\.)*")+)[ \t]+)??'
    r"[\w@.-]+[ \t]+(?P<data>AAAA[A-Za-z0-9+/=]*)(?P<comment>.*)"
)


@frozen
class AuthorizedKey:
    """A line of `authorized_keys`."""

    line: str
    options: str
    #: The key in base64, and its fingerprint as ssh-keygen prints it.
    data: str
    fingerprint: str
    comment: str

    def describe(self) -> str:
        """Return the fingerprint and the comment."""
        comment = "".join(filter(str.isprintable, self.comment))
        return f"{self.fingerprint} ({comment})" if comment else self.fingerprint


type KeysByAccount = Mapping[str, list[AuthorizedKey]]


def parse_keys(lines: Iterable[str]) -> list[AuthorizedKey]:
    """Return the keys in these lines, without comments and damaged lines."""
    keys = []
    for match in filter(None, map(_LINE.fullmatch, lines)):
        with suppress(ValueError):
            digest = hashlib.sha256(base64.b64decode(match["data"])).digest()
            key = AuthorizedKey(
                line=match.string,
                options=match["options"] or "",
                data=match["data"],
                fingerprint=f"SHA256:{base64.b64encode(digest).decode().rstrip('=')}",
                comment=match["comment"].strip(),
            )
            keys.append(key)
    return keys


def list_spec_keys(spec: Spec) -> KeysByAccount:
    """Return the keys of the default user and of each of `users`, even if it has none."""
    keys = {DEFAULT_USER: parse_keys(spec.ssh_authorized_keys)}
    for user in spec.users:
        keys.setdefault(user.name, []).extend(parse_keys(user.ssh_authorized_keys))
    return keys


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
    """Return which keys of a seed are the spec's, and which are the site's."""
    spec = sources.cluster.spec
    parts = {"given": list_spec_keys(spec), "site": list_site_keys(spec, sources.member)}
    record = {name: found for name, keys in parts.items() if (found := list_fingerprints(keys))}
    return f"{json.dumps(record)}\n" if record and not sources.is_existing else None
