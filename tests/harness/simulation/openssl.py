"""Answer the calls of imagegen.on_member.common.openssl. The real program takes 25 ms for each."""

from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_pem_private_key,
)

from imagegen.pki.chain import is_issued_by
from imagegen.pki.pem import get_common_name, get_extension, get_sans
from tests.harness.simulation.etcd import is_trusted, parse_leaf


def run_openssl(data: bytes, *arguments: str) -> tuple[int, bytes]:
    """Return the exit status and the output for this input."""
    try:
        output = _answer(data, *arguments)
    except OSError, ValueError:
        return 1, b""
    return int(not output), output.encode()


def _answer(data: bytes, *arguments: str) -> str:
    match arguments:
        case "x509", "-noout", *options:
            return _describe(parse_leaf(data), *options)
        case "pkey", "-pubout", *_:
            return _format_key(load_pem_private_key(data, None).public_key())
        case "verify", *options, "-CAfile", ca, "-partial_chain", "-untrusted", _, file:
            leaf, authorities = parse_leaf(Path(file).read_bytes()), Path(ca).read_bytes()
            if "-no_check_time" in options:
                issuers = x509.load_pem_x509_certificates(authorities)
                return "OK" * any(is_issued_by(leaf, issuer) for issuer in issuers)
            return "OK" * is_trusted(leaf, authorities)
        case "crl", *_, "-text":
            serials = (_format_serial(item.serial_number) for item in x509.load_der_x509_crl(data))
            return "".join(f"Serial Number: {serial}\n" for serial in serials)
        case "crl", *_, "-CAfile", ca:
            crl, issuers = (
                x509.load_der_x509_crl(data),
                x509.load_pem_x509_certificates(Path(ca).read_bytes()),
            )
            named = [item for item in issuers if item.subject == crl.issuer][:1]  # as openssl does
            return "verify OK" * any(crl.is_signature_valid(item.public_key()) for item in named)
    raise AssertionError(f"not simulated: openssl {' '.join(arguments)}")


def _describe(leaf: x509.Certificate, *options: str) -> str:
    match options:
        case ["-serial"]:
            return f"serial={_format_serial(leaf.serial_number)}\n"
        case ["-startdate"]:
            return f"notBefore={_format_date(leaf.not_valid_before_utc)}\n"
        case ["-enddate"]:
            return f"notAfter={_format_date(leaf.not_valid_after_utc)}\n"
        case ["-pubkey"]:
            return _format_key(leaf.public_key())
        case "-subject", "-nameopt", "sep_multiline":
            return f"subject=\n    CN={get_common_name(leaf)}\n"
        case "-ext", "subjectAltName":
            sans = get_sans(leaf)
            return ", ".join(f"{'DNS' if isinstance(s, str) else 'IP Address'}:{s}" for s in sans)
        case "-issuer", "-ext", "authorityKeyIdentifier":
            return f"{leaf.issuer}\n{get_extension(leaf, x509.AuthorityKeyIdentifier)}\n"
        case ["-text"]:
            is_rsa = isinstance(leaf.public_key(), RSAPublicKey)
            return f"Public Key Algorithm: {'rsaEncryption' if is_rsa else 'id-ecPublicKey'}\n"
    raise AssertionError(f"not simulated: openssl x509 {' '.join(options)}")


def _format_serial(number: int) -> str:
    return number.to_bytes((number.bit_length() + 7) // 8).hex().upper()


def _format_date(time: datetime) -> str:
    return f"{time:%b} {time.day:2} {time:%H:%M:%S %Y} GMT"


def _format_key(key: PublicKeyTypes) -> str:
    return key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
