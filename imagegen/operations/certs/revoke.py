"""Revoke certificates before they expire.

etcd reads a CRL at every handshake: ETCD_CLIENT_CRL_FILE on the client port, and ETCD_PEER_CRL_FILE
on the peer port. It compares only the serial number of each certificate that the client presents,
and ignores the CRL's signature, issuer and dates (client/pkg/transport, listener_tls.go, checkCRL).
If etcd cannot read or decode the CRL, it rejects every client. etcd reads the file's name only at
startup.

Open connections are not checked again, so the scripts end them.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import field, replace
from functools import partial
from pathlib import Path

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    create_note,
    create_warning,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.client.client import CallerFactory, create_caller
from imagegen.client.errors import NO_ROUTE_HINT
from imagegen.client.handshake import fetch_all_certificates
from imagegen.cluster.adopted import warn_of_missing_crl
from imagegen.cluster.cluster import Cluster
from imagegen.documents.member_files import FileKind
from imagegen.documents.output_names import REVOKE
from imagegen.etcd.advisories import CRL_IGNORED, find_fixed_release
from imagegen.operations.certs.certificate_selection import (
    RevocationEntry,
    RevocationRequest,
    select_certificates,
)
from imagegen.pki.chain import Chain
from imagegen.pki.leaves import plan_client_leaves
from imagegen.pki.model import DEFAULT_CLIENT, Credential, Pki, Role
from imagegen.pki.pem import KEY_MAKERS, encode_private_key, parse_certificates
from imagegen.pki.sign import Signer, update_crls
from imagegen.rollout.deployer import Deployer
from imagegen.rollout.member_update import MemberUpdate
from imagegen.rollout.plan import ChangePlan
from imagegen.rollout.scripts import plan_scripts
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.specification.model import Spec
from imagegen.store.migration import lacks_probe
from imagegen.store.runs import Run, Task, repeat_option

#: The etcd settings that name the CRL of each port.
CRL_SETTINGS = {Role.SERVER: "ETCD_CLIENT_CRL_FILE", Role.PEER: "ETCD_PEER_CRL_FILE"}


@frozen
class RevocationPlan(ResultWithProblems):
    """The CRLs and scripts of a revocation, whether planned or done."""

    cluster: Cluster
    pki: Pki = field(repr=False)
    #: All requested certificates, and the newly revoked certificates among them.
    entries: tuple[RevocationEntry, ...]
    added: tuple[RevocationEntry, ...]
    #: Whether imagegen's own client certificate is revoked. A new one is then signed.
    own: bool
    directory: Path
    #: Whether a newly revoked certificate may be in use, because its member has not answered.
    is_unchecked: bool = False

    @property
    def ports(self) -> set[Role]:
        """Return the ports at which the requested certificates may have open connections."""
        return {Role.SERVER}.union(*(entry.ports for entry in self.entries))


def plan_revocation(
    loaded: LoadedSpec,
    options: Options,
    request: RevocationRequest,
    *,
    directory: Path | None = None,
    who: CallerFactory = create_caller,
) -> RevocationPlan:
    """Return what :func:`revoke` would revoke and write. Save nothing."""
    return revoke(loaded, replace(options, dry_run=True), request, directory=directory, who=who)


def revoke(
    loaded: LoadedSpec,
    options: Options,
    request: RevocationRequest,
    *,
    directory: Path | None = None,
    announce: Callable[[RevocationPlan], object] = do_nothing,
    who: CallerFactory = create_caller,
) -> RevocationPlan:
    """Add certificates to the CRLs permanently, and write a script for each member.

    Certificates that are already revoked are not an error: the scripts are written again.
    """
    return deploy_revocation(Deployer(loaded, options, who), request, directory, announce)


def deploy_revocation(
    deployer: Deployer,
    request: RevocationRequest,
    directory: Path | None,
    announce: Callable[[RevocationPlan], object],
    saved: Callable[[RevocationPlan], object] = do_nothing,
) -> RevocationPlan:
    """Revoke with scripts, or show a dry run. `revoke_over_ssh` delivers in two passes."""
    make_plan = partial(prepare_revocation, deployer, request, directory)
    return deployer.deploy(make_plan, announce, saved)


def prepare_revocation(
    deployer: Deployer, request: RevocationRequest, directory: Path | None, session: Session
) -> tuple[RevocationPlan, ChangePlan]:
    """Return what a revocation reports, and the change itself."""
    task = describe_revocation(request)
    interrupted = session.runs.find(task) if deployer.over_ssh else None
    plan = _make_plan(session, request, directory, deployer.who, interrupted)
    if deployer.over_ssh and plan.is_unchecked:
        raise ImagegenError(
            "the members that may use these certificates do not answer, so imagegen cannot check"
            " whether they are in use. They were not revoked",
            where=plan.cluster.name,
            hint="Run `imagegen status SPEC --ssh` to find the cause. To revoke them without"
            " this check, omit --ssh and run the scripts later",
            kind="unchecked",
        )
    updates = [
        MemberUpdate(
            purpose="Revoked certificates",
            sources=session.get_sources(member, plan.pki),
            kinds=(FileKind.CRL,),
            settings=_compose_crl_settings(plan),
            revoked_ports=plan.ports,
        )
        for member in plan.cluster.members
    ]
    serials = [f"{entry.serial:x}" for entry in plan.entries]
    # A client's name would also select the certificate that has replaced the revoked one.
    rewrite = " ".join(("imagegen certs revoke SPEC", *repeat_option("--serial", serials)))
    return plan, plan_scripts(
        session, task, updates, plan.directory, pki=plan.pki, subjects=serials, rewrite=rewrite
    )


def can_revoke(session: Session) -> bool:
    """Tell whether imagegen manages the CRLs, and has a key of the clients' CA or a signer."""
    imported, pki = session.loaded.imported, session.stored.pki
    ca = imported.add_keys(pki).ca if imported else pki.ca
    has_own_crl = any(map(session.spec.etcd.settings.get, CRL_SETTINGS.values()))
    return ca.can_sign and not has_own_crl


