"""Decide whether a published certificate or CRL may replace the installed one.

The web server is not trusted, and etcd may not be running: these checks must be complete.
"""

from __future__ import annotations

import time
from pathlib import Path

from imagegen.on_member.common.certificates import is_combined, read_file
from imagegen.on_member.common.openssl import (
    is_exact,
    is_intact_certificate,
    is_key_of,
    is_signed_crl,
    is_trusted,
    list_certificates,
    parse_date,
    read_crl_field,
    read_field,
    read_names,
)

#: The path of a certificate or CRL, of its CA, and of a certificate's key.
Files = dict[str, str]


class RejectedError(Exception):
    """A published file cannot be used. The message becomes the metric label `reason`."""


def is_newer_certificate(new: bytes, present: Files) -> bool:
    """Check that a certificate fits this member; tell whether it is newer, or repairs the file."""
    path, key_path = Path(present["path"]), Path(present["key"])
    if is_combined(path, key_path):
        raise RejectedError("key")  # a script is replacing the key, or was interrupted
    if not is_intact_certificate(new):
        raise RejectedError("file")
    if not is_key_of(new, read_file(key_path)):
        raise RejectedError("key")
    if read_expiry(new) < time.time():
        raise RejectedError("expired")
    if not all(
        is_trusted(new, present["ca"], "-purpose", use) for use in ("sslserver", "sslclient")
    ):
        raise RejectedError("ca")
    old = read_file(path)
    if not is_intact_certificate(old):
        return True
    if not read_names(old) <= read_names(new):
        raise RejectedError("names")
    # After the renewal of a CA, the new certificate would only hide that this member's CA expires.
    ca_expiry = max(map(read_expiry, list_certificates(read_file(present["ca"]))), default=0)
    if ca_expiry <= read_expiry(old) < read_expiry(new):
        raise RejectedError("ca-expires")
    return is_newer(read_expiry(old), read_expiry(new))


def is_newer_crl(new: bytes, present: Files) -> bool:
    """Check that a CRL is from this member's CA; tell whether it is newer, or repairs the file."""
    if not is_exact("crl", new):
        raise RejectedError("file")
    if not is_signed_crl(new, present["ca"]):
        raise RejectedError("ca")
    old = read_file(present["path"])
    if not is_exact("crl", old) or not is_signed_crl(old, present["ca"]):
        return True
    return is_newer(read_crl_number(old), read_crl_number(new))


def is_newer(old: float, new: float) -> bool:
    """Compare two versions of a file. Raise RejectedError if the new version is older."""
    if new < old:
        raise RejectedError("older")
    return new > old


def read_expiry(certificate: bytes) -> float:
    """Return when a certificate expires; 0 if etcd cannot read it."""
    is_intact = is_intact_certificate(certificate)
    return parse_date(read_field(certificate, "-enddate")) if is_intact else 0


def read_crl_number(crl: bytes) -> int:
    """Return the number of a CRL; 0 if it has none."""
    number = read_crl_field(crl, "-crlnumber")
    return int(number, 16) if number.startswith("0x") else 0
