"""Render a member's documents for a review: without a store, and with placeholders for secrets."""

import re
from collections.abc import Iterator
from dataclasses import replace

from imagegen.base.problems import Problem, create_note
from imagegen.builder.hidden_secrets import PEM_BLOCK, hide_unless_from_site, render_without_secrets
from imagegen.builder.kept_networks import keep_networks
from imagegen.builder.site_secrets import list_private_files
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import Identity
from imagegen.documents.contents import Sources
from imagegen.documents.node_documents import NodeDocuments
from imagegen.pki.issue import issue_pki
from imagegen.session.session import Session
from imagegen.specification.model import Spec

PLACEHOLDER = "PLACEHOLDER"
#: These are not secret, but a preview has only temporary ones.
_PUBLIC_BLOCK = re.compile(PEM_BLOCK.format("(?:CERTIFICATE|PUBLIC KEY)"))
_KEY_WARNING = re.compile(r"^# Contains private keys.*\n", re.MULTILINE)
_HEADER = "#cloud-config\n"
_PREVIEW_HEADER = f"{_HEADER}# A preview with placeholders: it cannot be booted.\n"


def prepare_preview(session: Session, name: str) -> Sources:
    """Return the inputs of a first build, with placeholders and temporary keys."""
    spec, now = session.spec, session.options.now
    cluster = Cluster(
        spec=spec,
        identity=Identity(
            store_id=PLACEHOLDER,
            token=spec.token or PLACEHOLDER,
            created=now,
            stamps={name: (PLACEHOLDER,)},
        ),
        backup_secrets=session.loaded.skip_missing_secrets().backup_secrets,
    )
    if session.existing:
        cluster = keep_networks(cluster, session.existing.record, session.last_build)
    [member] = (member for member in cluster.members if member.name == name)
    pki = issue_pki(cluster, stored=None, now=now).pki
    return Sources(cluster=cluster, member=member, pki=pki, templates=session.templates)


def render_preview(sources: Sources) -> NodeDocuments:
    """Render the documents from those inputs, without their secrets. They cannot be booted."""
    documents = render_without_secrets(sources, PLACEHOLDER)
    site_text = str(documents.cluster.spec.extra_user_data)
    user_data = hide_unless_from_site(_PUBLIC_BLOCK, documents.user_data, site_text, PLACEHOLDER)
    return replace(documents, user_data=_mark_as_preview(user_data))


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


def _mark_as_preview(text: str) -> str:
    return _KEY_WARNING.sub("", text, count=1).replace(_HEADER, _PREVIEW_HEADER, 1)
