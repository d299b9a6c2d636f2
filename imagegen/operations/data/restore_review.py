"""Look at a snapshot and at the running cluster before a restore. Nothing changes."""

from collections.abc import Container, Iterator
from dataclasses import replace
from pathlib import Path

from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    Severity,
    create_warning,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.builder.start import PATRONI_RESTORE, choose_start
from imagegen.client.client import CallerFactory, create_caller
from imagegen.cluster.cluster import Cluster
from imagegen.documents.shell_scripts import compose_shell_command
from imagegen.etcd.ids import format_id
from imagegen.etcd.patroni import PatroniKeys
from imagegen.on_member.common.database import Contents
from imagegen.operations.data.restored_users import plan_user_step
from imagegen.operations.data.running_clusters import RunningCluster, find_running_clusters
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options, Start
from imagegen.session.session import Session
from imagegen.session.snapshot import check_snapshot_version
from imagegen.specification.model import Spec
from imagegen.store.former_members import list_cluster_ids, list_replaced_ids
from imagegen.store.identity import CHANGE_TOKEN, determine_identity
from imagegen.store.runs import UserStep


@frozen
class RestoreRequest:
    """What the operator asks for."""

    file: Path
    bump_revision: int | None = None
    #: The IDs of clusters to replace although the store does not know them.
    replace_clusters: frozenset[str] = frozenset()


@frozen
class RestoreReview(ResultWithProblems):
    """What a restore would do."""

    start: Start
    contents: Contents
    running: tuple[RunningCluster, ...]
    #: Whether the store's cluster comes from this snapshot, and not all its members have it yet.
    continues: bool
    #: Whether an earlier restore of the same snapshot has finished.
    repeats: bool
    #: The members whose data is replaced.
    members: tuple[str, ...]
    #: The IDs of the clusters whose data is replaced. A member with other data refuses.
    replaces: tuple[str, ...]
    #: The running clusters to save first.
    unsaved: tuple[RunningCluster, ...]
    #: The snapshot's keys of Patroni, and whether anything shows that Patroni uses the cluster.
    patroni: PatroniKeys
    serves_patroni: bool
    #: What happens to etcd's users; None unless the spec has `authentication`, and it was on.
    users: UserStep | None = None


def review_restore(
    loaded: LoadedSpec,
    options: Options,
    request: RestoreRequest,
    who: CallerFactory = create_caller,
) -> RestoreReview:
    """Read the file and ask the members. Refuse a restore that cannot work, or could lose data."""
    session = Session(drop_token(loaded), options)
    _check_members(session)
    running = find_running_clusters(session, who)
    review = _review_new_restore(session, request, running, _ask_for_bump(session, who))
    if continued := _review_unfinished_restore(session, request, review):
        return _add_user_step(session, continued, who)
    _refuse_other_clusters(review, {*list_cluster_ids(session.store), *request.replace_clusters})
    _check_new_id(session, loaded.spec, review)
    return _add_user_step(session, review, who)


def _add_user_step(session: Session, review: RestoreReview, who: CallerFactory) -> RestoreReview:
    """Plan the spec's users, if the old cluster or the snapshot show that authentication was on."""
    was_enabled = any(item.data and item.data.has_authentication for item in review.running)
    needs_users = was_enabled or review.contents.has_authentication or session.runs.users
    if not (session.spec.authentication and needs_users and session.stored.pki.client):
        return review
    replaced = [cluster for cluster in review.running if cluster.cluster_id in review.replaces]
    step = plan_user_step(session, who(session.store.path), replaced, review.contents.users)
    return replace(review, users=step)


def drop_token(loaded: LoadedSpec) -> LoadedSpec:
    """Return the spec for the present cluster. A `token` in it is already that of the new one."""
    return replace(loaded, spec=replace(loaded.spec, token=None))


def _ask_for_bump(session: Session, who: CallerFactory) -> bool | None:
    """Tell whether the machines' tools can raise a revision; None if that is not certain.

    One machine that cannot is enough. If one does not answer, the spec decides.
    """
    run, names = who(session.store.path).run_on_members, [m.name for m in session.cluster.members]
    answers = run(names, compose_shell_command("can-bump")) if run else {}
    if not all("imagegen-can-bump" in answer for answer in answers.values()):
        return False
    return True if len(answers) == len(names) else None


def _review_new_restore(
    session: Session,
    request: RestoreRequest,
    running: tuple[RunningCluster, ...],
    can_bump: bool | None,
) -> RestoreReview:
    """Describe a restore that replaces the data of all members."""
    file, record = request.file, session.stored.record
    revision = max((cluster.data.revision for cluster in running if cluster.data), default=0)
    chosen = choose_start(
        session, file, request.bump_revision, running_revision=revision, can_bump=can_bump
    )
    if chosen.contents is None:
        raise_errors(
            replace(p, severity=Severity.ERROR) for p in chosen.problems if p.where == str(file)
        )
    assert chosen.contents  # tells mypy that a damaged file has raised an error
    check_snapshot_version(file, session.spec.etcd_version)
    replaces = {format_id(record.cluster_id), *request.replace_clusters}
    replaces.update(cluster.cluster_id for cluster in running)
    if _is_unfinished(session):  # members that are down may still be in an earlier cluster
        replaces.update(list_replaced_ids(session.store, record, session.runs.restore))
    earlier, old = record.restored_snapshot, session.cluster
    return RestoreReview(
        start=replace(chosen.start, machines=tuple(map(old.get_machine_id, old.members))),
        contents=chosen.contents,
        running=running,
        continues=False,
        repeats=earlier is not None and earlier.sha256 == chosen.start.snapshot.sha256,
        members=tuple(member.name for member in session.cluster.members),
        replaces=tuple(sorted(replaces)),
        unsaved=running,
        patroni=chosen.patroni,
        serves_patroni=any(problem.kind == PATRONI_RESTORE for problem in chosen.problems),
        problems=(*chosen.problems, *_compare(session, file, chosen.contents)),
    )


