"""Certificates, keys and CAs of a cluster as values, and the requirements for leaves."""

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from datetime import datetime, timedelta
from enum import StrEnum
from pathlib import Path

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from imagegen.base.values import frozen
from imagegen.pki.pem import San, get_common_name, parse_certificates, parse_revoked_serials

#: Certificates are valid this long before they are signed, in case a machine's clock is behind.
BACKDATED = timedelta(hours=1)

SERVER_AUTH = ExtendedKeyUsageOID.SERVER_AUTH
CLIENT_AUTH = ExtendedKeyUsageOID.CLIENT_AUTH

#: Name of the client that every cluster has, in its certificate and file names.
DEFAULT_CLIENT = "client"

#: Names of the CAs and of their files.
ONE_CA, CLIENT_CA, PEER_CA = "ca", "client-ca", "peer-ca"


class Role(StrEnum):
    """The purpose of a leaf certificate. ``MEMBER`` combines server and peer."""

    SERVER = "server"
    PEER = "peer"
    MEMBER = "member"
    CLIENT = "client"


@frozen
class Leaf:
    """The requirements for a leaf certificate.

    ``sans`` are the names and addresses that imagegen puts into the certificates it signs. Imported
    certificates must have at least ``required_sans``, because etcd needs them or the spec lists
    them.
    """

    owner: str
    role: Role
    common_name: str
    days: int
    sans: tuple[San, ...] = ()
    required_sans: frozenset[San] = frozenset()

    def __str__(self) -> str:
        if self.role is Role.CLIENT:
            return f"client certificate {self.owner}"
        return f"{self.owner} {self.role} certificate"

    @property
    def usages(self) -> tuple[x509.ObjectIdentifier, ...]:
        """Return the extended key usages.

        Members need serverAuth and clientAuth in both certificates: peers use theirs as clients and
        servers, and etcd's JSON gateway connects to its own server with the server certificate.
        """
        return (CLIENT_AUTH,) if self.role is Role.CLIENT else (SERVER_AUTH, CLIENT_AUTH)


@frozen
class Credential:
    """A certificate with its intermediates, and its private key."""

    certificate_pem: str
    key_pem: str = field(repr=False)


@frozen
class ExternalKey:
    """The key of an imported CA: in a file that is read only to sign, or in a program."""

    cluster: str
    #: ``ca`` or ``peer_ca``, as in ``pki.imports``.
    setting: str
    #: The directory of the spec, and the file as the spec names it.
    folder: Path
    file: str | None
    program: str | None

    @property
    def where(self) -> str:
        """Return the CA's place in the spec, for messages."""
        return f"pki.imports.{self.setting}"


@frozen
class CertificateAuthority:
    """A CA. Its files have the same name: ``ca``, ``client-ca`` or ``peer-ca``.

    The first certificate signs. Members also trust any certificates that follow. ``issuers_pem``
    has the CAs above an intermediate: members do not trust them, but some clients need them.

    ``key_pem`` may be encrypted with a passphrase. It is None for a CA that the operator provides,
    because imagegen does not store that key: see ``external_key``.
    """

    name: str
    certificate_pem: str
    key_pem: str | None = field(default=None, repr=False)
    issuers_pem: str = ""
    external_key: ExternalKey | None = None

    @property
    def chain_pem(self) -> str:
        """Return the certificates that clients get."""
        return self.certificate_pem + self.issuers_pem

    @property
    def can_sign(self) -> bool:
        """Tell whether the key is in the store, or the spec says where it is."""
        return bool(self.key_pem or self.external_key)


@frozen
class MemberCredentials:
    """The credentials that a member uses on its client port and on its peer port."""

    server: Credential
    peer: Credential

    def get_credential(self, role: Role) -> Credential:
        """Return the credential of a role. For ``MEMBER``, both are the same."""
        return self.peer if role is Role.PEER else self.server


@frozen
class Rotation:
    """The state of a CA rotation (:mod:`imagegen.operations.certs.rotate_ca`).

    ``name`` is the name of the CA's files. ``other`` is the CA that is trusted but does not sign:
    the new one in step 1, the old one later.
    """

    name: str
    step: int
    other: CertificateAuthority


