"""Find certificates that a renewal has replaced in the store, but that machines may still use."""

from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime

from cryptography import x509

from imagegen.base.values import frozen
from imagegen.pki.model import CertificateAuthority, Pki
from imagegen.pki.pem import (
    encode_certificates,
    get_extension,
    name_certificate_file,
    parse_certificates,
)
from imagegen.pki.sign import CA_BACKDATED
from imagegen.store.store import Store, parse_stored_certificate


@frozen
class RenewedAuthority:
    """A CA whose certificate was renewed for the same key, at the time ``at``."""

    name: str
    at: datetime
    earlier_expiry: datetime


def list_earlier_certificates(store: Store, name: str, current_pem: str) -> list[x509.Certificate]:
    """Return the certificates of this name that expire before the current one, by their expiry."""
    texts = store.read_file_history(name_certificate_file(name))
    earlier = {
        old
        for current in parse_stored_certificate(current_pem)
        for text in texts
        for old in parse_stored_certificate(text)
        if _identify_issuer(old) == _identify_issuer(current)
        if old.not_valid_after_utc < current.not_valid_after_utc
    }
    return sorted(earlier, key=lambda old: old.not_valid_after_utc)


def _identify_issuer(certificate: x509.Certificate) -> tuple[x509.Name, bytes | None]:
    """Return the name and the key ID of a CA. After a start over, a new CA has the old name."""
    key = get_extension(certificate, x509.AuthorityKeyIdentifier)
    return certificate.issuer, key.key_identifier if key else None


def list_earlier_authorities(
    store: Store, authority: CertificateAuthority
) -> list[x509.Certificate]:
    """Return the other certificates that a CA has had for its key, in the order of their expiry."""
    texts = store.read_file_history(name_certificate_file(authority.name))
    earlier = {
        old
        for current in parse_stored_certificate(authority.certificate_pem)
        for text in texts
        for old in parse_stored_certificate(text)
        if old.public_key() == current.public_key() and old != current
    }
    return sorted(earlier, key=lambda old: old.not_valid_after_utc)


def has_trusted_issuers(store: Store, authority: CertificateAuthority) -> bool:
    """Tell whether members once got an issuer of this CA that they should no longer trust."""
    if not authority.issuers_pem:
        return False
    texts = store.read_file_history(name_certificate_file(authority.name))
    issuers = parse_certificates(authority.issuers_pem)
    return any(encode_certificates([issuer]) in text for issuer in issuers for text in texts)


def list_renewed_authorities(store: Store, pki: Pki) -> Iterator[RenewedAuthority]:
    """Yield each CA that was renewed, with the latest of its earlier certificates."""
    for authority in pki.authorities:
        if earlier := list_earlier_authorities(store, authority):
            [current] = parse_stored_certificate(authority.certificate_pem)
            yield RenewedAuthority(
                name=authority.name,
                at=current.not_valid_before_utc + CA_BACKDATED,
                earlier_expiry=earlier[-1].not_valid_after_utc,
            )


def list_all_authorities(store: Store, pki: Pki) -> list[x509.Certificate]:
    """Return every CA certificate that the members have had to trust, in any generation."""
    certificates: list[x509.Certificate] = []
    for authority in pki.authorities:
        for text in store.read_file_history(name_certificate_file(authority.name)):
            with suppress(ValueError):  # damage to an old generation does no harm
                certificates += parse_certificates(text)
    return certificates
