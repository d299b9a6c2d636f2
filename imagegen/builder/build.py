"""Build clusters, from loaded specs to a saved store and written artifacts."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from imagegen.base.parallel import map_parallel
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    create_warning,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.builder.changes import Change, ChangeEffect
from imagegen.builder.deleted_seeds import omit_deleted_seeds, omit_unneeded_seeds
from imagegen.builder.existing_machines import check_existing_machines
from imagegen.builder.new_seeds import NewSeed, list_seeds, note_running_members
from imagegen.builder.packaging import (
    PackagedMembers,
    assemble_output,
    package_members,
    select_members,
)
from imagegen.builder.prepare import PreparedCluster, prepare_with_store
from imagegen.builder.spec_notes import collect_notes
from imagegen.builder.start_over import check_replacement, move_orphaned_output
from imagegen.builder.version_changes import (
    OTHER_VERSION,
    is_of_other_version,
    list_spec_changes,
    note_other_version,
)
from imagegen.cluster.cluster import Cluster
from imagegen.documents.plain_config import check_plain_support
from imagegen.session.artifacts import FileChanges, warn_of_exposed_output
from imagegen.session.choices import check_exposed_keys
from imagegen.session.client_files import check_served_software
from imagegen.session.load import LoadedSpec
from imagegen.session.manifest import read_manifest
from imagegen.session.options import Options
from imagegen.session.session import OutputFiles, Session, open_session
from imagegen.session.store_guard import (
    check_store_matches,
    report_new_store,
    warn_of_shared_addresses,
)
from imagegen.store.identity import build_record
from imagegen.store.last_build import Choices, LastBuild
from imagegen.store.migration import check_member_programs
from imagegen.store.record import ClusterRecord
from imagegen.store.store import Store


@frozen
class BuiltCluster(ResultWithProblems):
    """A cluster whose artifacts were written."""

    cluster: Cluster
    directory: Path
    changes: FileChanges
    notes: tuple[str, ...]
    #: Whether running members may lack something that the seeds have, until `imagegen apply`.
    differs_from_members: bool = False
    #: The targets whose members get imagegen's programs beside user-data.
    without_programs: frozenset[str] = frozenset()
    #: The targets that were built.
    targets: frozenset[str] = frozenset()
    #: How the seeds differ from those of the cluster's last build.
    seed_changes: tuple[Change, ...] = ()

    @property
    def is_upgrade(self) -> bool:
        """Tell whether another version of imagegen has made the last build."""
        return any(problem.kind == OTHER_VERSION for problem in self.problems)

    @property
    def is_correction(self) -> bool:
        """Tell whether the seeds have changed, but their machines and their files are the same."""
        effects = {change.effect for change in self.seed_changes}
        has_changed = bool(effects) or self.is_upgrade
        return has_changed and ChangeEffect.FIRST_BOOT not in effects and not self.changes.added


@frozen
class BuildPlan(ResultWithProblems):
    """Everything that a build saves and writes."""

    prepared: PreparedCluster
    packaged: PackagedMembers
    record: ClusterRecord
    seeds: Sequence[NewSeed]
    files: OutputFiles
    build: LastBuild

    def commit(self, session: Session, *, writes_files: bool = True) -> FileChanges:
        """Save the keys and the records, and write the files."""
        return session.commit(
            record=self.record,
            pki=self.prepared.pki,
            received={seed.member_id: seed.received for seed in self.seeds},
            stamps=self.prepared.stamps,
            files=self.files if writes_files else None,
            build=self.build,
        )


@frozen
class FailedBuild:
    """A cluster that was not built, and the reason. Its files are unchanged."""

    path: Path
    error: ImagegenError


def build_cluster(loaded: LoadedSpec, options: Options) -> BuiltCluster:
    """Build one cluster and write its artifacts, all or none.

    With ``options.dry_run`` neither the store nor the artifacts are written. Missing keys and
    IDs are then generated for this run only. A failed build leaves the artifacts unchanged, and a
    refused one also the store.
    """
    with open_for_build(loaded, options) as session:
        built = commit_build(session)
    if options.dry_run:
        return built
    return replace(built, problems=(*built.problems, *warn_of_exposed_output(built.directory)))


def open_for_build(loaded: LoadedSpec, options: Options) -> AbstractContextManager[Session]:
    """Open a session that may create the store."""
    if Store(options.pki, loaded.spec.cluster).is_empty:  # do not leave its directory behind
        raise_errors(check_exposed_keys(loaded.spec, options, Choices()))
        if not (options.existing_store or options.refresh):
            raise_errors(loaded.missing_secrets)
    return open_session(loaded, options, may_create=True)


def commit_build(
    session: Session, *, keeps_machines: bool = False, new_machines: Collection[str] = ()
) -> BuiltCluster:
    """Plan a build, and commit it.

    With ``keeps_machines``, the members of a new cluster run on the machines of the old one, and
    deleted seeds stay deleted. ``new_machines`` are members that may boot from these seeds anyway.
    """
    plan = plan_build(session, keeps_machines=keeps_machines, new_machines=new_machines)
    is_first, seed_changes = not session.existing, tuple(_compare_seeds(session, plan))
    packaged, problems = plan.packaged, (*plan.problems, *move_orphaned_output(session))
    if not session.options.new_cluster:
        is_partial = is_of_other_version(plan.build)
        problems += tuple(
            note_other_version(session, plan.prepared.cluster, needs_build=is_partial)
        )
    lacks_files = bool(session.loaded.site_errors or session.loaded.missing_secrets)
    if lacks_files:  # only a restore gets this far, and it does not need seeds
        problems += (_warn_of_old_seeds(session),)
    changes = plan.commit(session, writes_files=not lacks_files)
    if is_first and not session.options.dry_run:  # the file system may have ignored the keys' modes
        problems += session.store.load_existing().warnings
    return BuiltCluster(
        cluster=plan.prepared.cluster,
        directory=session.directory,
        changes=changes,
        notes=plan.prepared.notes,
        differs_from_members=any(seed.may_differ for seed in plan.seeds),
        without_programs=packaged.without_programs,
        targets=frozenset(name for m in packaged.built.values() for name in m.choices.targets),
        seed_changes=seed_changes,
        problems=problems,
    )


def _warn_of_old_seeds(session: Session) -> Problem:
    message = "did not get new seeds, because a file that the spec names is missing or faulty"
    hint = "Correct that file, then run: imagegen build SPEC --force"
    return create_warning(str(session.directory), message, hint)


def _compare_seeds(session: Session, plan: BuildPlan) -> Iterator[Change]:
    last = session.last_build
    if not session.options.new_cluster:
        changes = list_spec_changes(plan.prepared.cluster, last, plan.packaged)
        yield from (change for change in changes if last.get_seed(change.member))


def plan_build(
    session: Session, *, keeps_machines: bool = False, new_machines: Collection[str] = ()
) -> BuildPlan:
    """Sign the missing certificates, and render and package all files, in memory.

    This decides whether a new cluster may replace the one in the store.
    """
    previous = _check_inputs(session, keeps_machines=keeps_machines)
    prepared = prepare_with_store(session, session.options, session.existing)
    record = _plan_record(session, prepared)
    check_choices(session, [member.name for member in select_members(prepared.cluster, session)])
    for_new_machines = not (keeps_machines or session.options.refresh)
    packaged = package_members(prepared, session, for_new_machines=for_new_machines)
    replacement = check_replacement(session)
    files, build = assemble_output(prepared, packaged, previous, session)
    if session.options.refresh:
        files = omit_deleted_seeds(files, packaged.artifacts, previous)
    elif keeps_machines:
        files = omit_unneeded_seeds(files, packaged.artifacts, previous, new_machines)
    seeds = list_seeds(
        session, prepared, packaged, keeps_machines=keeps_machines, new_machines=new_machines
    )
    plan = BuildPlan(
        prepared=prepared,
        packaged=packaged,
        record=record,
        seeds=seeds,
        files=replace(files, force=_may_replace_files(session.options)),
        build=build,
        problems=(),
    )
    return replace(plan, problems=tuple(_list_problems(session, plan, replacement)))


def _check_inputs(session: Session, *, keeps_machines: bool) -> Mapping[str, Any] | None:
    """Refuse what no build can use. Return the manifest of the existing output."""
    if not keeps_machines:
        raise_errors(session.find_missing_secrets())
        if session.options.start:
            check_plain_support(session.spec, "--from-snapshot")
    previous = read_manifest(session.directory)
    check_store_matches(previous, session.store, session.options)
    return previous


def _plan_record(session: Session, prepared: PreparedCluster) -> ClusterRecord:
    """Return the cluster's record after the build, unless --frozen-store forbids a change."""
    record = build_record(prepared.cluster, session.existing.record if session.existing else None)
    if session.options.frozen_store and not session.stored.includes(record, prepared.pki):
        raise ImagegenError(
            "this build needs new keys, certificates or IDs, which --frozen-store does not allow",
            where=str(session.store.path),
            hint="Run `imagegen build SPEC --refresh` where the store is saved afterwards",
            kind="frozen-store",
        )
    return record


