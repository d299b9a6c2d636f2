"""Sign a member's certificate again, with changes that imagegen would not make."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID

from imagegen.pki.pem import parse_private_key


def sign_again(
    certificate: Path, store: Path, *, ca: str = "client-ca", days: float = 2000, **changes: str
) -> bytes:
    """Sign a certificate for the same key, with another CA, expiry date or name."""
    old = x509.load_pem_x509_certificate(certificate.read_bytes())
    issuer = x509.load_pem_x509_certificate((store / f"{ca}.pem").read_bytes())
    subject = old.subject
    if name := changes.get("common_name"):
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = (
        x509.CertificateBuilder()
        .issuer_name(issuer.subject)
        .subject_name(subject)
        .public_key(old.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(old.not_valid_before_utc)
        .not_valid_after(datetime.now(UTC) + timedelta(days=days))
    )
    for extension in old.extensions:
        value = extension.value
        if isinstance(value, x509.SubjectAlternativeName) and "dns_name" in changes:
            value = x509.SubjectAlternativeName([x509.DNSName(changes["dns_name"])])
        builder = builder.add_extension(value, extension.critical)
    key = parse_private_key((store / f"{ca}-key.pem").read_text())
    return builder.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
