"""Read and write certificates and private keys as PEM text."""

import re
import warnings
from base64 import b64decode
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from functools import lru_cache, partial
from ipaddress import IPv4Address, IPv6Address

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
    load_ssh_private_key,
)
from cryptography.x509.oid import NameOID

from imagegen.base.values import frozen
from imagegen.pki.key_encryption import encrypt_key
from imagegen.pki.passphrase import GivenPassphrase, Passphrase, SecretFile, list_candidates
from imagegen.specification.setting_types import Address

type San = str | Address
type PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey
type PublicKey = rsa.RSAPublicKey | ec.EllipticCurvePublicKey | ed25519.Ed25519PublicKey

KEY_MAKERS: Mapping[str, Callable[[], PrivateKey]] = {
    "ecdsa-p256": partial(ec.generate_private_key, ec.SECP256R1()),
    "ecdsa-p384": partial(ec.generate_private_key, ec.SECP384R1()),
    "ed25519": ed25519.Ed25519PrivateKey.generate,
    "rsa-2048": partial(rsa.generate_private_key, 65537, 2048),
    "rsa-3072": partial(rsa.generate_private_key, 65537, 3072),
    "rsa-4096": partial(rsa.generate_private_key, 65537, 4096),
}

#: Base64 of "openssh-key-v1" and the cipher "none".
_PLAIN_OPENSSH = "b3BlbnNzaC1rZXktdjEAAAAABG5vbmU"
_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----.*?-----END \1-----", re.DOTALL)


#: What etcd accepts in texts: PrintableString, IA5String, and the e-mail addresses, DNS names and
#: URIs of subjectAltName.
_PRINTABLE = 0x13
_TEXT_TYPES = {
    _PRINTABLE: re.compile(rb"[A-Za-z0-9 '()+,./:=?*&-]*"),
    **dict.fromkeys((0x16, 0x81, 0x82, 0x86), re.compile(rb"[\x00-\x7f]*")),
}

# cryptography warns of names that are too long and of unusual serial numbers whenever it reads a
# certificate. etcd accepts the names, and certificate_rules.py reports the serial numbers.
warnings.filterwarnings("ignore", "Attribute's length must be|Parsed a serial number")

#: End of the file names of private keys.
KEY_ENDING = "-key.pem"
#: What to do about a key that cannot be decrypted.
UNLOCK_HINT = "pass the correct passphrase with --ca-passphrase-file or IMAGEGEN_CA_PASSPHRASE"


def name_certificate_file(pair: str) -> str:
    """Return the name of the certificate file of a pair."""
    return f"{pair}.pem"


def name_key_file(pair: str) -> str:
    """Return the name of the private key file of a pair."""
    return f"{pair}{KEY_ENDING}"


def _find_blocks(text: str, kind: str) -> list[bytes]:
    """Return the PEM blocks whose label ends with ``kind``. There is at least one."""
    blocks = [(block[1].lower(), block[0].encode()) for block in _BLOCK.finditer(text)]
    if not blocks:
        is_cut = "-----BEGIN " in text
        raise ValueError("is a truncated PEM file" if is_cut else "is not PEM")
    matching = [block for label, block in blocks if label.endswith(kind)]
    if not matching:
        labels = ", ".join(dict.fromkeys(label for label, _ in blocks))
        raise ValueError(f"does not contain a {kind}, only: {labels}")
    return matching


class InvalidTextError(ValueError):
    """A certificate has a string with characters that its ASN.1 type does not allow."""

    def __init__(self, text: str, reader: str) -> None:
        super().__init__(
            f"contains a certificate that {reader} cannot read: the string {text!r} has characters"
            " that are invalid for its ASN.1 type"
        )


