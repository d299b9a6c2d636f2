"""Renew the certificates of a running cluster.

An expiring CA is renewed too, and keeps its key. Until the old CA certificate expires, members with
the old and with the new CA certificate accept each other. So renewal takes one restart of each
member, in any order; replacing the CA's key takes the steps of the module `rotate_ca`.
After a CA has expired, members accept no new connections from one another. The scripts then skip
the check of the other members, and the cluster works again as soon as a majority has run them.
"""

from collections.abc import Callable, Collection
from dataclasses import field, replace
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path

from cryptography import x509

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import Problem, ResultWithProblems, create_warning, raise_errors
from imagegen.base.timestamps import SOON
from imagegen.base.values import frozen
from imagegen.builder.credential_changes import warn_of_credential_changes
from imagegen.cluster.adopted import find_adopted_among, note_skipped_members
from imagegen.cluster.cluster import TOKEN_KEY, Cluster
from imagegen.documents.member_files import FileKind
from imagegen.documents.output_names import RENEW
from imagegen.operations.certs import certificates
from imagegen.operations.certs.kept_keys import warn_of_imported_keys, warn_of_unpublished_keys
from imagegen.operations.certs.publish import check_published_directory, publish
from imagegen.pki.issue import NEEDS_REISSUE, check_stored_pki, create_token_key, issue_pki
from imagegen.pki.leaves import plan_client_leaves, plan_member_leaves
from imagegen.pki.model import (
    DEFAULT_CLIENT,
    CertificateAuthority,
    ImportedPki,
    Pki,
    RenewedLeaves,
    Role,
)
from imagegen.pki.pem import parse_certificates
from imagegen.pki.sign import renew_authority, resign_crls, update_crls
from imagegen.rollout.deployer import Deployer
from imagegen.rollout.member_update import (
    MemberUpdate,
    list_backup_credentials,
    list_outdated_keys,
)
from imagegen.rollout.plan import ChangePlan
from imagegen.rollout.scripts import plan_scripts
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.session import Session, open_session
from imagegen.store.earlier import has_trusted_issuers, list_earlier_authorities
from imagegen.store.migration import name_crls
from imagegen.store.received import compute_digest
from imagegen.store.runs import Run, Task, repeat_option


@frozen
class RenewalRequest:
    """The certificates to renew: of the named members and clients, or all if none is named.

    ``before`` limits this to certificates that expire within this many days.
    """

    members: tuple[str, ...] = ()
    clients: tuple[str, ...] = ()
    before: int | None = None
    new_keys: bool = False
    #: The directory for the members' folders; None means OUT/CLUSTER/renew.
    directory: Path | None = None
    #: Write certificates and CRLs to this directory instead of scripts. Without ``before``, renew
    #: only certificates in the last third of their lifetime, at most 60 days before they expire.
    publish: Path | None = None

    def is_due(self, certificate: certificates.StoredCertificate, now: datetime) -> bool:
        """Tell whether to renew a certificate, if its owner was requested."""
        if self.before is not None:
            limit = timedelta(days=self.before)
        elif self.publish:
            limit = _get_margin(certificate.not_after - certificate.not_before)
        else:
            return True
        return certificate.not_after - now < limit


def _get_margin(lifetime: timedelta) -> timedelta:
    """Return how long before its expiry a certificate with this lifetime has to be renewed."""
    return min(SOON, lifetime / 3)


@frozen
class RenewalPlan(ResultWithProblems):
    """The certificates and scripts of a renewal, whether planned or done."""

    cluster: Cluster
    pki: Pki = field(repr=False)
    #: Messages about the new certificates, one for each.
    signed: tuple[str, ...]
    #: Whether members also get the CA certificates, which etcd reads only at startup.
    with_cas: bool
    #: Whether a CA has expired, so that members cannot connect to one another.
    ended: bool
    directory: Path
    #: The members that get a script, and the members that also get new keys.
    members: tuple[str, ...]
    with_keys: tuple[str, ...]
    #: The clients with a new certificate, and the clients with a new key.
    clients: tuple[str, ...]
    new_keys: tuple[str, ...]
    #: The published files that changed.
    published: tuple[Path, ...] = ()
    #: Whether members also get the key for etcd's tokens, which etcd reads only at startup.
    with_token_key: bool = False
    #: Whether the members get the certificate of `backup.client`, and those that get only that.
    with_backup_client: bool = False
    only_backup_client: tuple[str, ...] = ()
    #: When the interrupted run over SSH began that this renewal continues.
    continues: str | None = None


def plan_renewal(loaded: LoadedSpec, options: Options, request: RenewalRequest) -> RenewalPlan:
    """Return what :func:`renew` would sign and write. Save nothing."""
    return renew(loaded, replace(options, dry_run=True), request)


