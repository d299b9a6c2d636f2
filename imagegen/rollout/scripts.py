"""Render the scripts that update running members, and the secrets next to them.

The operator copies a script to its member and runs it there, or the runner does so over SSH.
The program in it is :mod:`imagegen.on_member.scripts.apply`.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path, PurePosixPath

from imagegen.cluster.cluster import TOKEN_KEY, Cluster, Member
from imagegen.cluster.identity import MemberAdopted
from imagegen.documents import guest
from imagegen.documents.backup_files import SECRET_NAMES
from imagegen.documents.firstboot_config import compose_tls_config
from imagegen.documents.launcher import compose_change_config, render_launcher
from imagegen.documents.member_files import RenderedFile, render_member_files
from imagegen.documents.output_names import SCRIPT
from imagegen.documents.readback import parse_unit
from imagegen.on_member.common.contract import ApplyConfig, ChangeConfig, FileEntry
from imagegen.pki import pem
from imagegen.pki.model import Pki, Role
from imagegen.rollout.member_update import MemberUpdate
from imagegen.rollout.plan import ChangePlan
from imagegen.session.artifacts import Artifact
from imagegen.session.session import OutputFiles, Session
from imagegen.session.wanted_state import add_stamps
from imagegen.specification.first_boot import FirstBoot
from imagegen.store.runs import Task

#: Every name that a secret next to a script can have.
_SECRETS = (*map(pem.name_key_file, ("server", "peer", "member")), *SECRET_NAMES, TOKEN_KEY)
_USAGE = (
    "`apply.sh restart` always restarts etcd, which closes all open connections.",
    "IMAGEGEN_RESTART replaces the restart command. IMAGEGEN_FORCE=1 restarts etcd even if",
    "other members are unhealthy.",
)


def plan_scripts(
    session: Session,
    task: Task,
    updates: Sequence[MemberUpdate],
    directory: Path,
    *,
    pki: Pki | None = None,
    subjects: Sequence[str] = (),
    rewrite: str = "",
) -> ChangePlan:
    """Render a folder for each update, and return the plan that saves them with this PKI.

    The plan deletes outdated secrets in these folders. Folders of other members do not change.
    ``rewrite`` is the command that only writes these scripts again, if the task would do more.
    """
    artifacts: list[Artifact] = []
    deliveries, removals, restarts, effects = {}, {}, {}, {}
    stamps = session.stamps
    if updates:
        stamps = session.plan_stamps(session.cluster, updates[0].sources.pki)
    cluster = add_stamps(session.cluster, stamps)
    for update in updates:
        member, files = update.sources.member, update.render_files()
        change = compose_change_config(cluster, member, task.summary)
        if rewrite:
            change["stamp"]["rewrite"] = rewrite
        artifacts += _render_folder(update, files, change)
        if update.may_restart(files):
            restarts[member.name] = update.format_lines()
        deliveries[member.name] = delivery = update.describe_delivery(files)
        received = session.get_received(member)
        effects[member.name] = update.predict_effect(files, received)
        recorded = received.list_removals(delivery)
        removals[member.name] = recorded if update.removals is None else update.removals
    written = {str(artifact.path) for artifact in artifacts}
    secrets = {f"{artifact.path.parent}/{name}" for artifact in artifacts for name in _SECRETS}
    return ChangePlan(
        task=task,
        subjects=tuple(subjects),
        basis=session.stored,
        pki=pki,
        stamps=stamps,
        scripts=OutputFiles(directory=directory, artifacts=artifacts, obsolete=secrets - written),
        deliveries=deliveries,
        removals=removals,
        restarts=restarts,
        effects=effects,
    )


def _render_folder(
    update: MemberUpdate, files: Sequence[RenderedFile], change: ChangeConfig
) -> list[Artifact]:
    """Render the script for one member, with its secrets beside it (mode 0600)."""
    sources = update.sources
    folder = PurePosixPath(sources.member.name)
    secrets = [
        Artifact(path=folder / update.name_beside(item.file), data=item.data)
        for item in files
        if item.file.is_secret
    ]
    script = render_launcher(
        sources,
        "apply",
        _compose_config(update, files, change),
        purpose=update.purpose,
        usage=_USAGE,
        has_secrets=bool(secrets),
    )
    return [Artifact(path=folder / SCRIPT, data=script.encode(), mode=0o700), *secrets]


def _compose_config(
    update: MemberUpdate, files: Sequence[RenderedFile], change: ChangeConfig
) -> ApplyConfig:
    """Return the configuration of the command `apply`."""
    cluster, member = update.sources.cluster, update.sources.member
    paths = [item.path for item in files]
    own_dropin = update.sources.templates.replacements.get("etcd-dropin.conf.j2", "")
    return {
        **change,
        "files": [_describe_file(update, item) for item in files],
        "obsolete": update.list_obsolete_paths(files),
        "permissions": [
            {"path": file.path, "owner": file.user, "mode": file.mode}
            for file in update.wrong_permissions
        ],
        "timers": guest.list_timers(paths),
        "needs_restic": guest.BACKUP_PROGRAM in paths,
        "has_release": guest.SEED_SCRIPT in paths and bool(cluster.spec.install.release_version),
        "waits_for_time_server": "time-sync.target" in parse_unit(own_dropin).get("Unit/After", ""),
        "cluster_token": cluster.token,
        "lines": update.format_lines(),
        "environment": [f"{name}={value}" for name, value in update.settings.items()],
        "programs": update.program_version,
        "known_settings": update.known_settings,
        "named_files": {
            name: path
            for name, path in update.settings.items()
            if name.endswith("_FILE") and path and path not in paths
        },
        "restarts": update.may_restart(files),
        "must_restart": update.must_restart,
        "ends_connections": bool(update.revoked_ports),
        "revokes_peers": Role.PEER in update.revoked_ports,
        "has_empty_crl": update.has_empty_crl,
        "restores_credentials": cluster.credential_paths.peer in update.repaired_paths
        or cluster.credential_paths.server in update.repaired_paths,
        "renewed_client": update.renewed_client,
        "pending": guest.PENDING,
        "saved_settings": guest.KEPT_DEFAULTS,
        "tls": compose_tls_config(cluster),
        "peer_name": update.sources.pki.peer_common_name or "",
        "client_url": member.client_url,
        "http_url": cluster.own_http_url(member),
        "peer_url": member.own_peer_url,
        "others": [
            {
                "name": other.name,
                "peer_url": other.peer_url,
                "http_url": _get_http_url(cluster, other),
            }
            for other in cluster.list_peers(member)
        ],
    }


def _get_http_url(cluster: Cluster, member: Member | MemberAdopted) -> str:
    own_url = cluster.http_url(member) if isinstance(member, Member) else None
    return own_url or member.client_url


def _describe_file(update: MemberUpdate, item: RenderedFile) -> FileEntry:
    """Return one of the member's files in the format that the script reads."""
    file = item.file
    entry: FileEntry = {
        "path": file.path,
        "kind": file.kind,
        "owner": file.owner,
        "mode": file.mode,
        "requires": file.requires,
        "key": file.key,
        "ca": file.ca,
        "urls": update.list_served_urls(file.path),
        # Members with `first_boot: plain` do not get the program.
        "only_replace": file.path == guest.PROGRAM and file.path not in update.repaired_paths,
        "only_if_guarded": file.path == guest.CRL_DROPIN,
        "only_from_seed": file.path in guest.SEED_FILES,
        "only_from_old_seed": file.path in (guest.OLD_SEED_PROGRAM, guest.SEED_GUARD),
    }
    if file.path in (guest.SEED_SCRIPT, guest.SEED_DROPIN, *guest.TIMER_SERVICES):
        plain = replace(update.sources.with_first_boot(FirstBoot.PLAIN), is_running=True)
        [form] = render_member_files(plain, lambda other: other.path == file.path)
        entry["content_if_plain"] = form.encoded
    if file.is_secret:
        return {**entry, "beside": update.name_beside(file)}
    return {**entry, "encoding": file.encoding, "content": item.encoded}
