"""The leaf certificates of a cluster, with their names and addresses."""

from functools import partial

from imagegen.cluster.cluster import Cluster, Member
from imagegen.pki.model import DEFAULT_CLIENT, Leaf, Role


def plan_member_leaves(cluster: Cluster, member: Member) -> tuple[Leaf, ...]:
    """Return a member's server leaf and peer leaf, or one leaf for both roles."""
    entry = member.plan
    explicit = {*entry.dns_names, *entry.extra_addresses}
    if member.domain:
        explicit.add(member.full_name)
    server_sans = (*member.server_names, *member.server_addresses)
    peer_sans = (*member.peer_names, *member.peer_addresses)
    server_required = frozenset({member.client_address, *explicit, *member.shared_hosts})
    # etcd compares a peer's certificate with the address that the peer connects from.
    peer_required = frozenset({member.peer_address, entry.address, *explicit})
    leaf = partial(Leaf, owner=member.name, days=cluster.spec.pki.leaf_days)
    if cluster.one_credential:
        # Members share a common name that no client has. If there is only one CA, only this name
        # keeps clients from the peer port (ETCD_PEER_CERT_ALLOWED_CN).
        sans = tuple(dict.fromkeys((*server_sans, *peer_sans)))
        required = server_required | peer_required
        name = cluster.name
        return (leaf(role=Role.MEMBER, common_name=name, sans=sans, required_sans=required),)
    leaf = partial(leaf, common_name=member.name)
    return (
        leaf(role=Role.SERVER, sans=server_sans, required_sans=server_required),
        leaf(role=Role.PEER, sans=peer_sans, required_sans=peer_required),
    )


def plan_client_leaves(cluster: Cluster) -> tuple[Leaf, ...]:
    """Return the default client's leaf, then the leaves of the clients in the spec."""
    days = cluster.spec.pki.leaf_days
    default = Leaf(owner=DEFAULT_CLIENT, role=Role.CLIENT, common_name=DEFAULT_CLIENT, days=days)
    named = (
        Leaf(
            owner=client.name,
            role=Role.CLIENT,
            # If authentication is enabled, etcd's JSON gateway rejects every certificate with a
            # common name.
            common_name="" if client.has_password else client.user,
            days=client.days or days,
        )
        for client in cluster.spec.clients
    )
    return (default, *named)
