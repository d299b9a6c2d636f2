"""The rule for scripts and published files: nothing older or revoked replaces a member's file."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from imagegen.on_member.common.certificates import read_file
from imagegen.on_member.common.crls import list_certificates, read_revoked_serials
from imagegen.on_member.common.openssl import parse_date, read_field


def read_start(certificate: bytes) -> float:
    """Return the time from which a certificate is valid."""
    return parse_date(read_field(certificate, "-startdate"))


def is_issued_earlier(new: bytes, installed: bytes) -> bool:
    """Tell whether a certificate is older. Its expiry does not show that: lifetimes can change."""
    return read_start(new) < read_start(installed)


def is_revoked(chain: bytes, crls: Iterable[str | Path]) -> bool:
    """Tell whether one of these CRLs has a certificate of a chain. etcd compares all of them."""
    serials = {read_field(certificate, "-serial") for certificate in list_certificates(chain)}
    return any(serials & read_revoked_serials(read_file(crl)) for crl in crls)


def list_lost_revocations(new: bytes, installed: bytes) -> list[str]:
    """Return the serial numbers that the installed CRL has, and a new one lacks."""
    return sorted(read_revoked_serials(installed) - read_revoked_serials(new))
