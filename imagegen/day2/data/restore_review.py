"""Look at a snapshot and at the running cluster before a restore. Nothing changes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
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
from imagegen.day2.data.snapshot import find_serving_cluster
from imagegen.inputs.load import LoadedSpec
from imagegen.inputs.options import Options, Start
from imagegen.inputs.snapshot import check_snapshot_version
from imagegen.live.client import CallerFactory, create_caller
from imagegen.live.expected import ExpectedCluster
from imagegen.live.probe import probe_members
from imagegen.on_member.common.database import Contents
from imagegen.output.session import Session
from imagegen.output.start import choose_start


@frozen
class RunningData:
    """The data of the member that has the highest revision among those that answer."""

    member: str
    cluster_id: int
    revision: int
    #: None if imagegen may not count them.
    keys: int | None
    members: tuple[str, ...]


@frozen
class RestoreReview(ResultWithProblems):
    """What a restore would do."""

    start: Start
    contents: Contents
    #: None if no member answers.
    running: RunningData | None
    #: Whether the store's cluster comes from this snapshot, and not all its members have it yet.
    continues: bool
    #: Whether an earlier restore of the same snapshot has finished.
    repeats: bool
    #: The members whose data is replaced.
    members: tuple[str, ...]


def review_restore(
    loaded: LoadedSpec,
    options: Options,
    file: Path,
    bump_revision: int | None = None,
    who: CallerFactory = create_caller,
) -> RestoreReview:
    """Read the file and ask the members. Refuse a restore that cannot work."""
    session = Session(loaded, options)
    _check_members(session)
    running, answering = _ask_members(session, who)
    revision = running.revision if running else 0
    chosen = choose_start(session, file, bump_revision, running_revision=revision)
    if chosen.contents is None:
        raise_errors(
            replace(p, severity=Severity.ERROR) for p in chosen.problems if p.where == str(file)
        )
    assert chosen.contents  # tells mypy that a damaged file has raised an error
    check_snapshot_version(file, loaded.spec.etcd_version)
    record, start, run = session.stored.record, chosen.start, session.runs.restore
    earlier = record.restored_snapshot
    is_same = earlier is not None and earlier.sha256 == start.snapshot.sha256
    # Until the cluster is seen running, the run may have ended without its last check.
    is_unfinished = run is not None or not record.has_run
    continues, restored = False, set[str]()
    if earlier and is_same and is_unfinished and bump_revision in (None, earlier.bump_revision):
        continues, start = True, replace(start, bump_revision=earlier.bump_revision)
        restored = {*(run.finished if run else ()), *answering, *record.joined_members}
    return RestoreReview(
        start=start,
        contents=chosen.contents,
        running=running,
        continues=continues,
        repeats=is_same and not continues,
        members=tuple(m.name for m in session.cluster.members if m.name not in restored),
        problems=() if continues else (*chosen.problems, *_compare(session, file, chosen.contents)),
    )


def _check_members(session: Session) -> None:
    """Check that the spec describes the present machines, because only their data changes."""
    if adopted := session.stored.record.adopted_members:
        raise ImagegenError(
            "imagegen does not modify old (adopted) members, so it cannot replace their data",
            where=", ".join(adopted),
            hint="Restore the snapshot onto new machines: see `imagegen docs restore new-machines`",
        )
    if planned := sorted(session.cluster.identity.planned):
        hint = "remove it from the spec, and add it after the restore"
        raise ImagegenError("is not in the cluster yet", where=planned[0], hint=hint)


def _ask_members(session: Session, who: CallerFactory) -> tuple[RunningData | None, list[str]]:
    """Return the data that clients get now, and who answers as a member of the store's cluster."""
    if session.stored.pki.client is None:
        return None, []
    stored = ExpectedCluster.from_stored(session.spec, session.stored, session.store.path)
    probes = [probe for probe in probe_members(stored, who=who) if probe.status]
    answering = [probe.name for probe in probes if probe.cluster_id == stored.record.cluster_id]
    cluster_id = find_serving_cluster(stored, who).record.cluster_id
    revisions = {
        p.name: p.status.revision for p in probes if p.status and p.cluster_id == cluster_id
    }
    if not revisions:
        return None, answering
    name, keys = max(revisions, key=revisions.__getitem__), None
    probe = next(probe for probe in probes if probe.name == name)
    with suppress(ImagegenError), who(stored.store_path).connect(probe.client_url) as etcd:
        keys = etcd.count_keys()
    members = tuple(sorted(member.name for member in probe.known_members))
    running = RunningData(
        member=name,
        cluster_id=cluster_id,
        revision=revisions[name],
        keys=keys,
        members=members or tuple(sorted(stored.record.current_members)),
    )
    return running, answering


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