def _may_replace_files(options: Options) -> bool:
    # If an empty cluster may replace the old one, its files may also replace the old files.
    return options.force or options.refresh or (options.new_cluster and not options.start)


def _list_problems(
    session: Session, plan: BuildPlan, replacement: Iterable[Problem]
) -> Iterator[Problem]:
    """Yield the warnings and notes of a build."""
    loaded, options, prepared = session.loaded, session.options, plan.prepared
    received = session.received.update({seed.member_id: seed.received for seed in plan.seeds})
    yield from report_new_store(loaded, session.store, options)
    yield from replacement
    yield from prepared.problems
    yield from plan.packaged.warnings
    yield from note_running_members(plan.seeds)
    yield from _warn_of_read_only_store(session, plan.build)
    yield from check_member_programs(loaded.spec, plan.record, received)
    yield from check_served_software(prepared.cluster, prepared.pki, session.served)
    yield from collect_notes(loaded, options.now)
    if not session.existing and not options.new_cluster:
        yield from warn_of_shared_addresses(loaded.spec, session.store, options.output)


def check_choices(session: Session, names: Sequence[str]) -> None:
    """Check the targets and the ways of keys that the seeds of these members would get."""
    problems = (
        problem
        for name in names
        for problem in check_exposed_keys(
            session.spec, session.choose_options(name), session.get_choices(name)
        )
    )
    raise_errors(dict.fromkeys(problems))
    raise_errors(check_existing_machines(session, names))


def _warn_of_read_only_store(session: Session, build: LastBuild) -> Iterator[Problem]:
    last = session.last_build
    if session.store.is_read_only and last.members and last.members != build.members:
        message = "is read-only, so the options and settings of this build were not saved"
        hint = "Repeat this build with a writable store"
        yield create_warning(str(session.store.path), message, hint)


def build_fleet(
    specs: Sequence[LoadedSpec], options: Options, *, jobs: int = 1
) -> Iterator[BuiltCluster | FailedBuild]:
    """Build clusters in the order of the specs, ``jobs`` at a time.

    A cluster that fails does not stop the others. Results are yielded while later clusters are
    still being built, which keeps memory use constant.
    """
    return map_parallel(partial(_build_or_report, options=options), specs, jobs=jobs)


def _build_or_report(loaded: LoadedSpec, options: Options) -> BuiltCluster | FailedBuild:
    try:
        return build_cluster(loaded, options)
    except ImagegenError as error:
        return FailedBuild(path=loaded.path, error=error)
