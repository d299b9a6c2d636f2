"""Create CAs and leaves with unusual or wrong extensions."""

import ssl
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address, ip_network
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

NOW = datetime.now(UTC).replace(microsecond=0)  # OpenSSL always uses the system clock
SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
ANY = ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE
ADDRESS = "10.77.0.11"

#: An extension; a tuple marks it as critical.
Extension = x509.ExtensionType | tuple[x509.ExtensionType]

_USAGES = (
    *("digital_signature", "content_commitment", "key_encipherment", "data_encipherment"),
    *("key_agreement", "key_cert_sign", "crl_sign", "encipher_only", "decipher_only"),
)


@dataclass(frozen=True)
class CertificateWithKey:
    """A certificate with its key."""

    certificate: x509.Certificate
    key: Any

    @property
    def pem(self) -> str:
        return self.certificate.public_bytes(Encoding.PEM).decode()

    @property
    def key_pem(self) -> str:
        return self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def key_usage(*allowed: str) -> x509.KeyUsage:
    return x509.KeyUsage(**{usage: usage in allowed for usage in _USAGES})


def ca_true(path_length: int | None = None) -> x509.BasicConstraints:
    return x509.BasicConstraints(ca=True, path_length=path_length)


def general_name(text: str) -> x509.GeneralName:
    """Convert an address, a network, a URI or a DNS name."""
    for kind in (ip_address, ip_network):
        try:
            return x509.IPAddress(kind(text))
        except ValueError:
            pass
    return x509.UniformResourceIdentifier(text) if "://" in text else x509.DNSName(text)


def limits(permitted: Iterable[str] = (), excluded: Iterable[str] = ()) -> x509.NameConstraints:
    return x509.NameConstraints(
        [general_name(text) for text in permitted] or None,
        [general_name(text) for text in excluded] or None,
    )


def policies(*oids: str) -> x509.CertificatePolicies:
    return x509.CertificatePolicies(
        [x509.PolicyInformation(x509.ObjectIdentifier(oid), None) for oid in oids]
    )


def unknown(oid: str = "1.3.6.1.4.1.99999.1", value: bytes = b"\5\0") -> x509.UnrecognizedExtension:
    return x509.UnrecognizedExtension(x509.ObjectIdentifier(oid), value)


def netscape_type(bits: int) -> x509.UnrecognizedExtension:
    return unknown("2.16.840.1.113730.1.1", bytes([3, 2, 0, bits]))


def make(
    name: str | x509.Name,
    issuer: CertificateWithKey | None = None,
    *extensions: Extension,
    key: Any = None,
    digest: Any = None,
    begin: int = -10,
    end: int = 365,
    pss: bool = False,
    serial: int | None = None,
) -> CertificateWithKey:
    """Create a certificate, self-signed without an issuer. Its days count from today."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    signing_key = issuer.key if issuer else key
    subject = _to_name(name)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.certificate.subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(serial or x509.random_serial_number())
        .not_valid_before(NOW + timedelta(days=begin))
        .not_valid_after(NOW + timedelta(days=end))
    )
    for extension in extensions:
        critical = isinstance(extension, tuple)
        builder = builder.add_extension(
            extension[0] if isinstance(extension, tuple) else extension, critical=critical
        )
    if isinstance(signing_key, ed25519.Ed25519PrivateKey):
        return CertificateWithKey(builder.sign(signing_key, None), key)
    digest = digest or hashes.SHA256()
    rsa_padding = padding.PSS(padding.MGF1(digest), padding.PSS.DIGEST_LENGTH) if pss else None
    return CertificateWithKey(builder.sign(signing_key, digest, rsa_padding=rsa_padding), key)


def _to_name(name: str | x509.Name) -> x509.Name:
    if isinstance(name, x509.Name):
        return name
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def leaf(
    issuer: CertificateWithKey,
    *extensions: Extension,
    names: Iterable[str] = (ADDRESS, "localhost"),
    usages: Iterable[x509.ObjectIdentifier] = (SERVER, CLIENT),
    name: str | x509.Name = "etcd-1",
    **options: Any,
) -> CertificateWithKey:
    """Create a member's certificate, valid except for the arguments."""
    all_extensions: list[Extension] = [x509.SubjectAlternativeName(map(general_name, names))]
    if usages := tuple(usages):
        all_extensions.append(x509.ExtendedKeyUsage(usages))
    return make(name, issuer, *all_extensions, *extensions, **options)


def replace_text(
    pair: CertificateWithKey, issuer: CertificateWithKey, old: bytes, new: bytes
) -> str:
    """Replace bytes of a certificate by as many others, sign it with ECDSA, and return the PEM."""
    assert len(old) == len(new)
    signed = pair.certificate.tbs_certificate_bytes.replace(old, new)
    assert new in signed
    signature = issuer.key.sign(signed, ec.ECDSA(hashes.SHA256()))
    algorithm = bytes.fromhex("300a06082a8648ce3d040302")
    body = signed + algorithm + bytes([3, len(signature) + 1, 0]) + signature
    der = b"\x30\x82" + len(body).to_bytes(2, "big") + body
    return ssl.DER_cert_to_PEM_cert(der)


def over_sha1(pair: CertificateWithKey, issuer: CertificateWithKey) -> CertificateWithKey:
    """Sign a certificate again with SHA-1, which `cryptography` no longer supports.

    Both keys are RSA: there, the identifiers of the two algorithms differ in one byte.
    """
    sha256, sha1 = (bytes.fromhex(f"06092a864886f70d0101{suffix}") for suffix in ("0b", "05"))
    der = pair.certificate.public_bytes(Encoding.DER)
    signed = pair.certificate.tbs_certificate_bytes.replace(sha256, sha1)
    signature = issuer.key.sign(signed, padding.PKCS1v15(), hashes.SHA1())
    head, tail = der[:4], der[4 + len(signed) : -len(signature)].replace(sha256, sha1)
    return CertificateWithKey(
        x509.load_der_x509_certificate(head + signed + tail + signature), pair.key
    )