def renew(
    loaded: LoadedSpec,
    options: Options,
    request: RenewalRequest,
    *,
    announce: Callable[[RenewalPlan], object] = do_nothing,
) -> RenewalPlan:
    """Sign new certificates, save them as one generation of the store, and write the scripts.

    ``announce`` receives the plan before anything is saved. If a run is interrupted after signing,
    run it again with ``before=0``: it signs nothing more and writes the scripts from the store.
    If a certificate cannot be signed, or etcd would reject it, the store does not change.
    """
    if not request.publish:
        return deploy_renewal(Deployer(loaded, options), request, announce)
    check_published_directory(request.publish, options, loaded.spec.cluster)
    with open_session(loaded, options) as session:
        plan = _make_plan(session, request, None)
        announce(plan)
        session.commit(pki=plan.pki)
        if options.dry_run:
            return plan
        return replace(plan, published=publish(plan.cluster, plan.pki, request.publish))


def deploy_renewal(
    deployer: Deployer,
    request: RenewalRequest,
    announce: Callable[[RenewalPlan], object],
    saved: Callable[[RenewalPlan], object] = do_nothing,
) -> RenewalPlan:
    """Renew with scripts or over SSH. Only a run over SSH continues an interrupted one."""
    make_plan = partial(_prepare_renewal, request=request, may_continue=deployer.over_ssh)
    return deployer.deploy(make_plan, announce, saved)


def _prepare_renewal(
    session: Session, request: RenewalRequest, *, may_continue: bool
) -> tuple[RenewalPlan, ChangePlan]:
    """Return what a renewal reports, and the change itself."""
    task = describe_renewal(request)
    run = session.runs.find(task) if may_continue else None
    if run and run.subjects:
        present = _list_subjects(session.stored.pki, run.members, request)
        if not {*present} <= {*run.subjects}:  # as after `imagegen store use`
            run = None
    if run and _differs_from_spec(session, run.members):  # as after an edit was undone
        run = None
    plan = _make_plan(session, request, run)
    updates, subjects = (
        _list_updates(session, plan),
        _list_subjects(plan.pki, plan.members, request),
    )
    rewrite = "imagegen certs renew SPEC --before 0"
    change = plan_scripts(
        session, task, updates, plan.directory, pki=plan.pki, subjects=subjects, rewrite=rewrite
    )
    return plan, replace(change, asks=plan.members != plan.only_backup_client)


def _differs_from_spec(session: Session, names: Collection[str]) -> bool:
    """Tell whether the spec asks for other certificates than the store has for these members."""
    cluster, imported = session.cluster, session.loaded.imported
    members = (member for member in cluster.members if member.name in names)
    leaves = {str(leaf) for member in members for leaf in plan_member_leaves(cluster, member)}
    problems = check_stored_pki(cluster, session.stored.pki, imported, session.options.now)
    return any(item.kind == NEEDS_REISSUE and item.where in leaves for item in problems)


def _list_subjects(pki: Pki, names: Collection[str], request: RenewalRequest) -> list[str]:
    """Return the digests of what a renewal replaces on these members: keys, or certificates."""
    credentials = [member.peer for name, member in pki.members.items() if name in names]
    if request.new_keys:
        return [compute_digest(credential.key_pem.encode()) for credential in credentials]
    return [compute_digest(credential.certificate_pem.encode()) for credential in credentials]


def describe_renewal(request: RenewalRequest) -> Task:
    """Return the task of `imagegen certs renew`."""
    arguments = (
        *repeat_option("--member", request.members),
        *repeat_option("--client", request.clients),
        *(() if request.before is None else ("--before", str(request.before))),
        *(("--new-keys",) if request.new_keys else ()),
    )
    return Task(command="certs renew", arguments=arguments)


def _list_updates(session: Session, plan: RenewalPlan) -> list[MemberUpdate]:
    return [
        MemberUpdate(
            purpose="New certificates",
            sources=session.get_sources(member, plan.pki),
            kinds=_list_kinds(plan, member.name),
            renewed_client=(
                list_backup_credentials(session, member, plan.pki)
                if plan.with_backup_client
                else ()
            ),
        )
        for member in plan.cluster.members
        if member.name in plan.members
    ]


def _list_kinds(plan: RenewalPlan, name: str) -> list[FileKind]:
    """Return the kinds of etcd's own files that a member gets."""
    if name in plan.only_backup_client:
        return []
    kinds = [FileKind.CERTIFICATE]
    if name in plan.with_keys:
        kinds.append(FileKind.KEY)
    if plan.with_cas:
        kinds += (FileKind.CA, FileKind.CRL)
    if plan.with_token_key:
        kinds.append(FileKind.TOKEN_KEY)
    return kinds


