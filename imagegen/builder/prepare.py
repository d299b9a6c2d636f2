"""Provide a cluster's identity and keys: load them from its store, or create them."""

from collections.abc import Collection, Iterator
from dataclasses import field, replace
from pathlib import Path

from imagegen.base.problems import (
    Problem,
    ResultWithProblems,
    Severity,
    create_note,
    create_warning,
    raise_errors,
    soften_errors,
)
from imagegen.base.values import frozen
from imagegen.builder.credential_changes import warn_of_credential_changes
from imagegen.builder.kept_networks import keep_networks
from imagegen.builder.program_clients import complete_spec
from imagegen.builder.stale_seeds import check_draft
from imagegen.builder.start_over import (
    check_replacement,
    issue_new_pki,
    note_kept_authorities,
    starts_over,
)
from imagegen.cluster.adopted import find_adopted_among, note_unbuilt_members
from imagegen.cluster.cluster import Cluster, Member
from imagegen.cluster.identity import Identity, SnapshotRestored
from imagegen.documents.contents import Sources
from imagegen.documents.output_names import CLIENT
from imagegen.documents.plain_config import check_plain_support
from imagegen.documents.templates import Templates
from imagegen.pki.issue import SAVE_HINT, check_stored_pki, issue_pki
from imagegen.pki.leaves import plan_client_leaves
from imagegen.pki.model import Pki, Role
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options, Start
from imagegen.session.session import Session, open_session
from imagegen.session.snapshot import check_snapshot_version
from imagegen.session.store_guard import explain_copied_spec
from imagegen.session.wanted_state import add_stamps
from imagegen.specification.model import Spec
from imagegen.store.identity import build_record, determine_identity
from imagegen.store.program_clients import add_program_clients
from imagegen.store.record import ClusterRecord
from imagegen.store.stamps import StampHistory
from imagegen.store.store import StoreContents, parse_stored_certificate


@frozen
class PreparedCluster(ResultWithProblems):
    """A cluster with its identity and keys. ``directory`` contains its spec."""

    cluster: Cluster
    pki: Pki
    directory: Path
    notes: tuple[str, ...]
    #: The store's history, with the stamp that the cluster's seeds get.
    stamps: StampHistory = field(default_factory=lambda: StampHistory(stamps=()))

    def get_sources(self, member: Member, templates: Templates) -> Sources:
        """Return the inputs for the files of a member."""
        return Sources(cluster=self.cluster, member=member, pki=self.pki, templates=templates)


def prepare(loaded: LoadedSpec, options: Options) -> PreparedCluster:
    """Load a cluster's identity and keys from its store. Create and save what is missing."""
    if options.start:
        check_plain_support(loaded.spec, "--from-snapshot")
    with open_session(loaded, options, may_create=True) as session:
        prepared = prepare_with_store(session, options, session.existing)
        warnings = check_replacement(session)
        previous = session.existing.record if session.existing else None
        record = build_record(prepared.cluster, previous)
        session.commit(record=record, pki=prepared.pki, stamps=prepared.stamps)
    return replace(prepared, problems=(*prepared.problems, *warnings))


def read_saved(session: Session) -> PreparedCluster:
    """Return the cluster with the credentials and stamps that its store has saved.

    Its problems are errors if members must not get these credentials. A fault in the certificate
    of a client is a warning, unless the members use that certificate for backups.
    """
    loaded, stored = session.loaded, session.stored
    options = replace(session.options, for_running_cluster=True)
    spec = add_program_clients(session.spec, stored.pki, session.store.path)
    cluster = _describe_cluster(session, spec, options, stored.record)
    raise_errors(_find_missing_credentials(cluster, stored.pki))
    backup_client = cluster.spec.backup and cluster.spec.backup.client
    unrelated = [str(leaf) for leaf in plan_client_leaves(cluster) if leaf.owner != backup_client]
    faults = check_stored_pki(cluster, stored.pki, loaded.imported, options.now)
    return PreparedCluster(
        cluster=add_stamps(cluster, session.stamps),
        stamps=session.stamps,
        pki=stored.pki,
        directory=loaded.path.parent,
        notes=(),
        problems=(
            *session.problems,
            *(fault for fault in faults if fault.where not in unrelated),
            *soften_errors(fault for fault in faults if fault.where in unrelated),
            *_note_valid_certificates(cluster, stored.pki, session),
            *_list_notes(session, cluster, options),
        ),
    )


