"""Read certificates and CRLs with the openssl program, because Python's library cannot."""

from __future__ import annotations

import base64
import re
import ssl
import subprocess
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

#: Options with which openssl trusts only the file that follows them.
TRUST = ("-no-CApath", "-no-CAstore", "-CAfile")
PEM_CERTIFICATE = re.compile(
    rb"^-----BEGIN CERTIFICATE-----\r?\n([^-]+)-----END CERTIFICATE-----\r?$", re.MULTILINE
)


def openssl(data: bytes, *arguments: object) -> str:
    """Run openssl with this input; return its output, or an empty text if it fails."""
    command = ["openssl", *map(str, arguments)]
    done = subprocess.run(command, input=data, capture_output=True, check=False)
    return "" if done.returncode else (done.stdout or done.stderr).decode(errors="replace")


def read_field(certificate: bytes, option: str) -> str:
    """Return a field of the first certificate, such as -serial; empty if it is unreadable."""
    return openssl(certificate, "x509", "-noout", option).strip().partition("=")[2]


def read_crl_field(crl: bytes, option: str) -> str:
    """Return a field of a CRL, such as -crlnumber; empty if it is unreadable."""
    return openssl(crl, "crl", "-inform", "DER", "-noout", option).strip().partition("=")[2]


def parse_date(text: str) -> float:
    """Convert a date of openssl to seconds since the epoch; 0 if it is missing."""
    return ssl.cert_time_to_seconds(text) if text.endswith("GMT") else 0


def list_certificates(text: bytes) -> list[bytes]:
    """Return each certificate of a PEM file, without private keys and other text."""
    return [match[0] + b"\n" for match in PEM_CERTIFICATE.finditer(text)]


def read_names(certificate: bytes) -> set[str]:
    """Return the names and addresses in a certificate."""
    text = openssl(certificate, "x509", "-noout", "-ext", "subjectAltName")
    return set(re.findall(r"(?:DNS|IP Address):[^,\s]+", text))


def read_revoked_serials(crl: bytes) -> set[str]:
    """Return the serial numbers in a CRL."""
    text = openssl(crl, "crl", "-inform", "DER", "-noout", "-text")
    return set(re.findall(r"Serial Number: *(\w+)", text))


def read_crl_name(crl: bytes) -> str:
    """Return the name by which imagegen tells its CRLs apart. A CRL may lack one."""
    text = openssl(crl, "crl", "-inform", "DER", "-noout", "-text")
    name = re.search(r"URI:urn:imagegen:(\S+)", text)
    return name[1] if name else ""


def is_exact(kind: str, der: bytes) -> bool:
    """Tell whether the bytes are one certificate (x509) or CRL (crl), and nothing else.

    openssl ignores bytes after the end and tolerates other encodings; etcd does not.
    """
    lines = openssl(der, kind, "-inform", "DER").splitlines()
    return bool(lines) and base64.b64decode("".join(lines[1:-1])) == der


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


def is_signed_crl(crl: bytes, ca: str | Path) -> bool:
    """Tell whether a CA in this file has signed a CRL."""
    # Of several CAs with the same name, openssl would try only the first.
    with TemporaryDirectory() as folder, suppress(FileNotFoundError):
        single = Path(folder, "ca.pem")
        for certificate in list_certificates(Path(ca).read_bytes()):
            single.write_bytes(certificate)
            if "verify OK" in openssl(crl, "crl", "-inform", "DER", "-noout", *TRUST, single):
                return True
    return False
