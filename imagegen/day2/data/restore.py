"""Put a snapshot onto the machines of a running cluster.

The machines form a new cluster with new IDs, as new machines would after `imagegen build
--from-snapshot`. So the store and the seeds change first. Then
:mod:`imagegen.on_member.scripts.restore` changes one machine after another.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from pathlib import Path, PurePosixPath

from imagegen.base.problems import ImagegenError, ResultWithProblems
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.cluster.cluster import Cluster, Member
from imagegen.day2.rollout.health import check_health
from imagegen.day2.rollout.runner import Rollout
from imagegen.documents import guest
from imagegen.documents.contents import MachineSources
from imagegen.documents.env_file import quote_env
from imagegen.documents.firstboot_config import compose_firstboot_config
from imagegen.documents.launcher import compose_script_config, render_launcher
from imagegen.documents.output_names import RESTORE, SCRIPT
from imagegen.documents.templates import Templates
from imagegen.inputs.load import LoadedSpec
from imagegen.inputs.options import Options, Start
from imagegen.live.report import save_observation
from imagegen.on_member.common.contract import RestoreConfig
from imagegen.output.artifacts import Artifact
from imagegen.output.build import commit_build
from imagegen.output.changes import FIRST_START
from imagegen.output.session import OutputFiles, open_session
from imagegen.specification.secrets import Secrets
from imagegen.store.identity import determine_identity
from imagegen.store.runs import Task
from imagegen.store.store import Store

#: Seconds for the new cluster to form. Reading a large database takes etcd minutes.
FORM_TIMEOUT = 600.0
#: What a member's first-boot program knows of its cluster.
_IDENTITY = ("cluster_id", "member_id", "others", "initial_cluster_state")
_USAGE = (
    "It replaces etcd's data with the snapshot next to it, whose name has to end in .db.",
    "The old data stays in etcd's data directory, in a folder whose name begins with before-.",
)


@frozen
class RestoreScripts(ResultWithProblems):
    """The new cluster, and the directory with its members' scripts."""

    cluster: Cluster
    directory: Path


def prepare_restore(loaded: LoadedSpec, options: Options, start: Start) -> RestoreScripts:
    """Record the new cluster, and write its seeds and the scripts for the present machines.

    If the store already has a cluster from this snapshot that was never seen running, continue with
    that cluster. With ``options.dry_run``, nothing is written.
    """
    spec = loaded.spec
    record = Store(options.pki, spec.cluster).load_existing().record
    # The scripts change only the data, so the spec has to describe the present machines.
    if record.adopted_members:
        raise ImagegenError(
            "imagegen does not change old members, so it cannot put a snapshot onto them",
            where=", ".join(record.adopted_members),
            hint='Restore it on new machines: see "Restore a snapshot" in `imagegen docs recovery`',
        )
    if planned := sorted(determine_identity(spec, record, now=options.now).planned):
        hint = "remove it from the spec, and add it after the restore"
        raise ImagegenError("is not in the cluster yet", where=planned[0], hint=hint)
    begun = None if record.has_run else record.restored_snapshot
    wanted = start.snapshot.sha256, start.bump_revision
    options = replace(options, members=(), force=True, for_running_cluster=True)
    if not begun or (begun.sha256, begun.bump_revision) != wanted:
        options = replace(options, new_cluster=True, start=start)
    with open_session(loaded, options) as session:
        built = commit_build(session, keeps_machines=True)
        cluster, directory = built.cluster, built.directory / RESTORE
        scripts = [_render_script(cluster, member, session.templates) for member in cluster.members]
        session.commit(files=OutputFiles(directory=directory, artifacts=scripts))
    return RestoreScripts(cluster=cluster, directory=directory, problems=built.problems)


def _render_script(cluster: Cluster, member: Member, templates: Templates) -> Artifact:
    sources = MachineSources(cluster=cluster, member=member, templates=templates)
    config = _compose_config(cluster, member)
    text = render_launcher(
        sources, "restore", config, purpose="Restore of a snapshot", usage=_USAGE
    )
    return Artifact(path=PurePosixPath(member.name, SCRIPT), data=text.encode(), mode=0o700)


def _compose_config(cluster: Cluster, member: Member) -> RestoreConfig:
    """Return the configuration of `restore`, derived from a new machine's configuration."""
    new = compose_firstboot_config(cluster, member, cluster.identity.created, Secrets.EMBED)
    settings = cluster.settings(member)
    return {
        **compose_script_config(cluster, member),
        "cluster_id": new["cluster_id"],
        "data_dir": new["data_dir"],
        "wal_dir": new["wal_dir"],
        "peer_url": new["peer_url"],
        "snapshot": new["snapshot"],
        "lines": {name: f"{name}={quote_env(settings[name])}" for name in FIRST_START},
        "saved_settings": guest.KEPT_DEFAULTS,
        # The machine keeps its instance-id, so that first boot does not run again.
        "fields": {
            guest.CONFIG: {key: value for key, value in new.items() if key in _IDENTITY}
            | {"earlier_ids": []},
            guest.BACKUP_CONFIG: {"cluster_id": new["cluster_id"]},
        },
    }


def restore_over_ssh(
    rollout: Rollout,
    start: Start,
    *,
    announce: Callable[[RestoreScripts], object],
    clock: Callable[[], datetime],
) -> None:
    """Put a snapshot onto the machines. Nothing changes unless a majority can be reached."""
    names, file = list(rollout.hosts), start.snapshot.path
    reached = rollout.connect(names)
    if len(reached) <= len(names) // 2:
        machines = format_count(len(names), "machine")
        message = f"imagegen reaches only {len(reached)} of {machines}: too few for a quorum"
        hint = "start the others, or use new machines: see `imagegen docs recovery`"
        raise ImagegenError(message, hint=hint)
    scripts = prepare_restore(rollout.loaded, rollout.options, start)
    announce(scripts)
    rollout.reload()

    def restore_member(name: str) -> bool:
        rollout.report(name, f"copying {file}")
        rollout.hosts[name].upload(file, guest.SNAPSHOT)
        return rollout.run_script(name, scripts.directory)

    bump = ("--bump-revision", str(start.bump_revision)) if start.bump_revision else ()
    task = Task(command="snapshot restore", arguments=(str(file), *bump))
    rollout.deliver(task, names, restore_member, healthy_within=FORM_TIMEOUT)
    # With this record, the same command is a new restore, and does not continue this one.
    save_observation(check_health(rollout.expected, clock(), rollout.who), rollout.options.pki)
