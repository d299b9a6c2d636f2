"""Take over the members' renewed certificates, and find the keys that have been replaced.

A private key never leaves its member. If a member has a key that this store has never had, the
store's key was replaced, perhaps after a theft. The store then gets a third key, so that no seed or
script brings the replaced one back.
"""

from collections.abc import Container, Iterator, Mapping
from dataclasses import replace

from cryptography import x509

from imagegen.base.values import frozen
from imagegen.cluster.cluster import TOKEN_KEY, Cluster
from imagegen.documents import guest
from imagegen.operations.drift.reports import MemberState
from imagegen.pki.model import DEFAULT_CLIENT, Credential, MemberCredentials, Pki, Role
from imagegen.pki.pem import encode_certificates, parse_certificates
from imagegen.store.received import compute_digest
from imagegen.store.store import Store


@frozen
class ForeignLeaf:
    """A certificate on a member that another copy of the store has signed."""

    role: Role
    owner: str
    chain: tuple[x509.Certificate, ...]

    def has_key_of(self, credential: Credential | None) -> bool:
        """Tell whether it is for the same key as a credential of the store."""
        if credential is None:
            return False
        stored = parse_certificates(credential.certificate_pem)[0]
        return stored.public_key() == self.chain[0].public_key()


def find_foreign_leaves(
    cluster: Cluster, states: Mapping[str, MemberState], known_serials: Container[int]
) -> Iterator[ForeignLeaf]:
    """Yield the members' own certificates and that for backups, if the store does not know them."""
    paths, backup = cluster.credential_paths, cluster.spec.backup
    for name, state in states.items():
        places = [(Role.MEMBER, name, paths.server)]
        if not cluster.one_credential:
            places = [(Role.SERVER, name, paths.server), (Role.PEER, name, paths.peer)]
        if backup and backup.client:
            places.append((Role.CLIENT, backup.client, guest.BACKUP_CERTIFICATE))
        for role, owner, path in places:
            chain = state.read_certificates(path)
            if chain and chain[0].serial_number not in known_serials:
                yield ForeignLeaf(role=role, owner=owner, chain=chain)


def find_credential(pki: Pki, leaf: ForeignLeaf) -> Credential | None:
    """Return the store's credential with the same role and owner."""
    if leaf.role is Role.CLIENT:
        return pki.client_credentials.get(leaf.owner)
    credentials = pki.members.get(leaf.owner)
    return credentials.get_credential(leaf.role) if credentials else None


def take_over_leaf(pki: Pki, leaf: ForeignLeaf, stored: Credential) -> Pki:
    """Return the PKI with a certificate for the same key, unless the store's is newer."""
    start = parse_certificates(stored.certificate_pem)[0].not_valid_before_utc
    if start > leaf.chain[0].not_valid_before_utc:
        return pki
    new = replace(stored, certificate_pem=encode_certificates(leaf.chain))
    if leaf.role is Role.CLIENT and leaf.owner == DEFAULT_CLIENT:
        return replace(pki, client=new)
    if leaf.role is Role.CLIENT:
        return replace(pki, clients={**pki.clients, leaf.owner: new})
    old = pki.members[leaf.owner]
    credentials = MemberCredentials(
        server=old.server if leaf.role is Role.PEER else new,
        peer=old.peer if leaf.role is Role.SERVER else new,
    )
    return replace(pki, members={**pki.members, leaf.owner: credentials})


def is_token_key_replaced(
    cluster: Cluster, store: Store, states: Mapping[str, MemberState]
) -> bool:
    """Tell whether a member has a key for tokens that this store has never had."""
    known = {compute_digest(key.encode()) for key in store.read_file_history(TOKEN_KEY)}
    present = {state.get_digest(cluster.credential_paths.token_key) for state in states.values()}
    return bool(known and present - known - {""})