@frozen
class Pki:
    """All certificates and keys of a cluster.

    If there is only one CA, ``peer_ca`` is the same as ``ca``, and etcd recognizes members on the
    peer port by ``peer_common_name``.

    ``crl_pem`` is the CRL for client ports, ``peer_crl_pem`` the CRL for peer ports. Entries are
    never removed. ``probe`` and ``peer_probe`` are revoked certificates: a member that accepts one
    does not use the CRL of that port.

    ``token_key`` and ``passwords`` are for etcd's authentication: the key with which all members
    sign tokens, and the passwords by the names of their users.
    """

    ca: CertificateAuthority
    peer_ca: CertificateAuthority
    members: Mapping[str, MemberCredentials]
    client: Credential | None = None
    clients: Mapping[str, Credential] = field(default_factory=dict)
    peer_common_name: str | None = None
    crl_pem: str | None = None
    peer_crl_pem: str | None = None
    probe: Credential | None = None
    peer_probe: Credential | None = None
    rotation: Rotation | None = None
    token_key: str | None = field(default=None, repr=False)
    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)

    @property
    def has_one_ca(self) -> bool:
        """Return whether one CA signs for clients, servers and peers (layouts ``lab``, ``shared``).

        Each member then uses one credential on both ports. The spec's requirement is
        :attr:`imagegen.cluster.cluster.Cluster.one_credential`; if a PKI differs from it,
        :func:`imagegen.pki.issue.issue_pki` raises an error.
        """
        return self.ca.name == self.peer_ca.name

    @property
    def client_credentials(self) -> dict[str, Credential]:
        """Return all clients' credentials by name, starting with the default ``client``."""
        default = {DEFAULT_CLIENT: self.client} if self.client else {}
        return default | dict(sorted(self.clients.items()))

    def replace_authority(self, authority: CertificateAuthority) -> Pki:
        """Return a copy in which this CA replaces the CA with the same name."""
        ca = authority if self.ca.name == authority.name else self.ca
        peer_ca = authority if self.peer_ca.name == authority.name else self.peer_ca
        return replace(self, ca=ca, peer_ca=peer_ca)

    def get_revoked_at(self, port: Role) -> Mapping[int, datetime]:
        """Return the serial numbers revoked for ``SERVER`` or ``PEER`` ports, with their dates."""
        return parse_revoked_serials(self.peer_crl_pem if port is Role.PEER else self.crl_pem)

    def get_revoked_for(self, role: Role) -> Mapping[int, datetime]:
        """Return the revoked serial numbers for a role. Two CAs may use the same number."""
        return self.revoked if role is Role.MEMBER else self.get_revoked_at(role)

    @property
    def revoked(self) -> Mapping[int, datetime]:
        """Return the serial numbers revoked for any port, with their dates."""
        return {**self.get_revoked_at(Role.SERVER), **self.get_revoked_at(Role.PEER)}

    @property
    def authorities(self) -> tuple[CertificateAuthority, ...]:
        """Return the one or two CAs."""
        return (self.ca,) if self.has_one_ca else (self.ca, self.peer_ca)

    @property
    def roles(self) -> tuple[Role, ...]:
        """Return the roles of a member's leaves; each has a certificate and a key in the store."""
        return (Role.MEMBER,) if self.has_one_ca else (Role.SERVER, Role.PEER)

    def get_role_at(self, port: Role) -> Role:
        """Return the role of the leaf that a member uses on its ``SERVER`` or ``PEER`` port."""
        return Role.MEMBER if self.has_one_ca else port

    def get_authority_of(self, role: Role) -> CertificateAuthority:
        """Return the CA that signs the leaves of a role."""
        return self.peer_ca if role is Role.PEER else self.ca


@frozen
class RenewedLeaves:
    """Valid leaves to reissue, by role and owner. All others stay unchanged."""

    leaves: frozenset[tuple[Role, str]]
    new_keys: bool = False
    #: Whether even a key that differs from the spec stays, because its owner cannot get a new one.
    keeps_keys: bool = False


@frozen
class ImportedPki:
    """Certificates that the operator provides (:mod:`imagegen.pki.imported_certificates`)."""

    ca: CertificateAuthority | None = None
    peer_ca: CertificateAuthority | None = None
    members: Mapping[str, MemberCredentials] = field(default_factory=dict)
    client: Credential | None = None

    def find_authority(self, stored: CertificateAuthority) -> CertificateAuthority | None:
        """Return the imported CA that has the same signing certificate as a CA of the store."""
        signer = parse_certificates(stored.certificate_pem)[0]
        authorities = filter(None, (self.ca, self.peer_ca))
        same = (ca for ca in authorities if parse_certificates(ca.certificate_pem)[0] == signer)
        return next(same, None)

    def add_keys(self, pki: Pki) -> Pki:
        """Return a store's PKI with the keys of imported CAs, which the store does not keep."""
        for stored in pki.authorities:
            if imported := self.find_authority(stored):
                pki = pki.replace_authority(replace(stored, external_key=imported.external_key))
        return pki


def find_members_common_name(
    members: Mapping[str, MemberCredentials], clients: Iterable[Credential]
) -> str | None:
    """Return the common name that all members' peer certificates share, if no client has it."""
    member_names = {_read_common_name(member.peer) for member in members.values()}
    client_names = set(map(_read_common_name, clients))
    is_distinct = len(member_names) == 1 and not member_names & client_names
    return member_names.pop() or None if is_distinct else None


def _read_common_name(credential: Credential) -> str:
    try:
        return get_common_name(x509.load_pem_x509_certificate(credential.certificate_pem.encode()))
    except ValueError:
        return ""  # ignore a damaged certificate here; it is reported when it is used
