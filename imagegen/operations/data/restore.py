"""Put a snapshot onto the machines of a running cluster.

The machines form a new cluster with new IDs, as new machines would after `imagegen build
--from-snapshot`. So the store and the seeds change first, after all checks. Then
:mod:`imagegen.on_member.scripts.restore` changes one machine after another.
"""

import re
import shlex
from base64 import b64encode
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import PurePosixPath

from imagegen.base.files import warn_of_exposed_file
from imagegen.base.paths import exists
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    create_note,
    create_warning,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.builder.build import BuiltCluster, commit_build
from imagegen.builder.changes import FIRST_START
from imagegen.client.client import CallerFactory
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents import guest
from imagegen.documents.contents import MachineSources
from imagegen.documents.env_file import quote_env
from imagegen.documents.firstboot_config import compose_firstboot_config
from imagegen.documents.launcher import compose_change_config, render_launcher
from imagegen.documents.output_names import RESTORE, SCRIPT, SNAPSHOT_DISC, get_member_folder
from imagegen.health.cluster_state import ClusterState
from imagegen.health.findings.restore import suggest_replacing_unrestored
from imagegen.health.report import save_observation
from imagegen.on_member.common.contract import RestoreConfig
from imagegen.on_member.common.hazards import (
    DIRECTORIES,
    ONTO_NEW_MACHINES,
    OTHER_DIRECTORY,
    describe_other_directory,
)
from imagegen.operations.data.first_quorum import FirstQuorum, QuorumStep
from imagegen.operations.data.patroni import KeyRemoval
from imagegen.operations.data.restore_review import RestoreReview
from imagegen.operations.data.restored_users import UserUpdate
from imagegen.operations.data.snapshot import download_snapshot
from imagegen.pki.pem import convert_crl_to_der
from imagegen.rollout.events import Effect
from imagegen.rollout.health import check_health
from imagegen.rollout.journal import begin_run
from imagegen.rollout.plan import ScriptFolder
from imagegen.rollout.runner import Rollout
from imagegen.session.artifacts import Artifact
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.session import OutputFiles, Session, open_session
from imagegen.specification.secrets import Secrets
from imagegen.store.runs import RESTORE_COMMAND, Task

#: Seconds for the new cluster to form. Reading a large database takes etcd minutes.
FORM_TIMEOUT = 600.0
#: Bytes that a member needs for the new WAL, besides the database.
WAL_SPACE = 200 << 20
#: What a member's first-boot program knows of its cluster.
_IDENTITY = ("cluster_id", "member_id", "others", "initial_cluster_state")
_USAGE = (
    "This script replaces etcd's data with the snapshot (*.db) in the script's directory.",
    "The old data stays in etcd's data directory, in a subdirectory named before-*.",
)


@frozen
class RestoreScripts(ResultWithProblems):
    """The new cluster, and its members' scripts."""

    cluster: Cluster
    files: OutputFiles
    task: Task


def check_restore(loaded: LoadedSpec, options: Options, review: RestoreReview) -> None:
    """Raise the errors of :func:`prepare_restore`, before anything is saved or changed."""
    prepare_restore(loaded, replace(options, dry_run=True), review)


def prepare_restore(
    loaded: LoadedSpec, options: Options, review: RestoreReview, reached: Collection[str] = ()
) -> RestoreScripts:
    """Record the new cluster and its unfinished restore, and write its seeds and the scripts.

    A machine that was ``reached``, or whose etcd answers, does not get a deleted seed again.
    A restore that continues keeps its cluster. With ``options.dry_run``, nothing is written.
    """
    present = {*reached, *(name for cluster in review.running for name in cluster.machines)}
    lost = [name for name in review.members if name not in present]
    options = replace(options, members=(), force=True, for_running_cluster=True)
    if not review.continues:
        options = replace(options, new_cluster=True, start=review.start)
    with open_session(loaded.skip_missing_secrets(), options) as session:
        begun = session.runs.restore if review.continues else None
        task = (
            begun.task
            if begun
            else Task(command=RESTORE_COMMAND, arguments=(str(review.start.snapshot.path),))
        )
        built = commit_build(session, keeps_machines=True, new_machines=lost)
        cluster, directory = built.cluster, built.directory / RESTORE
        # A member that has joined since has its data from the others.
        members = [member for member in cluster.members if not cluster.joined(member)]
        scripts = [
            _render_script(session, cluster, member, task, review.replaces) for member in members
        ]
        run = begin_run(session, task, [member.name for member in members])
        users = review.users and replace(
            review.users, store_id=run.store_id, is_by_hand=not reached
        )
        runs = replace(session.runs.update(replace(run, replaces=review.replaces)), users=users)
        files = OutputFiles(directory=directory, artifacts=scripts)
        session.commit(runs=runs, files=files)
    problems = built.problems
    if not options.dry_run:
        problems += tuple(_note_new_seeds(built, lost))
    return RestoreScripts(cluster=cluster, files=files, task=task, problems=problems)


