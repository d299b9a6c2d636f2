"""Render a member's documents without their secrets, for a preview or a terminal."""

import re
from dataclasses import replace

from imagegen.builder.site_secrets import URL_LOGIN, hide_site_secrets
from imagegen.documents.contents import Sources
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.render import render_documents

#: Matches what precedes the content of a PEM block with a label, and then that content.
PEM_BLOCK = r"(-----BEGIN [A-Z ]*{}-----\s*)[\w+/=\\][\w+/=\s\\:,-]*?(?=\s*-----END )"
_PRIVATE_KEY = re.compile(PEM_BLOCK.format("PRIVATE KEY"))


def render_without_secrets(sources: Sources, placeholder: str) -> NodeDocuments:
    """Render the documents with a placeholder for each secret, and a summary of each program.

    The secrets are private keys, the secrets for backups, logins in the spec's URLs, and what is
    known to be secret in the site's cloud-config.
    """
    cluster = sources.cluster
    site_config = hide_site_secrets(cluster.spec.extra_user_data, placeholder)
    cluster = replace(
        cluster,
        spec=replace(cluster.spec, extra_user_data=site_config),
        backup_secrets=dict.fromkeys(cluster.backup_secrets, f"{placeholder}\n"),
    )
    documents = render_documents(replace(sources, cluster=cluster, summarizes_programs=True))

    def hide(text: str) -> str:
        text = hide_unless_from_site(URL_LOGIN, text, str(site_config), placeholder)
        return _PRIVATE_KEY.sub(rf"\1{placeholder}", text)

    return replace(
        documents,
        user_data=hide(documents.user_data),
        meta_data=hide(documents.meta_data),
        network_config=hide(documents.network_config),
    )


def hide_unless_from_site(
    pattern: re.Pattern[str], text: str, site_text: str, placeholder: str
) -> str:
    """Replace what follows the first group of each match, unless the site has written it."""

    def hide(match: re.Match[str]) -> str:
        if all(word in site_text for word in match[0].split()):
            return match[0]
        return match[1] + placeholder

    return pattern.sub(hide, text)