def describe_revocation(request: RevocationRequest) -> Task:
    """Return the task of `imagegen certs revoke`."""
    arguments = (
        *repeat_option("--client", request.clients),
        *repeat_option("--member", request.members),
        *repeat_option("--serial", (f"{serial:x}" for serial in request.serials)),
        *repeat_option("--certificate", request.certificates),
    )
    return Task(command="certs revoke", arguments=arguments)


def _compose_crl_settings(plan: RevocationPlan) -> dict[str, str]:
    settings = {CRL_SETTINGS[Role.SERVER]: plan.cluster.crl_path}
    if plan.pki.peer_crl_pem:
        settings[CRL_SETTINGS[Role.PEER]] = plan.cluster.peer_crl_path
    return settings


def _make_plan(
    session: Session,
    request: RevocationRequest,
    directory: Path | None,
    who: CallerFactory,
    interrupted: Run | None,
) -> RevocationPlan:
    loaded, options, spec = session.loaded, session.options, session.spec
    cluster, stored = session.cluster, session.stored
    pki = loaded.imported.add_keys(stored.pki) if loaded.imported else stored.pki
    raise_errors(
        Problem(
            where="etcd.settings",
            what=f"imagegen cannot manage revocations, because {setting} is set to your own CRL:"
            f" {spec.etcd.settings[setting]}",
            hint="Add the certificate to that CRL, or remove the setting",
        )
        for setting in CRL_SETTINGS.values()
        if spec.etcd.settings.get(setting)
    )
    certificates = session.store.list_issued_certificates() + session.stamps.list_certificates()
    entries = select_certificates(request, cluster, pki, certificates, options.now)
    newer = [entry for entry in entries if interrupted and _is_newer(entry, interrupted, pki)]
    entries = tuple(entry for entry in entries if entry not in newer)
    own = _replace_own_certificate(cluster, pki, entries, loaded, options)
    unconfirmed, is_unchecked = [], False
    if request.members or request.serials or request.certificates:
        urls = _name_urls(cluster)
        served = fetch_all_certificates(urls, who(session.store.path).dial)
        unconfirmed = list(_find_users(cluster, served, entries))
        answering = {urls[url] for url, certificates in served.items() if certificates}
        silent_owners = {*request.members} & {*urls.values()} - answering
        is_unchecked = bool(silent_owners) or not answering
        raise_errors(unconfirmed)
    added = tuple(entry for entry in entries if not entry.is_revoked(pki))
    if added or lacks_probe(pki, Role.PEER) or pki.probe is None:
        pki = _update_crls(pki, added, cluster.name, options)
    pki = replace(pki, ca=stored.pki.ca, peer_ca=stored.pki.peer_ca, client=own or pki.client)
    return RevocationPlan(
        cluster=cluster,
        pki=pki,
        entries=entries,
        added=added,
        own=own is not None,
        is_unchecked=is_unchecked and bool(added),
        problems=(
            *session.problems,
            *unconfirmed,
            *map(_warn_of_newer_certificate, newer),
            *_warn_of_lost_certificates(session, request),
            *_find_ignored_crl(spec),
            *(_list_shared_secrets(spec) if request.members else ()),
            *warn_of_missing_crl(cluster),
        ),
        directory=directory or session.directory / REVOKE,
    )


