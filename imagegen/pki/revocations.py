"""The rule for revocations: they concern a key, although a CRL lists only serial numbers."""

from collections.abc import Callable, Container, Iterable, Sequence
from datetime import datetime

from cryptography import x509

from imagegen.pki.model import Role

#: A certificate, after its role and its owner.
OwnedCertificate = tuple[Role, str, x509.Certificate]

#: The ports at which a certificate is accepted, by its role.
ACCEPTED_PORTS = {
    Role.CLIENT: frozenset({Role.SERVER}),
    Role.SERVER: frozenset({Role.SERVER}),
    Role.PEER: frozenset({Role.PEER}),
    Role.MEMBER: frozenset({Role.SERVER, Role.PEER}),
}


#: Returns the serial numbers that are revoked for the certificates with a role.
type RevokedByRole = Callable[[Role], Container[int]]


def list_revoked_keys(known: Iterable[OwnedCertificate], revoked: RevokedByRole) -> list[object]:
    """Return the public keys of the revoked certificates."""
    serials = {role: revoked(role) for role in Role}
    return [item.public_key() for role, _, item in known if item.serial_number in serials[role]]


def list_siblings(
    known: Sequence[OwnedCertificate], revoked: RevokedByRole
) -> list[OwnedCertificate]:
    """Return the other certificates for the keys of the revoked ones."""
    keys = list_revoked_keys(known, revoked)
    return [
        (role, owner, certificate)
        for role, owner, certificate in known
        if certificate.public_key() in keys and certificate.serial_number not in revoked(role)
    ]


def read_signed_revocations(
    crls: Iterable[x509.CertificateRevocationList | None], cas: Iterable[x509.Certificate]
) -> dict[int, datetime]:
    """Return the serial numbers and dates in the CRLs that one of these CAs has signed."""
    keys = [ca.public_key() for ca in cas]
    return {
        entry.serial_number: entry.revocation_date_utc
        for crl in crls
        if crl is not None and any(crl.is_signature_valid(key) for key in keys)  # type: ignore[arg-type]  # a CA has a key that can sign
        for entry in crl
    }