def _note_new_seeds(built: BuiltCluster, lost: Sequence[str]) -> Iterator[Problem]:
    """Name the seeds that were deleted, and that the restore has written again."""
    added = [PurePosixPath(name) for name in built.changes.added]
    names = [
        name
        for name in (*map(get_member_folder, lost), SNAPSHOT_DISC)
        if any(path.is_relative_to(name) for path in added)
    ]
    if names:
        paths = shlex.join(str(built.directory / name) for name in names)
        message = "did not answer, so the output has the files for a new machine"
        hint = (
            f"They contain private keys or your data. When you no longer need them: rm -r {paths}"
        )
        yield create_note(", ".join(lost), message, hint, kind="new-seeds")


def save_running_data(
    loaded: LoadedSpec,
    options: Options,
    review: RestoreReview,
    who: CallerFactory,
    say: Callable[[str], object],
) -> None:
    """Save each cluster that still answers beside the snapshot, before a restore replaces it.

    A failure does not stop the restore, because the members also keep their old data.
    """
    for cluster in review.unsaved:
        if not (data := cluster.data):
            say(f"warning: cannot save cluster {cluster.cluster_id}: it does not serve clients")
            continue
        name = f"before-restore-{cluster.cluster_id}-{data.revision}.db"
        file = review.start.snapshot.path.with_name(name)
        try:
            if not exists(file):
                caller = who(options.pki / loaded.spec.cluster)
                download_snapshot(caller, data.url, file, size=data.size, say=say)
        except ImagegenError as error:
            say(f"warning: cannot save the current data: {error.problems[0].what}")
        else:
            way_back = Task(command=RESTORE_COMMAND, arguments=(str(file),))
            machines = ", ".join(cluster.machines)
            say(f"saved the data of {machines} from {data.url}. To roll back to it: {way_back}")
            for warning in warn_of_exposed_file(file):
                say(str(warning))


def _render_script(
    session: Session, cluster: Cluster, member: Member, task: Task, replaces: Sequence[str]
) -> Artifact:
    sources = MachineSources(cluster=cluster, member=member, templates=session.templates)
    crl_pem = session.existing.pki.crl_pem if session.existing else None
    config = _compose_config(cluster, member, task, replaces, crl_pem)
    text = render_launcher(
        sources, "restore", config, purpose="Restore of a snapshot", usage=_USAGE
    )
    return Artifact(path=PurePosixPath(member.name, SCRIPT), data=text.encode(), mode=0o700)


def _compose_config(
    cluster: Cluster, member: Member, task: Task, replaces: Sequence[str], crl_pem: str | None
) -> RestoreConfig:
    """Return the configuration of `restore`, derived from a new machine's configuration."""
    new = compose_firstboot_config(cluster, member, cluster.identity.created, Secrets.EMBED)
    settings, crls = cluster.settings(member), {}
    if crl_pem:
        crls[cluster.crl_path] = b64encode(convert_crl_to_der(crl_pem)).decode()
    return {
        **compose_change_config(cluster, member, task.summary),
        "cluster_id": new["cluster_id"],
        "replaces": list(replaces),
        "owner": new["owner"],
        "data_dir": new["data_dir"],
        "wal_dir": new["wal_dir"],
        "peer_url": new["peer_url"],
        "snapshot": new["snapshot"],
        "lines": {name: f"{name}={quote_env(settings[name])}" for name in FIRST_START},
        "saved_settings": guest.KEPT_DEFAULTS,
        "crls": crls,
        # The machine keeps its instance-id, so that first boot does not run again.
        "fields": {
            guest.CONFIG: {key: value for key, value in new.items() if key in _IDENTITY}
            | {"earlier_ids": []},
            guest.BACKUP_CONFIG: {"cluster_id": new["cluster_id"]},
        },
    }


