"""Check whether members reject revoked certificates, by connecting with a revoked certificate."""

from collections.abc import Container, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from cryptography import x509

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.base.timestamps import SOON
from imagegen.client.client import Caller, create_caller
from imagegen.client.direct import Dialer
from imagegen.client.errors import Cause, RefusedError, UnreachableError
from imagegen.cluster.adopted import REPLACE_THEM
from imagegen.health.cluster_state import ClusterState
from imagegen.pki.model import Pki, Role
from imagegen.pki.pem import name_certificate_file, name_key_file
from imagegen.session.expected import ExpectedCluster
from imagegen.store.generation import CRL, PEER_CRL, PEER_PROBE, PROBE
from imagegen.store.links import locate_files
from imagegen.store.migration import lacks_probe

#: The kind of problem for a member that accepts a revoked certificate at each port.
OUTDATED = {Role.SERVER: "outdated-crl", Role.PEER: "outdated-peer-crl"}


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
    expected: ExpectedCluster, state: ClusterState, dial: Dialer, *, now: datetime
) -> Iterator[Problem]:
    """Report expired CRLs, and as an error each member that accepts a revoked certificate.

    Only members that accept imagegen's client certificate are asked: a rejection by any other one
    proves nothing. The newest CRL of each port revokes a certificate that exists only for this
    check. Members log that they rejected it.
    """
    store, pki, members = expected.store_path, expected.stored.pki, state.own_probes
    client_urls = {probe.name: probe.client_url for probe in members}
    built = (probe for probe in members if probe.name not in expected.adopted)
    peer_urls = {probe.name: probe.member.peer_url for probe in built if probe.member}
    for port, name, pem, urls in (
        (Role.SERVER, CRL, pki.crl_pem, client_urls),
        (Role.PEER, PEER_CRL, pki.peer_crl_pem, peer_urls),
    ):
        if pem is None:
            continue
        yield from _check_expiry(store / name, pem, now)
        if lacks_probe(pki, port):
            message = (
                "was created by an earlier version of imagegen, so there is no way to check that"
                " the members use it"
            )
            # A name would also select the certificate that has replaced the revoked one.
            serial = min(pki.get_revoked_at(port))
            hint = (
                "To write a CRL that can be checked, name a certificate that is already revoked:"
                f" imagegen certs revoke SPEC --serial {serial:x}"
            )
            yield create_note(str(store / name), message, hint)
        else:
            revoked = _create_revoked_caller(store, pki, port, dial)
            yield from _check_members(revoked, urls, port, expected.adopted)


def _check_expiry(path: Path, pem: str, now: datetime) -> Iterator[Problem]:
    expiry = x509.load_pem_x509_crl(pem.encode()).next_update_utc
    if expiry and expiry - now < SOON:
        tense = "expired" if expiry < now else "expires"
        message = (
            f"{tense} on {expiry:%Y-%m-%d}; etcd keeps using a CRL after it expires, but other"
            " programs may reject it"
        )
        hint = (
            "A CRL expires with its CA, so first fix any `certificate-expiry` of the CA. Then run:"
            " imagegen certs renew SPEC"
        )
        yield create_warning(str(path), message, hint)


def _create_revoked_caller(store: Path, pki: Pki, port: Role, dial: Dialer) -> Caller:
    folder, pair = locate_files(store), PEER_PROBE if port is Role.PEER else PROBE
    return replace(
        create_caller(store),
        dial=dial,
        ca=folder / name_certificate_file(pki.get_authority_of(port).name),
        certificate=folder / name_certificate_file(pair),
        key=folder / name_key_file(pair),
    )


def _check_members(
    revoked: Caller, urls: Mapping[str, str], port: Role, adopted: Container[str]
) -> Iterator[Problem]:
    def check(url: str) -> bool | None:
        try:
            return accepts_certificate(revoked, url, port)
        except UnreachableError:
            return None

    with ThreadPoolExecutor(max(len(urls), 1)) as pool:
        results = dict(zip(urls, pool.map(check, urls.values()), strict=True))
    crl = "peer CRL" if port is Role.PEER else "CRL"
    for member, is_accepted in results.items():
        if is_accepted and member in adopted:
            message = "accepts revoked certificates, because old (adopted) members get no CRL"
            yield Problem(where=member, what=message, hint=REPLACE_THEM, kind=OUTDATED[port])
        elif is_accepted:
            message = f"accepts revoked certificates: its {crl} is out of date"
            hint = (
                "Install the newest CRL with `imagegen apply SPEC --ssh`. Without SSH, see"
                " `imagegen docs certificate-repair a-member-with-an-old-crl`."
            )
            yield Problem(where=member, what=message, hint=hint, kind=OUTDATED[port])
        elif is_accepted is None:
            message = f"did not answer, so its {crl} was not checked"
            yield create_note(member, message, "run `imagegen status SPEC` again")