def read_for_members(session: Session) -> PreparedCluster:
    """Like :func:`read_saved`, but refuse credentials that members must not get."""
    saved = read_saved(session)
    raise_errors(problem for problem in saved.problems if problem.severity is Severity.ERROR)
    return saved


def _find_missing_credentials(cluster: Cluster, pki: Pki) -> Iterator[Problem]:
    """Yield a problem for each credential without which a member's files cannot be rendered."""
    names, backup = [member.name for member in cluster.members], cluster.spec.backup
    missing = [(name, "this member's certificates") for name in names if name not in pki.members]
    if cluster.spec.authentication and not pki.token_key:
        missing.append((cluster.name, "the signing key for etcd's auth tokens"))
    if backup and backup.client and backup.client not in pki.client_credentials:
        missing.append(("backup.client", f"the certificate of {backup.client}"))
    for where, subject in missing:
        yield Problem(where=where, what=f"the store does not have {subject} yet", hint=SAVE_HINT)


def prepare_with_store(
    session: Session, options: Options, stored: StoreContents | None
) -> PreparedCluster:
    """Return what :func:`prepare` would create with these options and contents of the store."""
    loaded = session.loaded
    if not options.for_running_cluster:
        # Renewals need a refresh, so only a missing part of the spec stops one.
        raise_errors(loaded.site_errors if options.refresh else session.seed_errors)
    record: ClusterRecord | None = stored.record if stored else None
    cluster = _describe_cluster(session, complete_spec(session), options, record)
    if stored and starts_over(session):
        issued = issue_new_pki(session, cluster, stored.pki)
    else:
        issued = issue_pki(
            cluster,
            stored=stored.pki if stored else None,
            imported=loaded.imported,
            now=options.now,
            reissue=options.reissue or _implies_reissue(session, options),
            passphrase=options.passphrase,
            revoked_keys=session.store.list_revoked_keys(stored.pki) if stored else (),
        )
    stamps = session.plan_stamps(cluster, issued.pki)
    keeps_keys = stored and not starts_over(session)
    keeps_members = session.has_run and not options.new_cluster
    return PreparedCluster(
        cluster=add_stamps(cluster, stamps),
        stamps=stamps,
        pki=issued.pki,
        directory=loaded.path.parent,
        notes=issued.notes,
        problems=(
            *session.problems,
            *issued.warnings,
            *(warn_of_credential_changes(session, issued.pki) if keeps_members else ()),
            *note_kept_authorities(session, issued.pki),
            *(_note_valid_certificates(cluster, session.stored.pki, session) if keeps_keys else ()),
            *_list_notes(session, cluster, options),
            *_warn_of_kept_identity(cluster, options, record),
        ),
    )


def _implies_reissue(session: Session, options: Options) -> bool:
    """Tell whether all machines get new seeds. A restore in place does not deliver certificates."""
    return options.new_cluster and not (options.for_running_cluster or session.loaded.imported)


def _describe_cluster(
    session: Session, spec: Spec, options: Options, record: ClusterRecord | None
) -> Cluster:
    """Return the spec's cluster with its recorded identity, or with a new one."""
    loaded = session.loaded
    with explain_copied_spec(loaded):
        identity = determine_identity(
            spec, record, now=options.now, new_cluster=options.new_cluster
        )
    _check_requested_members(Cluster(spec=spec, identity=identity), options.members)
    if options.start:
        identity = replace(identity, restored=_describe_restore(options.start, spec, identity))
    cluster = Cluster(spec=spec, identity=identity, backup_secrets=loaded.backup_secrets)
    if record and (options.start or not options.new_cluster):  # a restore can keep the machines
        cluster = keep_networks(cluster, record, session.last_build)
    return cluster