def _review_unfinished_restore(
    session: Session, request: RestoreRequest, new: RestoreReview
) -> RestoreReview | None:
    """Describe the rest of the store's unfinished restore, if the request continues it."""
    record, run = session.stored.record, session.runs.restore
    earlier = record.restored_snapshot
    if not (earlier and new.repeats and _is_unfinished(session)):
        return None
    if request.bump_revision not in (None, earlier.bump_revision):
        return None
    own_id, replaces = format_id(record.cluster_id), list_replaced_ids(session.store, record, run)
    added = request.replace_clusters - {own_id, *replaces}
    _refuse_other_clusters(new, {own_id, *replaces, *added})
    answers = {name: cluster.cluster_id for cluster in new.running for name in cluster.machines}
    restored = {name for name, cluster_id in answers.items() if cluster_id == own_id}
    if added and len(restored) <= len(new.members) // 2:
        # The store's cluster may have run and been replaced since. Its IDs must not be used again.
        return None
    restored.update(record.joined_members)
    if run:  # a member's answer counts for more than the record
        restored.update(name for name in run.finished if name not in answers)
    return replace(
        new,
        start=replace(new.start, bump_revision=earlier.bump_revision),
        continues=True,
        repeats=False,
        members=tuple(name for name in new.members if name not in restored),
        replaces=tuple(sorted({*replaces, *added})),
        unsaved=tuple(cluster for cluster in new.running if cluster.cluster_id in added),
        problems=(),
    )


def _is_unfinished(session: Session) -> bool:
    """Tell whether some members may not have changed to the store's cluster yet."""
    # Until the cluster is seen running, the run may have ended without its last check.
    return session.runs.restore is not None or not session.stored.record.had_quorum


def _refuse_other_clusters(review: RestoreReview, expected_ids: Container[str]) -> None:
    """Raise an error that shows each running cluster whose ID is not expected."""
    others = (cluster for cluster in review.running if cluster.cluster_id not in expected_ids)
    raise_errors(_report_other_cluster(cluster, review.contents) for cluster in others)


def _report_other_cluster(cluster: RunningCluster, snapshot: Contents) -> Problem:
    message = f"cluster {cluster.cluster_id} is running, but this store describes another cluster"
    if data := cluster.data:
        message += f". The running cluster is at revision {data.revision}"
        if data.keys is not None:
            message += f" with {format_count(data.keys, 'key')}"
        message += f", and the snapshot at revision {snapshot.revision}"
    return Problem(
        kind="unknown-cluster",
        where=", ".join(cluster.machines),
        what=message,
        hint="Nothing has changed. This copy of the store is probably older than the last restore:"
        " use the newest copy. To discard the running cluster's writes anyway, add"
        f" --replace-cluster {cluster.cluster_id}",
    )


def _check_new_id(session: Session, spec: Spec, review: RestoreReview) -> None:
    """Refuse a token that a replaced cluster has. Its members would seem to be restored already."""
    record, now = session.stored.record, session.options.now
    identity = determine_identity(spec, record, now=now, new_cluster=True)
    new_id = format_id(Cluster(spec=spec, identity=identity).cluster_id)
    if new_id in review.replaces:
        message = f"would give the new cluster the same ID as a cluster that it replaces ({new_id})"
        raise ImagegenError(message, where="token", hint=CHANGE_TOKEN)


def _check_members(session: Session) -> None:
    """Check that the spec describes the present machines, because only their data changes."""
    if adopted := session.stored.record.adopted_members:
        raise ImagegenError(
            "imagegen does not modify old (adopted) members, so it cannot replace their data",
            where=", ".join(adopted),
            hint="Restore the snapshot onto new machines: see `imagegen docs other-restores"
            " new-machines`",
        )
    if planned := sorted(session.cluster.identity.planned):
        hint = "remove it from the spec, and add it after the restore"
        raise ImagegenError("is not in the cluster yet", where=planned[0], hint=hint)


def _compare(session: Session, file: Path, contents: Contents) -> Iterator[Problem]:
    """Yield the signs that this is the wrong file."""
    hint = "Check that this is the right file"
    if contents.keys == 0:
        yield create_warning(str(file), "does not have any keys", hint)
    # A rescued file lists only the member that it comes from.
    if others := {*contents.members} - {"", *session.stored.record.current_members}:
        message = (
            f"lists members that are not in {session.spec.cluster}: {', '.join(sorted(others))}"
        )
        yield create_warning(str(file), message, hint)
