"""Make certificates as an operator's own CA would."""

from datetime import timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from imagegen.pki.pem import parse_certificates, parse_private_key
from tests.conftest import NOW

ADDRESSES = ("10.240.0.11", "10.240.0.12", "10.240.0.13")


SERVER, CLIENT = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH


class Maker:
    """Creates certificates with any extensions."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def certificate(
        self,
        name: str,
        *,
        signer: str | None = None,
        key: Any = None,
        ca: bool | None = False,
        pathlen: int | None = None,
        usages: tuple[x509.ObjectIdentifier, ...] | None = None,
        sans: tuple[str, ...] = (),
        days: int = 365,
        digest: Any = None,
        key_cert_sign: bool | None = None,
        common_name: str | None = None,
        key_form: PrivateFormat = PrivateFormat.PKCS8,
        digital_signature: bool = True,
        more: tuple[x509.ExtensionType, ...] = (),
        critical: bool = False,
    ) -> x509.Certificate:
        """Write NAME.pem and NAME-key.pem, signed by the CA in the files of ``signer``."""
        key = key or ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name or name)])
        issuer, signing_key = subject, key
        if signer:
            issuer = parse_certificates((self.folder / f"{signer}.pem").read_text())[0].subject
            signing_key = parse_private_key((self.folder / f"{signer}-key.pem").read_text())
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(issuer)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(NOW - timedelta(days=10))
            .not_valid_after(NOW + timedelta(days=days))
        )
        extensions: list[x509.ExtensionType] = [*more]
        if ca is not None:
            constraints = x509.BasicConstraints(ca=ca, path_length=pathlen)
            builder = builder.add_extension(constraints, critical=ca or critical)
        # Strict clients require these, and a CA's key usage.
        for identifier in (
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signing_key.public_key()),
        ):
            builder = builder.add_extension(identifier, critical=False)
        has_usual_usage = bool(ca) and key_cert_sign is None
        if has_usual_usage or key_cert_sign is not None or not digital_signature:
            extensions.append(
                x509.KeyUsage(
                    digital_signature=digital_signature,
                    content_commitment=False,
                    key_encipherment=True,
                    data_encipherment=False,
                    key_agreement=False,
                    key_cert_sign=has_usual_usage or bool(key_cert_sign),
                    crl_sign=has_usual_usage,
                    encipher_only=False,
                    decipher_only=False,
                )
            )
        if usages is not None:
            extensions.append(x509.ExtendedKeyUsage(usages))
        if sans:
            extensions.append(x509.SubjectAlternativeName(map(general_name, sans)))
        for extension in extensions:
            builder = builder.add_extension(extension, critical=critical)
        if digest is None and not isinstance(signing_key, ed25519.Ed25519PrivateKey):
            digest = hashes.SHA256()
        certificate = builder.sign(signing_key, digest)
        self.write(name, [certificate], key.private_bytes(Encoding.PEM, key_form, NoEncryption()))
        return certificate

    def write(self, name: str, certificates: list[x509.Certificate], key: bytes) -> None:
        pem = b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)
        (self.folder / f"{name}.pem").write_bytes(pem)
        key_path = self.folder / f"{name}-key.pem"
        key_path.touch(0o600)
        key_path.write_bytes(key)

    def member(self, name: str = "kubernetes", **changes: Any) -> x509.Certificate:
        """Create a pair that is valid for all members, except for the changes."""
        defaults = {
            "signer": "ca",
            "usages": (SERVER, CLIENT),
            "sans": (
                *ADDRESSES,
                "127.0.0.1",
                "::1",
                "localhost",
                *(f"icc-etcd-{n}" for n in "123"),
            ),
        }
        return self.certificate(name, **(defaults | changes))


def general_name(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(text))
    except ValueError:
        return x509.DNSName(text)
