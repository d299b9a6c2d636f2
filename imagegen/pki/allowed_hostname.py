"""Compare ETCD_CLIENT_CERT_ALLOWED_HOSTNAME with the certificates that use the client port."""

from collections.abc import Iterator, Sequence

from imagegen.base.problems import Problem, create_warning
from imagegen.cluster.cluster import Cluster
from imagegen.pki import pem
from imagegen.pki.certificate_checks import has_san
from imagegen.pki.leaves import plan_client_leaves, plan_member_leaves
from imagegen.pki.model import Credential, ImportedPki, Leaf
from imagegen.pki.pem import San

_SETTING = "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME"


def check_allowed_hostname(cluster: Cluster, imported: ImportedPki) -> Iterator[Problem]:
    """Warn of the certificates that have none of the allowed names.

    Members are clients too: scripts and health checks use a member's server certificate.
    """
    allowed = cluster.spec.etcd.explicit_variables.get(_SETTING)
    if not (allowed and imported.client):  # without that import, the spec is invalid
        return
    rejected = [
        leaf.owner
        for leaf, sans in _list_sans(cluster, imported)
        if not any(has_san([*map(str, sans)], name) for name in allowed.lower().split(","))
    ]
    if rejected:
        yield create_warning(
            f"etcd.settings.{_SETTING}",
            f"etcd would reject the certificates that lack this name: {', '.join(rejected)}",
            "remove this setting, or add the name to these certificates. imagegen cannot add it to"
            " those of `clients`",
        )


def _list_sans(cluster: Cluster, imported: ImportedPki) -> Iterator[tuple[Leaf, Sequence[San]]]:
    own, *clients = plan_client_leaves(cluster)
    yield own, _read_sans(own, imported.client)
    yield from ((leaf, leaf.sans) for leaf in clients)
    for member in cluster.members:
        server, *_ = plan_member_leaves(cluster, member)
        credentials = imported.members.get(member.name)
        yield server, _read_sans(server, credentials.server if credentials else None)


def _read_sans(leaf: Leaf, imported: Credential | None) -> Sequence[San]:
    if imported is None:
        return leaf.sans
    return pem.get_sans(pem.parse_certificates(imported.certificate_pem)[0])
