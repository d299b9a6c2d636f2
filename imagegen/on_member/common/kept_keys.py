"""Keep a member's record of its SSH keys in the copy beside its data. See the module `kept_state`.

The copy has the newest record, and the digests of those before it. Keys can change while the stamp
does not, because `apply` changes them even if etcd is down.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Any

from imagegen.on_member.common.own_keys import read_key_record
from imagegen.on_member.common.paths import exists, locate
from imagegen.on_member.common.ssh_key_files import KEY_RECORD


def has_older_keys(config: Mapping[str, Any], logins: Mapping[str, Any], is_behind: bool) -> bool:
    """Tell whether the root disk's record precedes the copy's. ``is_behind`` is about its stamp."""
    if not logins:
        return False
    own = digest_key_record(read_key_record(config))
    if own == logins["newest"]:
        return False
    # A seed that this member has never booted is not among the earlier records.
    return own in logins["earlier"] or (is_behind and not exists(locate(config, KEY_RECORD)))


def compose_kept_keys(config: Mapping[str, Any], logins: Mapping[str, Any]) -> dict[str, Any]:
    """Return the copy with the root disk's record. A newer seed does not forget the removals."""
    record = read_key_record(config)
    newest, lines = digest_key_record(record), dict(record.get("lines", {}))
    for role, keys in logins.get("record", {}).get("lines", {}).items():
        removed = {fingerprint: own for fingerprint, own in keys.items() if not own}
        lines[role] = {**removed, **lines.get(role, {})}
    earlier = {*logins.get("earlier", ()), logins.get("newest", newest)} - {newest}
    return {"record": {**record, "lines": lines}, "newest": newest, "earlier": sorted(earlier)}


def has_unconfirmed_keys(own: Mapping[str, Any], newer: Mapping[str, Any]) -> bool:
    """Tell whether a record has a key that a newer one lacks, without a confirmed removal."""
    return any(
        lines and fingerprint not in newer["lines"].get(role, {})
        for role, keys in own.get("lines", {}).items()
        for fingerprint, lines in keys.items()
    )


def digest_key_record(record: Mapping[str, Any]) -> str:
    """Return a digest by which a record is recognised."""
    return hashlib.sha256(json.dumps(record, sort_keys=True).encode()).hexdigest()[:16]
