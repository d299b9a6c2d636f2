"""Reduce documents and client files to what the store keeps of them for later comparisons.

A text that may be secret is replaced by its digest and a label.
"""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from imagegen.base.json_values import format_json
from imagegen.base.yaml import load_trusted_yaml
from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.documents.firstboot_config import compose_install_config
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.output_names import CLIENT
from imagegen.documents.ssh_keys import list_restricted_lines, list_users_without_keys
from imagegen.media.encodings import WRITE_FILES, decode_file_content
from imagegen.pki.model import Pki
from imagegen.specification.model import Spec
from imagegen.store.last_build import SeedSummary
from imagegen.store.received import compute_digest

NOT_SHOWN, PRIVATE_KEY = "(not shown)", "a private key"
#: Keys of user-data whose values are shown. All others may contain passwords.
PUBLIC_USER_DATA = (
    *("hostname", "locale", "manage_etc_hosts", "ntp", "packages", "ssh_authorized_keys"),
    "timezone",
)
_HIDDEN = re.compile(r"sha256:(?P<digest>[0-9a-f]{64}) (?P<label>.+)")


def summarize_documents(documents: NodeDocuments) -> SeedSummary:
    """Return the summary of documents that were just rendered."""
    meta_data, user_data = map(load_trusted_yaml, (documents.meta_data, documents.user_data))
    spec, site = documents.cluster.spec, documents.cluster.spec.extra_user_data
    seed = summarize_seed(meta_data, documents.network_config, _join_ssh_keys(spec, user_data))
    apart_from_keys = {
        "users": hide_value([format_json(list_users_without_keys(spec)), site.get("users")]),
        "ssh_authorized_keys": hide_value(site.get("ssh_authorized_keys")),
    }
    inputs = summarize_command_inputs(spec)
    return replace(seed, command_inputs=inputs, apart_from_keys=apart_from_keys)


def _join_ssh_keys(spec: Spec, user_data: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return user-data with all keys in one list, so that editing them does not change `user`."""
    if not (restricted := list_restricted_lines(spec)):
        return user_data
    joined = dict(user_data)
    user = dict(joined.pop("user"))
    del user["ssh_authorized_keys"]
    if user or "user" in spec.extra_user_data:
        joined["user"] = spec.extra_user_data.get("user") or user
    return joined | {"ssh_authorized_keys": [*joined.get("ssh_authorized_keys", ()), *restricted]}


def summarize_seed(
    meta_data: Mapping[str, Any], network_config: str, user_data: Mapping[str, Any]
) -> SeedSummary:
    """Return the summary of a member's documents."""
    entries = user_data.get("write_files")
    files = {
        str(entry.get("path")): entry
        for entry in (entries if isinstance(entries, list) else ())
        if isinstance(entry, dict)
    }
    return SeedSummary(
        meta_data={str(key): _summarize_value(value) for key, value in meta_data.items()},
        network_config=network_config,
        user_data={
            str(key): _summarize_value(value, is_public=key in PUBLIC_USER_DATA)
            for key, value in user_data.items()
            if key != "write_files"
        },
        files={path: _summarize_file(entry) for path, entry in files.items()},
        attributes={
            path: _summarize_value({k: v for k, v in entry.items() if k not in ("content", "path")})
            for path, entry in files.items()
        },
    )


def summarize_client_files(files: Mapping[str, bytes], pki: Pki) -> dict[str, str]:
    """Return the texts of those files of a build that are for clients."""
    passwords = [password.encode() for password in pki.passwords.values()]
    return {
        name: _summarize(data, is_public=not any(password in data for password in passwords))
        for name, data in sorted(files.items())
        if name.startswith(f"{CLIENT}/")
    }


def hide_value(value: object) -> str:
    """Return what a summary has for a value that may be secret."""
    return _summarize_value(value, is_public=False)


def summarize_command_inputs(spec: Spec) -> str:
    """Return a digest of the settings that may appear only among a seed's commands."""
    site = spec.extra_user_data
    return hide_value(
        [site.get("bootcmd"), site.get("runcmd"), compose_install_config(spec.install)]
    )


def _summarize_value(value: object, *, is_public: bool = True) -> str:
    text = value if isinstance(value, str) else json.dumps(value, default=str, skipkeys=True)
    return _summarize(text.encode(errors="replace"), is_public=is_public)


def _summarize_file(entry: Mapping[str, Any]) -> str:
    """Return the text of a file that every user of the member can read; otherwise hide it."""
    content, encoding = str(entry.get("content", "")), str(entry.get("encoding") or "")
    data = content.encode(errors="replace")
    with suppress(KeyError, ValueError):
        data = decode_file_content(content, encoding)
    is_readable = str(entry.get("permissions") or "0644")[-1:] in "4567"
    is_program = entry.get("path") in guest.SEPARATE_PROGRAMS  # too long to show or to store
    is_text = not WRITE_FILES.get(encoding)
    return _summarize(data, is_public=is_readable and is_text and not is_program)


def _summarize(data: bytes, *, is_public: bool) -> str:
    label = PRIVATE_KEY if b"PRIVATE KEY-----" in data else "" if is_public else NOT_SHOWN
    return f"sha256:{compute_digest(data)} {label}" if label else data.decode(errors="replace")


def get_label(text: str) -> str:
    """Return the label of a hidden text, or an empty one for a text that is not hidden."""
    return match["label"] if (match := _HIDDEN.fullmatch(text)) else ""


def read_settings(seed: SeedSummary | None) -> dict[str, str]:
    """Return the variables in a seed's /etc/default/etcd, or none if the seed is not known."""
    return parse_env(seed.files.get(guest.ETCD_DEFAULTS, "")) if seed else {}


def get_digest(text: str) -> str:
    """Return the digest of the content that a text of a summary stands for."""
    return match["digest"] if (match := _HIDDEN.fullmatch(text)) else compute_digest(text.encode())
