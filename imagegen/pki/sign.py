"""Sign certificates and CRLs."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import cached_property
from inspect import signature

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from imagegen.base.problems import ImagegenError
from imagegen.pki import pem
from imagegen.pki.chain import build_chain, is_self_issued
from imagegen.pki.external_key import open_key
from imagegen.pki.model import (
    BACKDATED,
    CLIENT_CA,
    ONE_CA,
    PEER_CA,
    CertificateAuthority,
    Credential,
    Leaf,
    Pki,
    Role,
)
from imagegen.pki.name_constraints import remove_forbidden_names
from imagegen.pki.passphrase import Passphrase
from imagegen.pki.pem import PrivateKey, PublicKey

#: Longer than ``BACKDATED``, so that a CA is valid before its leaves.
CA_BACKDATED = timedelta(hours=2)


class Signer:
    """A CA that signs. Its key is decrypted when it is first needed."""

    def __init__(self, authority: CertificateAuthority, passphrase: Passphrase) -> None:
        self.authority = authority
        #: The CA as imagegen saves it in the store.
        self.stored_authority = authority
        self._passphrase = passphrase
        try:
            self.certificate, *self.issuers = pem.parse_certificates(authority.chain_pem)
        except ValueError as error:
            message = f"{pem.name_certificate_file(authority.name)} {error}"
            hint = "restore the store from a backup: imagegen store restore FILE"
            raise ImagegenError(message, where="pki", hint=hint) from None

    @cached_property
    def key(self) -> PrivateKey:
        """Return the private key."""
        name, text = self.authority.name, self.authority.key_pem
        file = pem.name_key_file(name)
        if text is None and (external := self.authority.external_key):
            return open_key(external, self.certificate.public_key(), self._passphrase)
        if text is None:
            message = f"cannot sign: the private key of {name} is missing"
            setting = "peer_ca" if name == PEER_CA else "ca"
            hint = (
                f"set `certificate` and `key` in pki.imports.{setting}, instead of"
                f" `{setting}_certificate`. If imagegen has generated this CA, restore the store"
                " from a backup"
            )
            raise ImagegenError(message, where="pki", hint=hint)
        try:
            key = pem.parse_private_key(text, self._passphrase)
        except ValueError as error:
            hint = pem.UNLOCK_HINT if pem.is_encrypted(text) else "restore it from a backup"
            raise ImagegenError(f"{file} {error}", where="pki", hint=hint) from None
        if key.public_key() != self.certificate.public_key():
            message = f"{file} does not belong to {pem.name_certificate_file(name)}"
            raise ImagegenError(
                message, where="pki", hint="restore both files from the same backup"
            )
        return key

    @cached_property
    def authority_key_identifier(self) -> x509.AuthorityKeyIdentifier:
        """Return the extension that identifies this CA in the certificates that it signs."""
        identifier = pem.get_extension(self.certificate, x509.SubjectKeyIdentifier)
        if identifier is None:
            key = self.certificate.public_key()
            return x509.AuthorityKeyIdentifier.from_issuer_public_key(key)  # type: ignore[arg-type]  # a CA has a key that can sign
        return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)

    def remove_forbidden_names(self, leaf: Leaf, now: datetime) -> Leaf:
        """Return the leaf without optional names that this CA is not allowed to sign for."""
        return remove_forbidden_names(leaf, self._build_chain(now))

    def compute_expiry(self, leaf: Leaf, now: datetime) -> datetime:
        """Return when a leaf signed now expires: with its CA at the latest."""
        return min(now + timedelta(days=leaf.days), self.certificate.not_valid_after_utc)

    def sign(
        self,
        leaf: Leaf,
        key: PrivateKey,
        now: datetime,
        replaced: x509.Certificate | None = None,
        *,
        valid_from: datetime | None = None,
    ) -> str:
        """Sign a certificate for the key. Return it with all intermediates, as PEM text.

        It does not start before the certificate that it replaces: members would take it for an
        older one, and refuse it.
        """
        name, expiry = _create_subject(leaf), self.compute_expiry(leaf, now)
        start = max(valid_from or now - BACKDATED, self.certificate.not_valid_before_utc)
        if replaced and replaced.not_valid_before_utc <= now:
            start = max(start, replaced.not_valid_before_utc)
        # TLS 1.2 can encrypt with RSA keys; others only sign.
        is_rsa = isinstance(key, rsa.RSAPrivateKey)
        usage = _create_key_usage(digital_signature=True, key_encipherment=is_rsa)
        builder = (
            _create_builder(name, key.public_key(), start, expiry)
            .issuer_name(self.certificate.subject)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(usage, critical=True)
            .add_extension(x509.ExtendedKeyUsage(leaf.usages), critical=False)
            .add_extension(self.authority_key_identifier, critical=False)
        )
        if leaf.sans:
            names = [
                x509.DNSName(n) if isinstance(n, str) else x509.IPAddress(n) for n in leaf.sans
            ]
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        certificate = builder.sign(self.key, choose_digest(self.key))
        intermediates = (ca for ca in self._build_chain(now) if not is_self_issued(ca))
        return pem.encode_certificates([certificate, *intermediates])

    def _build_chain(self, now: datetime) -> tuple[x509.Certificate, ...]:
        return build_chain(self.certificate, self.issuers, (), now)


def create_authority(
    name: str,
    *,
    cluster: str,
    algorithm: str,
    days: int,
    now: datetime,
    number: int = 1,
    passphrase: bytes | None = None,
) -> CertificateAuthority:
    """Create a self-signed CA that can sign leaves but no CAs.

    ``number`` distinguishes successive CAs of a cluster.
    """
    key = pem.KEY_MAKERS[algorithm]()
    certificate = _create_ca_certificate(create_ca_name(name, cluster, number), key, days, now)
    certificate_pem = pem.encode_certificates([certificate])
    key_pem = pem.encode_private_key(key, passphrase)
    return CertificateAuthority(name=name, certificate_pem=certificate_pem, key_pem=key_pem)


def create_ca_name(name: str, cluster: str, number: int = 1) -> x509.Name:
    """Return the subject for a new CA of a cluster."""
    purpose = {ONE_CA: "etcd CA", CLIENT_CA: "etcd client CA", PEER_CA: "etcd peer CA"}[name]
    return _create_name(f"{purpose} {number}" if number > 1 else purpose, cluster)


def is_ca_name_of(subject: x509.Name, cluster: str, name: str = CLIENT_CA) -> bool:
    """Tell whether :func:`create_ca_name` has made this subject for the CA with this name."""
    number = re.search(r"CA (\d+)", subject.rfc4514_string())
    return subject == create_ca_name(name, cluster, int(number[1]) if number else 1)


def sign_request(subject: x509.Name, key: PrivateKey) -> str:
    """Return the request for an intermediate CA that can sign leaves but no CAs, as PEM text."""
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(subject)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_create_key_usage(key_cert_sign=True, crl_sign=True), critical=True)
        .sign(key, choose_digest(key))
    )
    return request.public_bytes(Encoding.PEM).decode()


def renew_authority(
    authority: CertificateAuthority, *, days: int, now: datetime, passphrase: Passphrase = None
) -> CertificateAuthority:
    """Extend the validity of a CA.

    Its name and key stay the same, so members and clients accept certificates signed before and
    after the renewal. Other certificates in its file are kept.
    """
    signer = Signer(authority, passphrase)
    certificate = _create_ca_certificate(signer.certificate.subject, signer.key, days, now)
    certificates = [certificate, *pem.parse_certificates(authority.certificate_pem)[1:]]
    return replace(authority, certificate_pem=pem.encode_certificates(certificates))


def _create_ca_certificate(
    name: x509.Name, key: PrivateKey, days: int, now: datetime
) -> x509.Certificate:
    return (
        _create_builder(name, key.public_key(), now - CA_BACKDATED, now + timedelta(days=days))
        .issuer_name(name)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_create_key_usage(key_cert_sign=True, crl_sign=True), critical=True)
        .sign(key, choose_digest(key))
    )


def sign_crl(
    authority: CertificateAuthority,
    revoked: Mapping[int, datetime],
    *,
    now: datetime,
    name: str,
    passphrase: Passphrase = None,
) -> str:
    """Sign a CRL and return it as PEM text. It expires with the CA.

    The number of entries is the CRL number, because entries are never removed. By ``name``, members
    recognize the CRL of another port or cluster with the same CA.
    """
    signer = Signer(authority, passphrase)
    start = max(now, signer.certificate.not_valid_before_utc)
    uri = x509.UniformResourceIdentifier(f"urn:imagegen:{name}")
    builder = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(signer.certificate.subject)
        .last_update(start)
        .next_update(signer.certificate.not_valid_after_utc)
        .add_extension(x509.CRLNumber(len(revoked)), critical=False)
        .add_extension(signer.authority_key_identifier, critical=False)
        .add_extension(x509.IssuerAlternativeName([uri]), critical=False)
    )
    for serial, since in revoked.items():
        entry = x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(since)
        builder = builder.add_revoked_certificate(entry.build())
    try:
        crl = builder.sign(signer.key, choose_digest(signer.key))
    except ValueError as error:
        raise ImagegenError(f"cannot sign the CRL: {error}", where=authority.name) from None
    return crl.public_bytes(Encoding.PEM).decode()


def _create_builder(
    subject: x509.Name, key: PublicKey, start: datetime, expiry: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(expiry)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _create_subject(leaf: Leaf) -> x509.Name:
    if leaf.common_name:
        return _create_name(leaf.common_name)
    # RFC 5280 (4.1.2.6) forbids an empty subject without alternative names, and Java enforces that.
    return x509.Name([x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, leaf.owner)])


def _create_name(common_name: str, organization: str = "") -> x509.Name:
    # The organization distinguishes the CAs of two clusters. It can have 64 characters, like the
    # common name.
    parts = {NameOID.ORGANIZATION_NAME: organization, NameOID.COMMON_NAME: common_name}
    return x509.Name([x509.NameAttribute(oid, text) for oid, text in parts.items() if text])


def _create_key_usage(**allowed: bool) -> x509.KeyUsage:
    usages = signature(x509.KeyUsage).parameters  # cryptography requires a value for every usage
    return x509.KeyUsage(**dict.fromkeys(usages, False) | allowed)


def choose_digest(key: PrivateKey) -> hashes.SHA256 | hashes.SHA384 | None:
    """Return the digest for signatures by this key."""
    if isinstance(key, ed25519.Ed25519PrivateKey):
        return None  # Ed25519 always uses the same digest
    is_strong = isinstance(key, ec.EllipticCurvePrivateKey) and key.curve.key_size > 256
    return hashes.SHA384() if is_strong else hashes.SHA256()


#: Common name of the probe certificates.
PROBE = "imagegen-probe"


def update_crls(
    pki: Pki,
    revoked: Mapping[Role, Mapping[int, datetime]],
    *,
    cluster: str,
    now: datetime,
    passphrase: Passphrase = None,
) -> Pki:
    """Return the PKI with a new CRL for each port in ``revoked``. The CA of that port signs it.

    etcd compares only the serial number of a client certificate with the CRL. Each CRL therefore
    includes a special certificate, the probe: a member that accepts it has an outdated CRL.
    """

    def sign(port: Role, name: str, entries: Mapping[int, datetime]) -> tuple[str, Credential]:
        authority = pki.get_authority_of(port)
        common_name = pki.peer_common_name if port is Role.PEER else None
        signer = Signer(authority, passphrase)
        if signer.certificate.not_valid_after_utc <= now:
            hint = "renew it first: imagegen certs renew SPEC"
            raise ImagegenError(
                "has expired, and cannot sign a CRL", where=authority.name, hint=hint
            )
        # The client port may demand a name that imagegen's own certificate has. A peer port would
        # compare any names with the client's address.
        own = pki.client if port is Role.SERVER else None
        sans = pem.get_sans(pem.parse_certificates(own.certificate_pem)[0]) if own else ()
        probe = _create_probe(signer, common_name or PROBE, sans, now)
        entries = {**entries, _read_serial(probe): now}
        name = f"{cluster}:{name}"
        return sign_crl(authority, entries, name=name, now=now, passphrase=passphrase), probe

    for_clients = revoked.get(Role.SERVER)
    if Role.PEER in revoked:
        crl, probe = sign(Role.PEER, "peer-crl", revoked[Role.PEER])
        pki = replace(pki, peer_crl_pem=crl, peer_probe=probe)
        if pki.has_one_ca:  # the client ports trust this probe too
            for_clients = {
                **(for_clients or pki.get_revoked_at(Role.SERVER)),
                _read_serial(probe): now,
            }
    if for_clients is not None:
        crl, probe = sign(Role.SERVER, "client-crl", for_clients)
        pki = replace(pki, crl_pem=crl, probe=probe)
    return pki


def _read_serial(credential: Credential) -> int:
    return pem.describe_certificate(credential.certificate_pem).serial


def _create_probe(
    signer: Signer, common_name: str, sans: Sequence[pem.San], now: datetime
) -> Credential:
    """Create a probe that is valid as long as its CA, so that no clock makes members reject it."""
    start = signer.certificate.not_valid_before_utc
    days = (signer.certificate.not_valid_after_utc - start) // timedelta(days=1) + 1
    leaf = Leaf(owner=PROBE, role=Role.CLIENT, common_name=common_name, days=days, sans=tuple(sans))
    # Use the algorithm of the CA's key if possible, because members are known to support it.
    algorithm = pem.get_key_algorithm(signer.certificate.public_key())
    key = pem.KEY_MAKERS.get(algorithm, pem.KEY_MAKERS["ecdsa-p256"])()
    certificate_pem = signer.sign(leaf, key, now, valid_from=start)
    return Credential(certificate_pem=certificate_pem, key_pem=pem.encode_private_key(key))


def resign_crls(
    pki: Pki, name: str, *, cluster: str, now: datetime, passphrase: Passphrase = None
) -> Pki:
    """Sign the CRLs of this CA again after the CA has changed, and return the new PKI."""
    ports = [port for port in (Role.SERVER, Role.PEER) if pki.get_authority_of(port).name == name]
    revoked = {port: entries for port in ports if (entries := pki.get_revoked_at(port))}
    return update_crls(pki, revoked, cluster=cluster, now=now, passphrase=passphrase)
