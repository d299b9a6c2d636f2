"""Find the certificates with which former members can still use the client port."""

from datetime import datetime

from cryptography import x509

from imagegen.base.values import frozen
from imagegen.pki.chain import is_issued_by
from imagegen.pki.model import Role
from imagegen.pki.pem import parse_certificates
from imagegen.store.store import Store, StoreContents, parse_stored_certificate


@frozen
class FormerCertificate:
    """A valid certificate of a member that was removed."""

    role: Role
    owner: str
    certificate: x509.Certificate
    #: Whether a present member or client has its key, so that a revocation would lock that out.
    is_shared: bool


def list_former_certificates(
    store: Store, stored: StoreContents, now: datetime
) -> list[FormerCertificate]:
    """Return those that the client port accepts."""
    pki, current = stored.pki, stored.record.current_members
    if not (names := stored.record.removed_names):
        return []
    credentials = [*pki.client_credentials.values()]
    for name in current.keys() & pki.members.keys():
        credentials += (pki.members[name].server, pki.members[name].peer)
    in_use = [
        certificate.public_key()
        for credential in credentials
        for certificate in parse_stored_certificate(credential.certificate_pem)
    ]
    trusted, revoked = parse_certificates(pki.ca.certificate_pem), pki.get_revoked_at(Role.SERVER)
    return [
        FormerCertificate(
            role=role, owner=owner, certificate=item, is_shared=item.public_key() in in_use
        )
        for role, owner, item in store.list_issued_certificates()
        if owner in names and role in (Role.SERVER, Role.MEMBER)
        if item.not_valid_after_utc > now and item.serial_number not in revoked
        if any(is_issued_by(item, ca) for ca in trusted)
    ]