def _check_requested_members(cluster: Cluster, names: Collection[str]) -> None:
    """Refuse to build a member that imagegen has adopted, or that the cluster does not have yet."""
    raise_errors(find_adopted_among(cluster, names))
    message, hint = "is not in the cluster yet", "add it: imagegen member add SPEC {}"
    raise_errors(
        Problem(where=name, what=message, hint=hint.format(name))
        for name in sorted(cluster.identity.planned & {*names})
    )


def _describe_restore(start: Start, spec: Spec, identity: Identity) -> SnapshotRestored:
    """Return the event for a start from a snapshot. Refuse a snapshot that etcd cannot read."""
    check_snapshot_version(start.snapshot.path, spec.etcd_version)
    return SnapshotRestored(
        at=identity.created,
        sha256=start.snapshot.sha256,
        size=start.snapshot.size,
        bump_revision=start.bump_revision,
        machines=start.machines,
    )


def _note_valid_certificates(cluster: Cluster, pki: Pki, session: Session) -> Iterator[Problem]:
    """Return notes on members and clients that the spec lacks while their certificates are valid.

    A spec may lack a client by mistake, as after a restore of the store. So mention a revocation
    only if the last build had the client. A member is missing only if it has left the cluster.
    """
    members = {name: credentials.server for name, credentials in pki.members.items()}
    current = {member.name for member in cluster.spec.members}
    clients = {leaf.owner for leaf in plan_client_leaves(cluster)}
    # In layout shared, the certificate of a removed member may still belong to current ones.
    present = {credential for name, credential in members.items() if name in current}
    missing = {
        **{("client", n): item for n, item in pki.client_credentials.items() if n not in clients},
        **{("member", n): item for n, item in members.items() if item not in present},
    }
    revoked = pki.get_revoked_at(Role.SERVER)
    for (kind, name), credential in missing.items():
        for certificate in parse_stored_certificate(credential.certificate_pem):
            expiry = certificate.not_valid_after_utc
            if certificate.serial_number in revoked or expiry <= session.options.now:
                continue
            accepted = f"the cluster will still accept its certificate until {expiry:%Y-%m-%d}"
            message = f"is no longer in the spec, but {accepted}"
            hint = f"revoke it: imagegen certs revoke SPEC --{kind} {name}"
            keep = f"if it is still in use, add `{{name: {name}}}` to `clients` in the spec"
            if kind == "client" and f"{CLIENT}/{name}.pem" in session.last_build.client_files:
                hint = f"{keep}. If you removed it on purpose, {hint}"
            elif kind == "client":
                message, hint = f"is in the store, but not in the spec; {accepted}", keep
            yield create_note(f"{kind} {name}", message, hint)


def _list_notes(session: Session, cluster: Cluster, options: Options) -> Iterator[Problem]:
    """Return notes on a deadline that has passed, on planned members and on an old snapshot."""
    yield from check_draft(session, cluster, for_seeds=not options.for_running_cluster)
    if not options.for_running_cluster:
        yield from note_unbuilt_members(cluster)
    if options.start and not options.start.bump_revision:
        message = "the restore does not raise the revision, so clients that watch keys miss changes"
        hint = "Restart these clients after the restore"
        yield create_note(cluster.name, message, hint, kind="restart-watchers")


def _warn_of_kept_identity(
    cluster: Cluster, options: Options, record: ClusterRecord | None
) -> Iterator[Problem]:
    """Warn if a program restores a snapshot with the IDs of a cluster that has run."""
    if not (options.start and record and record.has_run) or options.new_cluster:
        return
    earlier = record.restored_snapshot
    if not earlier or earlier.sha256 != options.start.snapshot.sha256:
        message = (
            "these seeds restore the snapshot with the old cluster's IDs, so they may not form a"
            " cluster, and etcd cannot tell old members from new ones"
        )
        hint = "Stop all old members, and also pass new_cluster=True and force=True in the options"
        yield create_warning(cluster.name, message, hint)
