"""Findings about a cluster that uses CAs which its store does not have."""

from collections.abc import Iterator

from imagegen.base.problems import Problem
from imagegen.health.cluster_state import ClusterState
from imagegen.health.findings.context import Finding, FindingContext
from imagegen.health.kinds import Kind
from imagegen.pki.chain import Chain
from imagegen.pki.model import Role
from imagegen.pki.pem import parse_certificates
from imagegen.session.expected import ExpectedCluster
from imagegen.store.renamed import explain_old_name, find_other_names
from imagegen.store.store import Store

#: The hint if no certificate of the cluster was signed by a CA of the store.
CHECK_STORE = (
    "Do not install certificates from this store: clients and members would reject them. Look for "
    "the cluster's store in other directories (--pki DIR), backups (imagegen store restore FILE) "
    "and this store's other generations (imagegen store history SPEC). If you cannot find it, "
    "follow `imagegen docs recovery the-store-is-lost`"
)


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report a store that is older than its cluster, or belongs to another one."""
    for problem in find_unknown_cas(context.expected, context.state):
        yield Finding.from_problem(problem, kind=Kind.WRONG_STORE)


def find_unknown_cas(expected: ExpectedCluster, state: ClusterState) -> Iterator[Problem]:
    """Yield a problem if most members present certificates, and the store's CA has signed none."""
    presented = {
        Role.SERVER: [probe.certificates for probe in state.probes if probe.certificates],
        Role.PEER: [probe.peer.certificates for probe in state.probes if probe.peer.certificates],
    }
    unknown = {
        role: chains
        for role, chains in presented.items()
        if len(chains) >= state.quorum_size
        and not any(expected.is_signed_by_store(chain, role) for chain in chains)
    }
    if not unknown:
        return
    ports = " and ".join(unknown)
    message = f"the members' {ports} certificates were not signed by any CA in this store"
    hint = CHECK_STORE
    store = Store(expected.store_path.parent, expected.cluster.name)
    is_same_cluster = len(unknown) < sum(map(bool, presented.values())) or any(
        expected.list_key_owners(chain) for chains in unknown.values() for chain in chains
    )
    if not is_same_cluster and (
        other := next(find_other_names(expected.cluster.spec, store), None)
    ):
        message += (
            f"; the --pki directory also has a store for {other.cluster} with the same members"
        )
        hint = explain_old_name(other.cluster)
    elif all(_is_newer(expected, role, chains[0]) for role, chains in unknown.items()):
        cause = "is out of date" if is_same_cluster else "may be out of date"
        message = f"{cause} (it may have missed a CA rotation): {message}"
    yield Problem(where=str(store.path), what=message, hint=hint)


def _is_newer(expected: ExpectedCluster, role: Role, chain: Chain) -> bool:
    """Tell whether a certificate was signed after the store's CA for its port was created."""
    pki = expected.stored.pki
    authority = parse_certificates(pki.get_authority_of(pki.get_role_at(role)).certificate_pem)[0]
    return chain[0].not_valid_before_utc >= authority.not_valid_before_utc
