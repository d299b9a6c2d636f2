"""Read the CAs of a running cluster, and test that its members accept what they sign."""

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from imagegen.base.files import write_new_file
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ProblemsError,
    Severity,
    create_warning,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.client import messages
from imagegen.client.client import Caller
from imagegen.client.errors import Cause, DeniedError, UnreachableError
from imagegen.cluster.identity import MemberAdopted
from imagegen.health.revocation_check import accepts_certificate
from imagegen.operations.adopt.auto_tls import explain_auto_tls, uses_auto_tls
from imagegen.pki import pem
from imagegen.pki.import_files import read_pem_file
from imagegen.pki.imported_certificates import read_imports
from imagegen.pki.model import CLIENT_CA, PEER_CA, CertificateAuthority, Leaf, Pki, Role
from imagegen.pki.passphrase import Passphrase, get_known
from imagegen.pki.sign import PROBE, Signer
from imagegen.specification.model import Import, ImportedCa, PkiSpec, Spec

#: What to do if a port rejects a certificate that the store's CA has signed.
_REJECTED_HINTS = {
    Role.SERVER: "Add the CA that matches --ca-key to the member's ETCD_TRUSTED_CA_FILE, remove "
    "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME if it is set, and restart the member. Also check its clock",
    Role.PEER: "If peer certificates use a separate CA, pass it with --peer-ca and --peer-ca-key."
    " Otherwise add the CA that matches --ca-key to the member's ETCD_PEER_TRUSTED_CA_FILE,"
    " remove ETCD_PEER_CERT_ALLOWED_CN and ETCD_PEER_CERT_ALLOWED_HOSTNAME, and restart the"
    " member",
}
#: What to do if new members and clients would reject the certificate of a port.
_UNTRUSTED_HINTS = {
    Role.SERVER: "Include the CA of every member's server certificate in the --ca file. The"
    " member's certificate must also be valid for the host in this URL",
    Role.PEER: "If peers have their own CA, pass it with --peer-ca and --peer-ca-key. The "
    "member's peer certificate must also contain the member's IP address",
}


@frozen
class CaFiles:
    """The files of a CA. ``certificate`` may contain further CAs that members have to trust."""

    certificate: Path
    key: Path


def read_authorities(
    spec: Spec, ca: CaFiles, peer_ca: CaFiles | None, *, now: datetime, passphrase: Passphrase
) -> Pki:
    """Return a PKI with only these CAs and their keys. They get the checks of `pki.imports`."""
    imports = Import(ca=_as_import(ca), peer_ca=_as_import(peer_ca) if peer_ca else None)
    imported, problems = read_imports(
        replace(spec, pki=PkiSpec(imports=imports)), Path(), now=now, passphrase=passphrase
    )
    raise_errors(
        replace(problem, where=_name_option(problem.where))
        for problem in problems
        if problem.severity is Severity.ERROR
    )
    assert imported  # tells mypy that the spec has imports
    assert imported.ca  # tells mypy that a CA without errors was read
    return Pki(
        ca=_prepare_for_store(imported.ca, CLIENT_CA, passphrase),
        peer_ca=_prepare_for_store(imported.peer_ca or imported.ca, PEER_CA, passphrase),
        members={},
    )


def _as_import(files: CaFiles) -> ImportedCa:
    return ImportedCa(certificate=str(files.certificate), key=str(files.key))


def _name_option(where: str) -> str:
    """Return the option for a setting, such as --peer-ca-key for pki.imports.peer_ca.key."""

    def format_option(match: re.Match[str]) -> str:
        return f"--{match[1].replace('_', '-')}{'-key' if match[2] == 'key' else ''}"

    return re.sub(r"^pki\.imports\.(\w+)\.(\w+)", format_option, where)


def _prepare_for_store(
    authority: CertificateAuthority, name: str, passphrase: Passphrase
) -> CertificateAuthority:
    """Return the CA with its key as the store keeps it: encrypted if there is a passphrase.

    New members trust the whole file, like the old ones.
    """
    try:
        key = Signer(authority, passphrase).key
    except ImagegenError as error:
        raise ProblemsError(
            [replace(problem, where=_name_option(problem.where)) for problem in error.problems]
        ) from None
    source = authority.external_key
    original = read_pem_file(source.folder, source.file, name) if source and source.file else None
    key_pem = pem.encode_private_key(key, pem.choose_passphrase(get_known(passphrase), [original]))
    return CertificateAuthority(name=name, certificate_pem=authority.chain_pem, key_pem=key_pem)


@contextmanager
def open_test_callers(
    caller: Caller, pki: Pki, *, now: datetime, passphrase: Passphrase
) -> Iterator[dict[Role, Caller]]:
    """Yield a caller for each port, with a new certificate from the CA of that port.

    The certificates have no SANs, because etcd would compare them with this machine's address.
    """
    leaf = Leaf(owner=PROBE, role=Role.CLIENT, common_name=PROBE, days=1)
    with TemporaryDirectory(prefix="imagegen-") as folder:
        callers = {}
        for role in (Role.SERVER, Role.PEER):
            authority, key = pki.get_authority_of(role), pem.KEY_MAKERS["ecdsa-p256"]()
            ca, certificate, key_file = (Path(folder, f"{role}-{n}") for n in ("ca", "crt", "key"))
            write_new_file(ca, authority.certificate_pem.encode())
            write_new_file(certificate, Signer(authority, passphrase).sign(leaf, key, now).encode())
            write_new_file(key_file, pem.encode_private_key(key).encode())
            callers[role] = replace(
                caller, ca=ca, certificate=certificate, key=key_file, login=None
            )
        yield callers


def check_trust(callers: dict[Role, Caller], members: Iterable[MemberAdopted]) -> list[Problem]:
    """Return an error for each port that would not work with new members; a warning if unknown."""
    tasks = [
        partial(_check_port, callers[role], member.name, role, url)
        for member in members
        for role, url in ((Role.SERVER, member.client_url), (Role.PEER, member.peer_url))
    ]
    caller = callers[Role.SERVER]
    problems = caller.clock.run_concurrently(tasks, within=10 * caller.timeout)
    return sorted(filter(None, problems), key=lambda problem: problem.hint)


def _check_port(caller: Caller, name: str, role: Role, url: str) -> Problem | None:
    try:
        if accepts_certificate(caller, url, role):
            return None
    except UnreachableError as error:
        reason = error.problems[0].what
        if error.cause is Cause.SERVER_CERTIFICATE:
            if uses_auto_tls(url, caller):
                return explain_auto_tls(f"{name} {url}")
            return Problem(where=f"{name} {url}", what=reason, hint=_UNTRUSTED_HINTS[role])
        message = f"cannot tell whether this port accepts newly issued certificates: {reason}"
        hint = (
            "Start the member if it is down. New members must be able to reach its client and"
            " peer ports"
        )
        return create_warning(f"{name} {url}", message, hint)
    message = (
        "rejects a test certificate signed by the CA you provided, so it would also reject new"
        " members"
    )
    return Problem(
        where=f"{name} {url}", what=message, hint=_REJECTED_HINTS[role], kind="certificate-rejected"
    )


def has_authentication(caller: Caller, endpoint: str) -> bool:
    """Tell whether etcd's authentication is enabled: it then denies a test caller its users."""
    try:
        with caller.connect(endpoint) as etcd:
            etcd.call(messages.USER_LIST, messages.EmptyMessage())
    except DeniedError:
        return True
    return False
