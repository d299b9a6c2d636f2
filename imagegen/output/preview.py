"""Render a member's documents for a review: without a store, and without any secret."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import Identity
from imagegen.documents.render import render_node
from imagegen.inputs.options import resolve_document_secrets
from imagegen.output.session import Session
from imagegen.pki.issue import issue_pki

PLACEHOLDER = "PLACEHOLDER"
#: Keys of cloud-config whose texts are secrets.
_SECRET_KEY = re.compile(r"passw|secret|token|private|(activation|registration|validation).key")
#: Each matches what precedes a secret, and then the secret: a PEM body, the login in a URL, or
#: the digest of a PEM file in member.json.
_SECRET_TEXTS = (
    re.compile(r"(-----BEGIN [A-Z ]*(?:KEY|CERTIFICATE)-----\s*).*?(?=\s*-----END )", re.DOTALL),
    re.compile(r"(://)[^/\s\"]+(?=@)"),
    re.compile(r'(\.(?:pem|crt|key)": ?")[0-9a-f]{4}(?=")'),
)


def render_preview(session: Session, name: str, *, compact: bool) -> dict[str, bytes]:
    """Return the documents of a first build by their names. They cannot be booted."""
    spec, now = session.spec, session.options.now
    cluster = Cluster(
        spec=replace(spec, extra_user_data=_hide_secrets(spec.extra_user_data)),
        identity=Identity(
            store_id=PLACEHOLDER,
            token=spec.token or PLACEHOLDER,
            created=now,
            stamps={name: (PLACEHOLDER,)},
        ),
        backup_secrets=dict.fromkeys(session.loaded.backup_secrets, f"{PLACEHOLDER}\n"),
    )
    [member] = (member for member in cluster.members if member.name == name)
    documents = render_node(
        cluster,
        member,
        issue_pki(cluster, stored=None, now=now).pki,  # these keys never leave this function
        session.templates,
        secrets=resolve_document_secrets(spec, session.choose_options(name)),
        compact=compact,
    )
    return {file: _hide_in_text(data.decode()).encode() for file, data in documents.files().items()}


def _hide_secrets(value: Any, *, is_secret: bool = False) -> Any:
    """Return the operator's cloud-config without passwords, and without private files."""
    if isinstance(value, Mapping):
        return {
            key: _hide_secrets(item, is_secret=is_secret or _is_secret(str(key), value))
            for key, item in value.items()
        }
    if isinstance(value, list | tuple):
        return [_hide_secrets(item, is_secret=is_secret) for item in value]
    if is_secret and not isinstance(value, bool):
        return PLACEHOLDER
    return value


def _is_secret(key: str, parent: Mapping[str, Any]) -> bool:
    if key != "content":
        return bool(_SECRET_KEY.search(key))
    mode = parent.get("permissions")
    return (f"{mode:o}" if isinstance(mode, int) else str(mode)).endswith("0")


def _hide_in_text(text: str) -> str:
    for pattern in _SECRET_TEXTS:
        text = pattern.sub(rf"\1{PLACEHOLDER}", text)
    return text
