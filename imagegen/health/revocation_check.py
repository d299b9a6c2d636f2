"""Check whether members reject revoked certificates, by connecting with a revoked certificate."""

from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.base.timestamps import SOON
from imagegen.client.client import Caller, create_caller
from imagegen.client.direct import Dialer
from imagegen.client.errors import Cause, RefusedError, UnreachableError
from imagegen.cluster.adopted import REPLACE_THEM
from imagegen.etcd.advisories import CRL_IGNORED, find_fixed_release
from imagegen.etcd.versions import Version
from imagegen.health.cluster_state import ClusterState
from imagegen.health.probe import MemberProbe
from imagegen.pki.certificate_checks import has_san
from imagegen.pki.model import Pki, Role
from imagegen.pki.pem import get_sans, name_certificate_file, name_key_file
from imagegen.session.expected import ExpectedCluster
from imagegen.store.generation import CRL, PEER_CRL, PEER_PROBE, PROBE
from imagegen.store.links import locate_files
from imagegen.store.migration import lacks_probe
from imagegen.store.store import parse_stored_certificate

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
    check. Members log that they rejected it. A rejection with another possible cause is reported
    as unknown.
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
            answers = _ask_members(revoked, urls, port)
            for member in (member for member in members if member.name in answers):
                yield from _judge_answer(expected, member, port, answers[member.name], now)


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


def _ask_members(revoked: Caller, urls: Mapping[str, str], port: Role) -> dict[str, bool | None]:
    """Return whether each member accepts the probe; None if it does not answer."""

    def check(url: str) -> bool | None:
        try:
            return accepts_certificate(revoked, url, port)
        except UnreachableError:
            return None

    with ThreadPoolExecutor(max(len(urls), 1)) as pool:
        return dict(zip(urls, pool.map(check, urls.values()), strict=True))


def _judge_answer(
    expected: ExpectedCluster,
    member: MemberProbe,
    port: Role,
    is_accepted: bool | None,
    now: datetime,
) -> Iterator[Problem]:
    name = member.name
    crl = "peer CRL" if port is Role.PEER else "CRL"
    if is_accepted:
        cause, hint = _explain_acceptance(expected, member, port, crl)
        message = f"accepts revoked certificates{cause}"
        yield Problem(where=name, what=message, hint=hint, kind=OUTDATED[port])
    elif is_accepted is None:
        message = f"did not answer, so its {crl} was not checked"
        yield create_note(name, message, "run `imagegen status SPEC` again")
    else:
        yield from _judge_rejection(expected, member, port, crl, now)


def _explain_acceptance(
    expected: ExpectedCluster, member: MemberProbe, port: Role, crl: str
) -> tuple[str, str]:
    """Return the end of the message for a member that accepts the probe, and the hint."""
    if member.name in expected.adopted:
        return ", because old (adopted) members get no CRL", REPLACE_THEM
    version = Version.parse(member.status.version) if member.status else None
    settings = expected.cluster.spec.etcd.settings
    if port is Role.SERVER and version and CRL_IGNORED.affects(version, settings):
        fixed = find_fixed_release([CRL_IGNORED], version)
        return (
            f", because etcd {version} ignores the CRL if {CRL_IGNORED.setting} is set",
            f"Upgrade to etcd {fixed} or newer. Or remove that setting from the spec, and run"
            " `imagegen apply SPEC --ssh`.",
        )
    return f": its {crl} is out of date", (
        "Install the newest CRL with `imagegen apply SPEC --ssh`. Without SSH, see"
        " `imagegen docs certificate-repair a-member-with-an-old-crl`."
    )


def _judge_rejection(
    expected: ExpectedCluster, member: MemberProbe, port: Role, crl: str, now: datetime
) -> Iterator[Problem]:
    """Yield a problem if a member would reject the probe whatever its CRL has."""
    pki = expected.stored.pki
    credential = pki.peer_probe if port is Role.PEER else pki.probe
    if not (chain := parse_stored_certificate(credential.certificate_pem if credential else "")):
        return
    probe, time = chain[0], now + (member.clock_skew or timedelta())
    setting = f"ETCD_{'PEER' if port is Role.PEER else 'CLIENT'}_CERT_ALLOWED_HOSTNAME"
    allowed = expected.cluster.spec.etcd.explicit_variables.get(setting, "").lower()
    names = [*map(str, get_sans(probe))]
    message = f"may accept revoked certificates: its {crl} cannot be tested, because"
    hint = "To compare that CRL with the store, run `imagegen diff SPEC --ssh`"
    if not probe.not_valid_before_utc <= time <= probe.not_valid_after_utc:
        message += " the test's certificate is not valid by the member's clock"
        yield create_warning(member.name, message, hint)
    elif allowed and not any(has_san(names, name) for name in allowed.split(",")):
        yield create_note(member.name, f"{message} {setting} rejects the test's certificate", hint)