def _make_plan(session: Session, request: RenewalRequest, interrupted: Run | None) -> RenewalPlan:
    """Sign what is due. After an interrupted run, that is only what has become urgent since."""
    loaded, options, cluster = session.loaded, session.options, session.cluster
    now, stored = options.now, session.stored.pki
    if interrupted:
        request = replace(request, new_keys=False)
    owners = _choose_owners(cluster, loaded, request)
    members = [member for member in cluster.members if ("member", member.name) in owners]
    names = tuple(name for kind, name in owners if kind == "member")
    due_leaves = frozenset(
        (Role(item.role), item.owner)
        for item in certificates.list_certificates(stored, now=now)
        if (item.kind, item.owner) in owners and request.is_due(item, now)
        if not interrupted or item.not_after - now < _get_margin(item.not_after - item.not_before)
    )
    threshold = SOON if request.before is None else timedelta(days=request.before)
    if interrupted:
        threshold = min(threshold, _get_margin(timedelta(days=loaded.spec.pki.ca_days)))
    pki, authorities = renew_authorities(loaded, stored, request, options, threshold)
    issued = issue_pki(
        cluster,
        stored=pki,
        imported=loaded.imported,
        now=now,
        renewal=RenewedLeaves(
            leaves=due_leaves,
            new_keys=request.new_keys,
            keeps_keys=bool(request.publish) and not request.new_keys,
        ),
        passphrase=options.passphrase,
        revoked_keys=session.store.list_revoked_keys(pki),
    )
    pki, token_lines, token_warnings = _renew_token_key(cluster, issued.pki, request, names)
    pki = _extend_crls(session, pki)
    if request.publish:
        pki = _name_crls(session, pki)
    raise_errors(certificates.find_certificate_faults(cluster, stored, pki, now))
    old, new = stored.client_credentials, pki.client_credentials
    changed = tuple(name for name in new if new[name] != old.get(name))
    outdated = {member.name: list_outdated_keys(session, member, pki) for member in members}
    kept_keys: list[Problem] = []
    if request.publish:
        kept_keys += warn_of_unpublished_keys(session, pki)
    elif request.new_keys:
        kept_keys += warn_of_imported_keys(session, pki, [name for _, name in owners])
    imported = loaded.imported.members if loaded.imported else {}
    with_new_keys = {*names} - {*imported} if request.new_keys else set()
    backup = cluster.spec.backup
    with_backup_client = bool(backup and ("client", backup.client) in owners)
    others: tuple[str, ...] = ()
    if with_backup_client and not request.publish:
        others = tuple(member.name for member in cluster.members if member.name not in names)
    return RenewalPlan(
        cluster=cluster,
        pki=pki,
        signed=(*authorities, *issued.notes, *token_lines),
        # After a renewal, every later run includes the CAs for members that do not have them yet.
        with_cas=any(
            list_earlier_authorities(session.store, ca) or has_trusted_issuers(session.store, ca)
            for ca in pki.authorities
        ),
        with_token_key=any(FileKind.TOKEN_KEY in kinds for kinds in outdated.values()),
        ended=any(_get_signer(ca).not_valid_after_utc < now for ca in stored.authorities),
        problems=(
            *session.problems,
            *issued.warnings,
            *token_warnings,
            *kept_keys,
            *warn_of_credential_changes(session, pki),
            *note_skipped_members(cluster),
        ),
        directory=request.directory or session.directory / RENEW,
        members=(*names, *others),
        with_backup_client=with_backup_client,
        only_backup_client=others,
        with_keys=tuple(n for n in names if n in with_new_keys or FileKind.KEY in outdated[n]),
        clients=changed,
        new_keys=tuple(n for n in changed if n not in old or new[n].key_pem != old[n].key_pem),
        continues=interrupted.started if interrupted else None,
    )


def _name_crls(session: Session, pki: Pki) -> Pki:
    """Return the PKI with CRLs that members accept. The keys of imported CAs stay out of it."""
    imported, options = session.loaded.imported, session.options
    named = name_crls(
        imported.add_keys(pki) if imported else pki,
        cluster=session.spec.cluster,
        now=options.now.replace(microsecond=0),
        passphrase=options.passphrase,
    )
    return replace(named, ca=pki.ca, peer_ca=pki.peer_ca)


