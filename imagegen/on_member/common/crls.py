"""Run the openssl program, and check CRLs with it. Every seed has this, unlike `openssl`."""

from __future__ import annotations

import base64
import re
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


def list_certificates(text: bytes) -> list[bytes]:
    """Return each certificate of a PEM file, without private keys and other text."""
    return [match[0] + b"\n" for match in PEM_CERTIFICATE.finditer(text)]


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
