"""Render a member's documents for a review: without a store, and with placeholders for secrets."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from imagegen.base.problems import Problem, create_note
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import Identity
from imagegen.documents.contents import Sources
from imagegen.documents.node_documents import NodeDocuments
from imagegen.output.kept_networks import keep_networks
from imagegen.output.session import Session
from imagegen.output.site_secrets import PLACEHOLDER, URL_LOGIN, hide_secrets, list_private_files
from imagegen.pki.issue import issue_pki
from imagegen.specification.model import Spec

#: Each pattern matches what precedes a secret, and then the secret.
_PEM = r"(-----BEGIN [A-Z ]*{}-----\s*)[\w+/=\\][\w+/=\s\\:,-]*?(?=\s*-----END )"
_PRIVATE_KEY = re.compile(_PEM.format("PRIVATE KEY"))
#: These are hidden unless the site has written them.
_OWN_TEXTS = (
    re.compile(_PEM.format("(?:CERTIFICATE|PUBLIC KEY)")),
    URL_LOGIN,
)
_KEY_WARNING = re.compile(r"^# Contains private keys.*\n", re.MULTILINE)
_HEADER = "#cloud-config\n"
_PREVIEW_HEADER = f"{_HEADER}# A preview with placeholders: it cannot be booted.\n"


def prepare_preview(session: Session, name: str) -> Sources:
    """Return the inputs of a first build, with placeholders and temporary keys."""
    spec, now = session.spec, session.options.now
    site_config = hide_secrets(spec.extra_user_data)
    cluster = Cluster(
        spec=replace(spec, extra_user_data=site_config),
        identity=Identity(
            store_id=PLACEHOLDER,
            token=spec.token or PLACEHOLDER,
            created=now,
            stamps={name: (PLACEHOLDER,)},
        ),
        backup_secrets=dict.fromkeys(
            session.loaded.skip_missing_secrets().backup_secrets, f"{PLACEHOLDER}\n"
        ),
    )
    if session.existing:
        cluster = keep_networks(cluster, session.existing.record, session.last_build)
    [member] = (member for member in cluster.members if member.name == name)
    pki = issue_pki(cluster, stored=None, now=now).pki
    return Sources(cluster=cluster, member=member, pki=pki, templates=session.templates)


def format_preview(documents: NodeDocuments, name: str) -> bytes:
    """Return one of the documents from those inputs, without its keys. It cannot be booted."""
    text, site_config = documents.files()[name].decode(), documents.cluster.spec.extra_user_data
    return _mark_as_preview(_hide_own_secrets(text, str(site_config))).encode()


def note_site_config(spec: Spec) -> Iterator[Problem]:
    """Report what a preview hides of the site's cloud-config, and that the rest may be secret."""
    if paths := list_private_files(spec.extra_user_data):
        message = f"these files are hidden, because their mode is private: {', '.join(paths)}"
        yield create_note("extra_user_data", message)
    if spec.extra_user_data:
        yield create_note(
            "extra_user_data",
            "private PEM keys and cloud-init's fields for passwords and keys are hidden. All else"
            " is printed as written",
            "Check your commands, scripts and files for secrets before you share the preview",
        )


def _hide_own_secrets(text: str, site_text: str) -> str:
    def hide_unless_from_site(match: re.Match[str]) -> str:
        if all(word in site_text for word in match[0].split()):
            return match[0]
        return match[1] + PLACEHOLDER

    for pattern in _OWN_TEXTS:
        text = pattern.sub(hide_unless_from_site, text)
    return _PRIVATE_KEY.sub(rf"\1{PLACEHOLDER}", text)


def _mark_as_preview(text: str) -> str:
    return _KEY_WARNING.sub("", text, count=1).replace(_HEADER, _PREVIEW_HEADER, 1)