def _is_newer(entry: RevocationEntry, run: Run, pki: Pki) -> bool:
    """Tell whether a run did not mean a certificate, such as a revoked client's replacement."""
    return f"{entry.serial:x}" not in run.subjects and not entry.is_revoked(pki)


def _warn_of_newer_certificate(entry: RevocationEntry) -> Problem:
    return create_warning(
        entry.of,
        f"serial {entry.serial:x} stays valid, because this command continues an earlier run that"
        " did not include it",
        f"To revoke it too, run `imagegen certs revoke SPEC --serial {entry.serial:x} --ssh`",
        kind="newer-certificate",
    )


def _warn_of_lost_certificates(session: Session, request: RevocationRequest) -> Iterator[Problem]:
    if session.stamps.caught_up and (names := (*request.clients, *request.members)):
        yield create_warning(
            ", ".join(names),
            "may have other certificates that stay valid, because this store has caught up with a"
            " lost copy and does not have all that the copy signed",
            "Revoke each such certificate with --certificate FILE. If you do not have the files,"
            " replace the CA: see `imagegen docs store the-newest-copy-is-lost`",
            kind="incomplete-revocation",
        )


def _replace_own_certificate(
    cluster: Cluster,
    pki: Pki,
    entries: Iterable[RevocationEntry],
    loaded: LoadedSpec,
    options: Options,
) -> Credential | None:
    """Return a new credential for imagegen itself if ``entries`` include its certificate."""
    serials = {entry.serial for entry in entries if Role.SERVER in entry.ports}
    if (
        pki.client is None
        or parse_certificates(pki.client.certificate_pem)[0].serial_number not in serials
    ):
        return None
    if loaded.imported and loaded.imported.client:
        raise ImagegenError(
            "cannot revoke this certificate: imagegen uses it to connect to etcd, and cannot"
            " reissue it because it comes from pki.imports",
            where=f"client {DEFAULT_CLIENT}",
            hint="Point pki.imports.client at a new certificate and run `imagegen build SPEC"
            " --refresh`. Then revoke the old one with --certificate FILE",
        )
    leaf, key = plan_client_leaves(cluster)[0], KEY_MAKERS[cluster.spec.pki.algorithm]()
    now = options.now.replace(microsecond=0)
    certificate_pem = Signer(pki.ca, options.passphrase).sign(leaf, key, now)
    return Credential(certificate_pem=certificate_pem, key_pem=encode_private_key(key))


def _name_urls(cluster: Cluster) -> dict[str, str]:
    """Return the name of the member for each client URL and peer URL."""
    urls = {url: m.name for m in cluster.members for url in (m.client_url, m.peer_url)}
    return urls | {
        url: name
        for name, old in cluster.identity.adopted.items()
        for url in (old.client_url, old.peer_url)
    }


