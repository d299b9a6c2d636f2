"""Check whether members reject revoked certificates, by connecting with a revoked certificate."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from cryptography import x509

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.base.timestamps import SOON
from imagegen.live.client import Caller, create_caller
from imagegen.live.errors import Cause, RefusedError, UnreachableError
from imagegen.pki.model import Pki, Role
from imagegen.pki.pem import name_certificate_file, name_key_file
from imagegen.store.generation import CRL, PEER_CRL, PROBE
from imagegen.store.links import locate_files


def accepts_certificate(caller: Caller, url: str, role: Role, *, attempts: int = 3) -> bool:
    """Tell whether a member accepts the caller's certificate at its ``SERVER`` or ``PEER`` port.

    Try again if it does not answer in time: a busy member does not reject anything.
    """
    try:
        if role is Role.PEER:
            caller.fetch(url, "/members")
        else:
            with caller.connect(url) as etcd:
                etcd.fetch_status()
    except RefusedError:
        return True  # etcd rejected the request, but accepted the certificate
    except UnreachableError as error:
        if error.cause in (Cause.CLIENT_CERTIFICATE, Cause.DISCONNECTED):
            return False
        if attempts == 1 or not isinstance(error.__cause__, TimeoutError):
            raise
        return accepts_certificate(caller, url, role, attempts=attempts - 1)
    return True


def check_revocation_lists(
    store: Path, pki: Pki, client_urls: Mapping[str, str], *, now: datetime
) -> Iterator[Problem]:
    """Report expired CRLs, and members whose CRL is out of date.

    ``client_urls`` has the members that accept imagegen's client certificate: a rejection by any
    other member proves nothing. The newest CRL revokes a certificate that exists only for this
    check. Members log that they rejected it.
    """
    for name, pem in ((CRL, pki.crl_pem), (PEER_CRL, pki.peer_crl_pem)):
        expiry = x509.load_pem_x509_crl(pem.encode()).next_update_utc if pem else None
        if expiry and expiry - now < SOON:
            tense = "expired" if expiry < now else "expires"
            message = f"{tense} on {expiry:%Y-%m-%d}; etcd still uses it, other programs may not"
            hint = "renew it together with its CA: imagegen certs renew SPEC"
            yield create_warning(str(store / name), message, hint)
    if pki.crl_pem is None:
        return
    if pki.probe is None:
        message = "cannot be checked on the members: an earlier version of imagegen created it"
        hint = "Revoke a revoked client again: imagegen certs revoke SPEC --client NAME"
        yield create_note(str(store / CRL), message, hint)
        return
    folder = locate_files(store)
    certificate, key = folder / name_certificate_file(PROBE), folder / name_key_file(PROBE)
    revoked_caller = replace(create_caller(store), certificate=certificate, key=key)

    def check(url: str) -> bool | None:
        try:
            return accepts_certificate(revoked_caller, url, Role.SERVER)
        except UnreachableError:
            return None

    with ThreadPoolExecutor(max(len(client_urls), 1)) as pool:
        results = dict(zip(client_urls, pool.map(check, client_urls.values()), strict=True))
    for member, is_accepted in results.items():
        if is_accepted:
            message = "accepts revoked certificates: its CRL is out of date"
            hint = "Repeat `imagegen certs revoke`, then run its script on this member."
            yield create_warning(member, message, hint)
        elif is_accepted is None:
            message = "did not answer the check of its CRL"
            yield create_note(member, message, "run `imagegen status SPEC` again")