def _extend_crls(session: Session, pki: Pki) -> Pki:
    """After an imported CA is renewed, re-sign the CRLs that would expire before it."""
    imported, options = session.loaded.imported, session.options
    if not imported:
        return pki
    signing, outdated = imported.add_keys(pki), {}
    for port, text in ((Role.SERVER, pki.crl_pem), (Role.PEER, pki.peer_crl_pem)):
        authority = signing.get_authority_of(port)
        if text and (authority.key_pem or authority.external_key):
            expiry = x509.load_pem_x509_crl(text.encode()).next_update_utc
            if expiry and expiry < _get_signer(authority).not_valid_after_utc:
                outdated[port] = pki.get_revoked_at(port)
    extended = update_crls(
        signing,
        outdated,
        cluster=session.spec.cluster,
        now=options.now.replace(microsecond=0),
        passphrase=options.passphrase,
    )
    return replace(extended, ca=pki.ca, peer_ca=pki.peer_ca)


def renew_authorities(
    loaded: LoadedSpec, pki: Pki, request: RenewalRequest, options: Options, threshold: timedelta
) -> tuple[Pki, list[str]]:
    """Renew each CA that expires within ``threshold``. Return the PKI and a line for each."""
    now, passphrase = options.now.replace(microsecond=0), options.passphrase
    lines, problems = [], []
    imports = loaded.imported or ImportedPki()
    imported = {ca.name: ca for ca in (imports.ca, imports.peer_ca) if ca}
    for authority in pki.authorities:
        expiry, hint = _get_signer(authority).not_valid_after_utc, ""
        if own := imported.get(authority.name):  # its file may already have been renewed
            expiry = _get_signer(own).not_valid_after_utc
            hint = "Set a new CA in pki.imports, then run `imagegen build SPEC --reissue --refresh`"
        elif request.members or request.clients:
            hint = "Renew all certificates together: run `imagegen certs renew SPEC`"
        if hint and expiry < now:
            finding = f"expired on {expiry:%Y-%m-%d}, and so did all certificates that it signed"
            problems.append(Problem(where=authority.name, what=finding, hint=hint))
        elif not hint and expiry - now < threshold:
            days = loaded.spec.pki.ca_days
            renewed = renew_authority(authority, days=days, now=now, passphrase=passphrase)
            new_expiry = _get_signer(renewed).not_valid_after_utc
            lines.append(f"{renewed.name}: same key, valid until {new_expiry:%Y-%m-%d}")
            pki = pki.replace_authority(renewed)
            pki = resign_crls(
                pki, renewed.name, cluster=loaded.spec.cluster, now=now, passphrase=passphrase
            )
    raise_errors(problems)
    return pki, lines


def _get_signer(authority: CertificateAuthority) -> x509.Certificate:
    """Return the CA certificate that signs. Other trusted CAs can follow it in the file."""
    return parse_certificates(authority.certificate_pem)[0]


def _renew_token_key(
    cluster: Cluster, pki: Pki, request: RenewalRequest, members: Collection[str]
) -> tuple[Pki, list[str], list[Problem]]:
    """Replace the key for tokens if all members get new keys. Return the PKI, lines and warnings.

    Every member has this key, so a stolen seed can sign tokens for any user until then.
    """
    if not (request.new_keys and members and cluster.spec.authentication):
        return pki, [], []
    if len(members) < len(cluster.members):
        message = (
            "is not being replaced, because all members share it and you did not select all of"
            " them. Anyone with this key can sign tokens for any user"
        )
        hint = "If a member's keys were stolen, run: imagegen certs renew SPEC --new-keys"
        return pki, [], [create_warning(TOKEN_KEY, message, hint, kind="token-key-kept")]
    line = f"tokens with a new {TOKEN_KEY}: clients that use a password will have to log in again"
    return replace(pki, token_key=create_token_key()), [line], []


def _choose_owners(
    cluster: Cluster, loaded: LoadedSpec, request: RenewalRequest
) -> list[tuple[str, str]]:
    """Return kind and name of each requested owner of certificates; all if none is named."""
    raise_errors(find_adopted_among(cluster, request.members))
    owners = [("member", member.name) for member in cluster.members]
    owners += [("client", leaf.owner) for leaf in plan_client_leaves(cluster)]
    imported = loaded.imported or ImportedPki()
    imported_owners = {("member", name) for name in imported.members}
    if imported.client:
        imported_owners.add(("client", DEFAULT_CLIENT))
    requested = [("member", name) for name in request.members]
    requested += [("client", name) for name in request.clients]
    problems = []
    for kind, name in requested:
        if (kind, name) not in owners:
            message = f"{name} is not in the spec"
            hint = f"Specify one of: {', '.join(owner for group, owner in owners if group == kind)}"
            problems.append(Problem(where=f"--{kind}", what=message, hint=hint))
        elif (kind, name) in imported_owners:
            message = f"cannot renew the certificate of {name}, because it comes from pki.imports"
            hint = (
                "Set the new certificate in pki.imports, then run `imagegen build SPEC --refresh`"
            )
            problems.append(Problem(where=f"--{kind}", what=message, hint=hint))
    raise_errors(problems)
    return list(dict.fromkeys(requested)) or owners