def _find_users(
    cluster: Cluster, served: Mapping[str, Chain | None], entries: Iterable[RevocationEntry]
) -> Iterator[Problem]:
    """Yield members that still use one of the certificates, or cannot be checked."""
    revoked = {(port, entry.serial) for entry in entries for port in entry.ports}
    urls, unreachable = _name_urls(cluster), {}
    peer_urls = {member.peer_url for member in cluster.members}
    peer_urls.update(old.peer_url for old in cluster.identity.adopted.values())
    for url, certificates in served.items():
        port = Role.PEER if url in peer_urls else Role.SERVER
        if certificates is None:
            unreachable[urls[url]] = url
        elif certificates and (port, serial := certificates[0].serial_number) in revoked:
            yield Problem(
                where=urls[url],
                what=f"still uses the certificate with serial {serial:x} at {url}; revoking it"
                " would make the other members reject this member",
                hint="First run the script that `imagegen certs renew` wrote for this member. If"
                " you no longer control the machine, remove the member instead: see `imagegen"
                " member --help`",
                kind="certificate-in-use",
            )
    for name in unreachable:
        yield create_warning(
            name,
            "does not answer, so imagegen cannot check which certificate it uses",
            "If `imagegen certs renew` wrote a script for this member, check that it was run. If "
            "the member still uses a revoked certificate, the others will refuse its connections. "
            f"{NO_ROUTE_HINT}",
        )


def _update_crls(pki: Pki, added: Iterable[RevocationEntry], cluster: str, options: Options) -> Pki:
    now = options.now.replace(microsecond=0)
    revoked = {}
    for port in CRL_SETTINGS:
        before = pki.get_revoked_at(port)
        new = [e.serial for e in added if port in e.ports and e.serial not in before]
        # Each new CRL revokes a new probe, which shows whether a member uses that CRL.
        if new or port is Role.SERVER or lacks_probe(pki, port):
            revoked[port] = {**before, **dict.fromkeys(new, now)}
    return update_crls(pki, revoked, cluster=cluster, now=now, passphrase=options.passphrase)


def _list_shared_secrets(spec: Spec) -> Iterator[Problem]:
    """Name the secrets that a stolen member still has after its certificates are revoked."""

    def warn(where: str, secret: str, remedy: str) -> Problem:
        hint = f"If the member's keys were stolen, {remedy}"
        return create_warning(where, f"all members share {secret}", hint)

    yield create_note(
        spec.cluster,
        "clients do not check a member's certificate for revocation",
        "If the member's keys were stolen, also replace the CAs and its SSH host key: see `imagegen"
        " docs certificate-repair a-stolen-machine-or-seed`",
    )
    if spec.authentication:
        remedy = "run `imagegen certs renew SPEC --new-keys`, if you have not already done so"
        yield warn(
            "authentication",
            "the token signing key, which can be used to impersonate any user",
            remedy,
        )
    if spec.backup and (client := spec.backup.client):
        remedy = (
            f"run `imagegen certs revoke SPEC --client {client}`, then build with --refresh, and"
            " apply the change to the members"
        )
        yield warn(
            "backup.client", f"the key of client {client}, which gives write access to etcd", remedy
        )
    if spec.backup:
        remedy = (
            "switch to a new repository with a new password and new credentials, and revoke the"
            " old credentials. Changing the password is not enough, because restic's master key"
            " stays the same. The steps are in `imagegen docs certificates`"
        )
        yield warn("backup", "the repository's password and credentials", remedy)


def _find_ignored_crl(spec: Spec) -> Iterator[Problem]:
    """Yield a warning if the spec's etcd version ignores the CRL at one of its ports."""
    version = spec.etcd_version
    if CRL_IGNORED.affects(version, spec.etcd.settings):
        fixed = find_fixed_release([CRL_IGNORED], version)
        # A branch such as "3.6" does not show whether the members have the fix.
        affected = (
            f"etcd {version}" if spec.etcd_release else f"etcd {version.branch} before {fixed}"
        )
        exception = (
            ", unless the distribution has backported the fix" if spec.package_tracker else ""
        )
        yield create_warning(
            CRL_IGNORED.setting,
            f"with this setting, {affected} ignores the CRL at its gRPC port ({CRL_IGNORED.name}), "
            f"so revoked clients can still connect there{exception}",
            f"Upgrade to etcd {fixed} or newer, or remove the setting from every member",
        )
