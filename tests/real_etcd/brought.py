"""Create certificates of an operator's own CA without imagegen, with cfssl's file names."""

from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from tests.pki.chains import key_usage

SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH


class BroughtCa:
    """A CA of the operator; NAME.pem and NAME-key.pem are in the folder."""

    #: How long before their creation its certificates are valid.
    backdated = timedelta(minutes=5)

    def __init__(self, folder: Path, name: str = "ca", *, subject: str = "") -> None:
        self.folder = folder
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.subject = _common_name(f"the operator's {subject or name}")
        constraints = x509.BasicConstraints(ca=True, path_length=None)
        usage = key_usage("key_cert_sign", "crl_sign")
        identifier = x509.SubjectKeyIdentifier.from_public_key(self.key.public_key())
        self._write(name, self.key, self.subject, constraints, usage, identifier)

    def issue(
        self,
        name: str,
        *,
        usages: Iterable[x509.ObjectIdentifier],
        names: Iterable[str] = (),
        addresses: Iterable[str] = (),
        common_name: str = "",
        keeps_key: bool = False,
    ) -> None:
        """Create NAME.pem and NAME-key.pem. By default, NAME is also the common name."""
        extensions: list[x509.ExtensionType] = [
            x509.ExtendedKeyUsage(usages),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()),
        ]
        sans = [
            *(x509.DNSName(dns_name) for dns_name in names),
            *(x509.IPAddress(ip_address(address)) for address in addresses),
        ]
        if sans:
            extensions.append(x509.SubjectAlternativeName(sans))
        key = ec.generate_private_key(ec.SECP256R1())
        if keeps_key:
            key = load_pem_private_key((self.folder / f"{name}-key.pem").read_bytes(), None)
        self._write(name, key, _common_name(common_name or name), *extensions)

    def _write(
        self,
        name: str,
        key: ec.EllipticCurvePrivateKey,
        subject: x509.Name,
        *extensions: x509.ExtensionType,
    ) -> None:
        now = datetime.now(UTC)
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self.subject)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - self.backdated)
            .not_valid_after(now + timedelta(days=365))
        )
        for extension in extensions:
            is_critical = isinstance(extension, x509.BasicConstraints)
            builder = builder.add_extension(extension, critical=is_critical)
        certificate = builder.sign(self.key, hashes.SHA256())
        (self.folder / f"{name}.pem").write_bytes(certificate.public_bytes(Encoding.PEM))
        (self.folder / f"{name}-key.pem").touch(0o600)
        (self.folder / f"{name}-key.pem").write_bytes(
            # In SEC1 format, as cfssl writes it; imagegen converts it to PKCS#8.
            key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
        )


def _common_name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])