def _find_invalid_text(block: bytes) -> tuple[str, str] | None:
    """Return a string in a certificate that its type forbids, and the program that rejects it."""
    found = None
    with suppress(ValueError, IndexError):
        der = b64decode(b"".join(block.split(b"\n")[1:-1]))
        # A certificate is a sequence. Without its beginning, other data can look like a text.
        for kind, value in _list_texts(der) if der.startswith(b"\x30") else ():
            text = value.decode("utf-8", errors="replace")
            if not _TEXT_TYPES[kind].fullmatch(value):
                return text, "etcd"
            if kind == _PRINTABLE and re.search(rb"[&*]", value):
                found = text, "imagegen"  # etcd accepts these two characters, cryptography does not
    return found


def _list_texts(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and value of each string in a DER certificate, including subjectAltName."""
    position, is_san = 0, False
    while position < len(der):
        kind, size, start = der[position], der[position + 1], position + 2
        if size & 0x80:
            start += size & 0x7F
            size = int.from_bytes(der[position + 2 : start], "big")
        value, position = der[start : start + size], start + size
        if position > len(der):
            raise ValueError("incomplete")  # the value is longer than the data
        if kind & 0x20 or (is_san and kind == 0x04):  # contains other values
            yield from _list_texts(value)
        elif kind in _TEXT_TYPES:
            yield kind, value
        is_san = is_san or (kind == 0x06 and value == b"\x55\x1d\x11")


@lru_cache(maxsize=64)  # one status check reads the same few texts a hundred times
def parse_certificates(text: str) -> tuple[x509.Certificate, ...]:
    """Parse the certificates of a PEM text.

    Raises:
        ValueError: the text does not contain certificates, or one cannot be decoded.
    """
    encoded = _find_blocks(text, "certificate")
    try:
        certificates = tuple(map(x509.load_pem_x509_certificate, encoded))
        for certificate in certificates:
            # cryptography decodes these fields on first access. Access them now, to detect errors
            # early.
            _ = (certificate.extensions, certificate.subject, certificate.issuer)
            _ = (certificate.public_key(), certificate.signature_hash_algorithm)
    except Exception:  # cryptography raises InternalError for some of OpenSSL's errors
        for block in encoded:
            if invalid := _find_invalid_text(block):
                raise InvalidTextError(*invalid) from None
        raise ValueError("contains a certificate that cannot be decoded") from None
    return certificates


def parse_private_key(text: str, passphrase: Passphrase = None) -> PrivateKey:
    """Parse the private key of a PEM text, in PKCS#8, SEC1, PKCS#1 or OpenSSH's format.

    Raises:
        ValueError: there is no key, or it cannot be decoded. The message never quotes the text.
    """
    encoded = _find_blocks(text, "private key")
    load = load_ssh_private_key if b"BEGIN OPENSSH" in encoded[0] else load_pem_private_key
    failure = "contains an encrypted private key"
    for candidate in list_candidates(passphrase) if is_encrypted(text) else [None]:
        try:
            key = load(encoded[0], candidate)
            break
        except Exception:  # cryptography raises InternalError for some of OpenSSL's errors
            reason = "decoded" if candidate is None else "decrypted with this passphrase"
            failure = f"contains a private key that cannot be {reason}"
    else:
        if is_encrypted(text) and isinstance(passphrase, SecretFile) and not passphrase.is_text:
            failure += f", and {passphrase.where} is not UTF-8 text"
        raise ValueError(failure)
    if isinstance(key, rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey):
        return key
    raise ValueError("contains a private key that is not RSA, ECDSA or Ed25519")


def choose_passphrase(passphrase: GivenPassphrase, keys: Iterable[str | None]) -> bytes | None:
    """Return the bytes with which to encrypt a new key, so that it opens like these ``keys``."""
    if not isinstance(passphrase, SecretFile):
        return passphrase
    for key in filter(is_encrypted, filter(None, keys)):
        for candidate in passphrase.list_candidates():
            with suppress(ValueError):
                parse_private_key(key, candidate)
                return candidate
    return passphrase.decode()


def is_encrypted(text: str) -> bool:
    """Return whether a private key in the text is encrypted (PKCS#8, OpenSSL's old format, SSH)."""
    _, is_openssh, body = text.partition("-----BEGIN OPENSSH PRIVATE KEY-----")
    return (
        "-----BEGIN ENCRYPTED PRIVATE KEY-----" in text
        or "Proc-Type: 4,ENCRYPTED" in text
        or (bool(is_openssh) and not body.lstrip().startswith(_PLAIN_OPENSSH))
    )


def encode_certificates(certificates: Iterable[x509.Certificate]) -> str:
    """Encode certificates as PEM text."""
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in certificates)


def parse_revoked_serials(crl_pem: str | None) -> Mapping[int, datetime]:
    """Return the serial numbers in a CRL with their revocation dates. Without a CRL, return none.

    Raises:
        ValueError: the CRL cannot be decoded.
    """
    if crl_pem is None:
        return {}
    entries = x509.load_pem_x509_crl(crl_pem.encode())
    return {entry.serial_number: entry.revocation_date_utc for entry in entries}


def convert_crl_to_der(crl_pem: str) -> bytes:
    """Convert a CRL to DER, because etcd 3.6 and later do not accept PEM."""
    return x509.load_pem_x509_crl(crl_pem.encode()).public_bytes(Encoding.DER)


def encode_private_key(key: PrivateKey, passphrase: bytes | None = None) -> str:
    """Encode a private key as PKCS#8 in PEM."""
    if passphrase:
        plain = key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
        return encrypt_key(plain, passphrase)
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


@frozen
class CertificateSummary:
    """The main fields of a certificate, for tables and manifests."""

    serial: int
    common_name: str
    not_before: datetime
    not_after: datetime
    sans: tuple[str, ...]


def extract_certificates(text: str) -> str:
    """Return only the certificates of a PEM text, without any text around them."""
    return encode_certificates(parse_certificates(text))


@lru_cache(maxsize=64)
def describe_certificate(certificate_pem: str) -> CertificateSummary:
    """Return the main fields of the first certificate in a PEM text.

    Raises:
        ValueError: there is no certificate that can be decoded.
    """
    try:
        # Most of these certificates were just signed, so decode only the fields that are needed.
        certificate = x509.load_pem_x509_certificate(certificate_pem.encode())
        return CertificateSummary(
            serial=certificate.serial_number,
            common_name=get_common_name(certificate),
            not_before=certificate.not_valid_before_utc,
            not_after=certificate.not_valid_after_utc,
            sans=tuple(map(str, get_sans(certificate))),
        )
    except Exception:  # cryptography raises InternalError for some of OpenSSL's errors
        raise ValueError("does not contain a readable certificate") from None


def get_key_algorithm(key: object) -> str:
    """Return the algorithm of a public key, in the notation of ``pki.algorithm`` if possible."""
    if isinstance(key, rsa.RSAPublicKey):
        return f"rsa-{key.key_size}"
    if isinstance(key, ec.EllipticCurvePublicKey):
        names = {"secp256r1": "ecdsa-p256", "secp384r1": "ecdsa-p384"}
        return names.get(key.curve.name, key.curve.name)
    return "ed25519" if isinstance(key, ed25519.Ed25519PublicKey) else "unsupported"


def get_common_name(certificate: x509.Certificate) -> str:
    """Return the common name of the subject, or an empty text."""
    names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(names[0].value) if names else ""


def get_sans(certificate: x509.Certificate) -> list[San]:
    """Return the DNS names and IP addresses. etcd ignores other names."""
    extension = get_extension(certificate, x509.SubjectAlternativeName)
    if extension is None:
        return []
    addresses = extension.get_values_for_type(x509.IPAddress)
    return [
        *(name.lower() for name in extension.get_values_for_type(x509.DNSName)),
        *(address for address in addresses if isinstance(address, IPv4Address | IPv6Address)),
    ]


def get_extension[Extension: x509.ExtensionType](
    certificate: x509.Certificate, kind: type[Extension]
) -> Extension | None:
    """Return the value of an extension, or None if the certificate does not have it."""
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None
