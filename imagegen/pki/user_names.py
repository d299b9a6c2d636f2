"""Check that no member's certificate has the name of an etcd user."""

from collections.abc import Iterator
from dataclasses import replace

from imagegen.base.problems import Problem, create_warning
from imagegen.cluster.cluster import Cluster
from imagegen.etcd.advisories import GATEWAY_BYPASS
from imagegen.pki.leaves import plan_member_leaves
from imagegen.pki.model import DEFAULT_CLIENT, Credential, ImportedPki
from imagegen.pki.pem import get_common_name, parse_certificates

BYPASS = f"{GATEWAY_BYPASS.effect} ({GATEWAY_BYPASS.name})"
RENAME_USER = "see `imagegen docs authentication a-member-with-the-name-of-a-user`"


def check_user_names(cluster: Cluster, imported: ImportedPki | None) -> Iterator[Problem]:
    """Refuse a new cluster with `authentication` in which a user has a member's name."""
    if not cluster.spec.authentication:
        return
    imported = imported or ImportedPki()
    operator = _read_name(imported.client) if imported.client else DEFAULT_CLIENT
    users = {client.user: f"client {client.name}" for client in cluster.spec.clients}
    users |= {operator: "imagegen's own user", "root": "etcd's superuser"}
    names = set()
    for member in cluster.members:
        if credentials := imported.members.get(member.name):
            names |= {_read_name(credentials.server), _read_name(credentials.peer)}
        else:
            names |= {leaf.common_name for leaf in plan_member_leaves(cluster, member)}
    for name in sorted(names & users.keys()):
        message = f"a member's certificate has the name of {users[name]}, {name}, so {BYPASS}"
        hint = f"give one of them another common name. For a running cluster, {RENAME_USER}"
        warning = create_warning("authentication", message, hint)
        yield replace(warning, blocks_seeds=True, spares_data=True)


def _read_name(credential: Credential) -> str:
    return get_common_name(parse_certificates(credential.certificate_pem)[0])