def restore_over_ssh(
    rollout: Rollout,
    loaded: LoadedSpec,
    review: RestoreReview,
    *,
    say: Callable[[str], object],
    warn: Callable[[Iterable[Problem]], object],
    clock: Callable[[], datetime],
) -> list[Problem]:
    """Put a snapshot onto the machines that lack it. Return the problems of the new cluster.

    Nothing changes unless a majority can be reached, and each of them has enough space.
    """
    names, snapshot = list(rollout.hosts), review.start.snapshot
    reached = rollout.connect(names)
    if len(reached) <= len(names) // 2:
        machines = format_count(len(names), "machine")
        message = f"imagegen can reach only {len(reached)} of {machines}: too few for a quorum"
        hint = (
            "Start the other machines, or restore onto new ones: see `imagegen docs other-restores"
            " new-machines`"
        )
        raise ImagegenError(message, hint=hint)
    raise_errors(_check_directories(rollout))
    if not review.continues:  # otherwise the script checks this, and knows its own leftovers
        raise_errors(p for name in reached for p in _check_space(rollout, name, snapshot.size))
    rollout.check_restarts({name: {} for name in review.members}, snapshot.size)
    save_running_data(loaded, rollout.options, review, rollout.who, say)
    scripts = prepare_restore(loaded, rollout.options, review, reached)
    warn(scripts.problems)
    rollout.reload()

    def restore_member(name: str) -> bool:
        if name not in review.members:
            rollout.report(name, "the snapshot is already in place")
            return True
        rollout.report(name, f"copying {snapshot.path}", kind="copying")
        rollout.hosts[name].upload(snapshot.path, guest.SNAPSHOT, partial(rollout.report, name))
        return rollout.run_script(ScriptFolder.select(scripts.files, name))

    steps: list[QuorumStep] = [UserUpdate(rollout, say, warn)] if review.users else []
    if keys := [*review.patroni.list_node_keys()]:
        steps.append(KeyRemoval(rollout, keys, review.contents.key_revision, say))
    first_quorum = FirstQuorum(rollout, steps)
    try:
        rollout.deliver(
            scripts.task,
            names,
            restore_member,
            healthy_within=FORM_TIMEOUT,
            watch=first_quorum,
            effects={n: Effect.RESTART if n in review.members else Effect.NONE for n in names},
        )
    except ImagegenError as error:
        if first_quorum.has_majority:
            error.problems += tuple(first_quorum.finish())
        if missed := [name for name in review.members if name not in reached]:
            state = rollout.probe()
            error.problems += (*_warn_of_missed_members(state, missed), *_warn_of_alarms(state))
        raise
    problems = first_quorum.finish()
    # With this record, the same command is a new restore, and does not continue this one.
    report = check_health(rollout.expected, clock(), rollout.who)
    save_observation(report, rollout.options.pki)
    with open_session(rollout.loaded, rollout.options) as session:
        session.store.keep_observations()
    return [*problems, *_warn_of_alarms(report.state)]


def _warn_of_missed_members(state: ClusterState, names: Sequence[str]) -> Iterator[Problem]:
    for name in names:
        if replacement := suggest_replacing_unrestored(state, name):
            message = "was not restored, and the new cluster serves without it"
            hint = f"{replacement} Otherwise start it, and run `imagegen status SPEC`."
            yield create_warning(name, message, hint, kind="not-restored")


def _warn_of_alarms(state: ClusterState) -> Iterator[Problem]:
    """Yield a warning for each kind of alarm. A snapshot contains the alarms of its cluster."""
    for alarm in sorted({alarm for alarms in state.alarms.values() for alarm in alarms}):
        message = f"the alarm {alarm} is active, so the restored cluster rejects writes"
        hint = "To get the command that disarms it, run `imagegen status SPEC`"
        yield create_warning("", message, hint, kind="restored-alarm")


def _check_directories(rollout: Rollout) -> Iterator[Problem]:
    """Yield a problem for each member whose etcd would not find the restored data."""
    cluster, settings = rollout.expected.cluster, rollout.read_machines().settings
    readable = [member for member in cluster.members if settings.get(member.name)]
    for name in DIRECTORIES:
        values = {m.name: settings[m.name].get(name, "").rstrip("/") for m in readable}
        for member in readable:
            on_member, in_spec = values[member.name], cluster.settings(member).get(name, "")
            if on_member == in_spec:
                continue
            finding, step = describe_other_directory(name, on_member, in_spec)
            hint = f"Nothing has changed. {step}. Then run this command again"
            if len({*values.values()}) > 1:
                hint = (
                    "Nothing has changed. The members differ from each other, so one spec cannot"
                    " describe them all. If the value was edited on a member by mistake, undo that"
                    f" in {guest.ETCD_DEFAULTS}. Otherwise {ONTO_NEW_MACHINES}"
                )
            yield Problem(where=member.name, what=finding, hint=hint, kind=OTHER_DIRECTORY)


def _check_space(rollout: Rollout, name: str, size: int) -> Iterator[Problem]:
    """Yield a problem for each file system that lacks space for the snapshot and the new data."""
    needs = {rollout.expected.cluster.data_directory: size + WAL_SPACE, "/var/lib": size}
    needed = Counter[str]()
    for folder, space in needs.items():
        lines = [""]
        command = shlex.join(("stat", "--file-system", "--format=%i %a %S", "--", folder))
        rollout.hosts[name].run(command, say=lines.append)
        if not (answer := re.fullmatch(r"(\S+) (\d+) (\d+)", lines[-1])):
            continue  # the folder is missing, which the script reports or corrects
        needed[answer[1]] += space
        if (free := int(answer[2]) * int(answer[3])) < needed[answer[1]]:
            message = f"{folder} has {free >> 20} MiB free, but needs {needed[answer[1]] >> 20} MiB"
            hint = "Free some space, then run this command again. Nothing has changed"
            yield Problem(where=name, what=message, hint=hint)
            return
