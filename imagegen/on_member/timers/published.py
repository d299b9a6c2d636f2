"""Decide whether a published certificate or CRL may replace the installed one.

The web server is not trusted, and etcd may not be running: these checks must be complete.
"""

from __future__ import annotations

import time
from collections.abc import Iterable
from pathlib import Path
from tempfile import NamedTemporaryFile

from imagegen.on_member.common.certificates import is_combined, read_file
from imagegen.on_member.common.crls import is_exact, is_signed_crl, list_certificates, read_crl_name
from imagegen.on_member.common.going_back import (
    is_issued_earlier,
    is_revoked,
    list_lost_revocations,
    read_start,
)
from imagegen.on_member.common.openssl import (
    is_intact_certificate,
    is_key_of,
    is_trusted,
    parse_date,
    read_crl_field,
    read_field,
    read_names,
)

#: The path of a certificate or CRL, of its CA, and of a certificate's key. The certificate of a
#: client also has its purposes.
Files = dict[str, str]


class RejectedError(Exception):
    """A published file cannot be used. The message becomes the metric label `reason`."""


def choose_certificate(published: bytes, present: Files, crls: Iterable[str]) -> bytes | None:
    """Return what to install from a published file. None means that the member is up to date."""
    path, key_path = Path(present["path"]), Path(present["key"])
    if is_combined(path, key_path):
        raise RejectedError("key")  # a script is replacing the key, or was interrupted
    if not is_intact_certificate(published):
        raise RejectedError("file")
    new, old = remove_extra_certificates(published, present["ca"]), read_file(path)
    check_usable(new, present, crls)
    if not is_intact_certificate(old):
        return new
    if read_field(new, "-serial") != read_field(old, "-serial"):
        return new if is_newer_certificate(new, old, present["ca"]) else None
    # The certificate is the same, but the installed file may have too many CAs, or too few.
    count, needed = len(list_certificates(old)), len(list_certificates(new))
    has_extra = count > len(list_certificates(remove_extra_certificates(old, present["ca"])))
    return new if published != old and (has_extra or count < needed) else None


def remove_extra_certificates(text: bytes, ca: str) -> bytes:
    """Return the first certificate of a file, with the CAs that lead from it to the member's CA.

    etcd rejects a connection if any certificate that it receives is revoked, even an unrelated one.
    """
    certificates = list_certificates(text)
    for length, (child, parent) in enumerate(zip(certificates, certificates[1:]), start=1):
        is_next = read_field(child, "-issuer") == read_field(parent, "-subject")
        if is_root(child) or not is_next or not is_trusted(b"".join(certificates[length:]), ca):
            return b"".join(certificates[:length])
    return b"".join(certificates)


def check_usable(new: bytes, present: Files, crls: Iterable[str]) -> None:
    """Check that this member can present a certificate, and that the others would accept it."""
    if not is_key_of(new, read_file(present["key"])):
        raise RejectedError("key")
    if read_expiry(new) < time.time():
        raise RejectedError("expired")
    purposes = present.get("purposes", "sslserver sslclient").split()
    if not all(is_trusted(new, present["ca"], "-purpose", purpose) for purpose in purposes):
        raise RejectedError("ca")
    if is_revoked(new, crls):
        raise RejectedError("revoked")


def is_newer_certificate(new: bytes, old: bytes, ca: str) -> bool:
    """Check that a certificate can follow the installed one, and tell whether it is newer."""
    if not read_names(old) <= read_names(new):
        raise RejectedError("names")
    if is_issued_earlier(new, old):
        raise RejectedError("older")
    # After the renewal of a CA, the new certificate would only hide that this member's CA expires.
    ca_expiry = max(map(read_expiry, list_certificates(read_file(ca))), default=0)
    if ca_expiry <= read_expiry(old) < read_expiry(new):
        raise RejectedError("ca-expires")
    if read_start(new) > read_start(old):
        return True
    # Certificates of a new CA can start at the same time, because none is valid before its CA.
    if read_expiry(new) < read_expiry(old):
        raise RejectedError("older")
    return read_expiry(new) > read_expiry(old)


def is_newer_crl(new: bytes, present: Files, cluster: str) -> bool:
    """Check that a CRL is for this member; tell whether it is newer, or repairs the file."""
    if not is_exact("crl", new):
        raise RejectedError("file")
    if not is_from_signing_ca(new, present["ca"]):
        raise RejectedError("ca")
    path = Path(present["path"])
    old = read_file(path)
    # One CA can sign for both ports, and for several clusters.
    if read_crl_name(new) not in ("", f"{cluster}:{path.stem}"):
        raise RejectedError("other-crl")
    if not is_from_signing_ca(old, present["ca"]):
        return True  # it is damaged, or an earlier version has installed that of another CA
    if list_lost_revocations(new, old) or (read_crl_name(old) and not read_crl_name(new)):
        raise RejectedError("older")
    return bool(list_lost_revocations(old, new)) or not is_exact("crl", old)


def is_from_signing_ca(crl: bytes, ca: str) -> bool:
    """Tell whether a CA in a file has signed a CRL. The issuers of an intermediate do not count."""
    cas = list_certificates(read_file(ca))
    issuers = {read_field(c, "-issuer") for c in cas if not is_root(c)}
    signers = [*cas[:1], *(c for c in cas[1:] if read_field(c, "-subject") not in issuers)]
    with NamedTemporaryFile() as file:
        Path(file.name).write_bytes(b"".join(signers))
        return is_signed_crl(crl, file.name)


def is_root(certificate: bytes) -> bool:
    """Tell whether a certificate is its own issuer."""
    return read_field(certificate, "-subject") == read_field(certificate, "-issuer")


def read_expiry(certificate: bytes) -> float:
    """Return when a certificate expires; 0 if etcd cannot read it."""
    is_intact = is_intact_certificate(certificate)
    return parse_date(read_field(certificate, "-enddate")) if is_intact else 0


def read_crl_number(crl: bytes) -> int:
    """Return the number of a CRL; 0 if it has none."""
    number = read_crl_field(crl, "-crlnumber")
    return int(number, 16) if number.startswith("0x") else 0
