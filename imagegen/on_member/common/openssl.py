"""Read certificates and CRLs with the openssl program, because Python's library cannot."""

from __future__ import annotations

import base64
import re
import ssl
from pathlib import Path
from tempfile import TemporaryDirectory

from imagegen.on_member.common.crls import (
    PEM_CERTIFICATE,
    TRUST,
    is_exact,
    list_certificates,
    openssl,
)


def read_field(certificate: bytes, option: str) -> str:
    """Return a field of the first certificate, such as -serial; empty if it is unreadable."""
    return openssl(certificate, "x509", "-noout", option).strip().partition("=")[2]


def read_crl_field(crl: bytes, option: str) -> str:
    """Return a field of a CRL, such as -crlnumber; empty if it is unreadable."""
    return openssl(crl, "crl", "-inform", "DER", "-noout", option).strip().partition("=")[2]


def parse_date(text: str) -> float:
    """Convert a date of openssl to seconds since the epoch; 0 if it is missing."""
    return ssl.cert_time_to_seconds(text) if text.endswith("GMT") else 0


def read_names(certificate: bytes) -> set[str]:
    """Return the names and addresses in a certificate."""
    text = openssl(certificate, "x509", "-noout", "-ext", "subjectAltName")
    return set(re.findall(r"(?:DNS|IP Address):[^,\s]+", text))


def is_intact_certificate(text: bytes) -> bool:
    """Tell whether etcd can read every certificate in a file. It reads only PEM."""
    blocks = PEM_CERTIFICATE.findall(text)
    try:
        certificates = [base64.b64decode(b"".join(part.split()), validate=True) for part in blocks]
    except ValueError:
        return False
    is_complete = 0 < len(blocks) == text.count(b"-----") / 4
    return is_complete and all(is_exact("x509", der) for der in certificates)


def is_key_of(certificate: bytes, key: bytes) -> bool:
    """Tell whether a certificate is for this private key."""
    public_key = openssl(certificate, "x509", "-noout", "-pubkey")
    return bool(public_key) and public_key == openssl(key, "pkey", "-pubout", "-passin", "pass:")


def is_trusted(certificate: bytes, ca: str | Path, *options: str) -> bool:
    """Tell whether a certificate is valid now, and leads to a CA in this file."""
    with TemporaryDirectory() as folder:
        chain = Path(folder, "chain.pem")
        chain.write_bytes(b"".join(list_certificates(certificate)))
        trust = (*TRUST, ca, "-partial_chain", "-untrusted", chain)
        return bool(openssl(b"", "verify", *options, *trust, chain))
