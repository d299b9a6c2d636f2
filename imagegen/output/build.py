"""Build clusters, from loaded specs to a saved store and written artifacts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from imagegen.base.parallel import map_parallel
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster
from imagegen.documents.template_faults import check_templates
from imagegen.documents.templates import Templates
from imagegen.inputs.load import LoadedSpec, check_exposed_keys, collect_notes
from imagegen.inputs.options import Options
from imagegen.output.artifacts import (
    Artifact,
    FileChanges,
    check_changes,
    check_output_space,
    write_artifacts,
)
from imagegen.output.client_files import check_served_software
from imagegen.output.manifest import read_manifest
from imagegen.output.packaging import assemble_output, package_members
from imagegen.output.prepare import PreparedCluster, prepare_with_store
from imagegen.output.previous_options import add_previous_targets
from imagegen.output.store_guard import (
    check_store_matches,
    check_store_may_be_created,
    report_new_store,
)
from imagegen.store.identity import build_record
from imagegen.store.member_programs import check_member_programs
from imagegen.store.record import ClusterRecord
from imagegen.store.store import Store


@frozen
class BuiltCluster(ResultWithProblems):
    """A cluster whose artifacts were written."""

    cluster: Cluster
    directory: Path
    changes: FileChanges
    notes: tuple[str, ...]


@frozen
class FailedBuild:
    """A cluster that was not built, and the reason. Its files are unchanged."""

    path: Path
    error: ImagegenError


@frozen
class _BuildPlan:
    """Everything that a build saves and writes, in memory."""

    prepared: PreparedCluster
    record: ClusterRecord
    directory: Path
    artifacts: list[Artifact]
    #: Files of an earlier build that this one removes.
    obsolete: set[str]
    problems: tuple[Problem, ...]


def build_cluster(loaded: LoadedSpec, options: Options) -> BuiltCluster:
    """Build one cluster and write its artifacts, all or none.

    With ``options.dry_run`` neither the store nor the artifacts are written. Missing keys and
    IDs are then generated for this run only. A failed build leaves the artifacts unchanged, and a
    refused one also the store.
    """
    store = Store(options.pki, loaded.spec.cluster)
    check_store_may_be_created(store, options, loaded)
    if options.dry_run:
        plan = _plan_build(loaded, options, store)
        return _describe_result(plan, _check_output(plan, options))
    with store.lock():  # a simultaneous build waits for the result
        plan = _plan_build(loaded, options, store)
        changes = _check_output(plan, options)
        # The store comes first: artifacts with keys that it lacks could not be built again.
        store.save(plan.record, plan.prepared.pki)
        changes = _write_output(plan, changes, options)
    return _describe_result(plan, changes)


def _plan_build(loaded: LoadedSpec, options: Options, store: Store) -> _BuildPlan:
    """Sign the missing certificates, and render and package all files. Nothing is written."""
    directory, templates = options.output / store.cluster, Templates(options.templates)
    previous = read_manifest(directory)
    check_store_matches(previous, store, options)
    stored = store.load()
    prepared = prepare_with_store(loaded, options, stored)
    record = build_record(prepared.cluster, stored.record if stored else None)

    options = add_previous_targets(loaded.spec, directory, previous, options)
    raise_errors(check_exposed_keys(loaded.spec, options))
    packaged = package_members(prepared, options, templates)
    artifacts, obsolete = assemble_output(prepared, packaged, previous, options, templates)

    replaces_seeds = options.force and previous is not None and record.has_run
    return _BuildPlan(
        prepared=prepared,
        record=record,
        directory=directory,
        artifacts=artifacts,
        obsolete=obsolete,
        problems=(
            *report_new_store(loaded, store, options),
            *prepared.problems,
            *packaged.warnings,
            *(_note_running_members(prepared, artifacts, directory) if replaces_seeds else ()),
            *check_templates(templates),
            *check_member_programs(loaded.spec, record),
            *check_served_software(prepared.cluster, prepared.pki, options.served),
            *collect_notes(loaded, options.now),
        ),
    )


def _check_output(plan: _BuildPlan, options: Options) -> FileChanges:
    """Return the files that change. Refuse to replace files without ``options.force``."""
    changes = check_changes(plan.artifacts, plan.directory, plan.obsolete, force=options.force)
    # New IDs or keys in the store would not match the old seeds that stay on a full disk.
    if (options.new_cluster or options.reissue) and not options.dry_run:
        check_output_space(plan.directory, sum(len(artifact.data) for artifact in plan.artifacts))
    return changes


def _write_output(plan: _BuildPlan, changes: FileChanges, options: Options) -> FileChanges:
    """Write the artifacts, and remove what an interrupted build has left."""
    artifacts = plan.artifacts if changes else ()  # without changes, do not compare them again
    name = plan.directory.name
    return write_artifacts(
        artifacts, options.output, name, obsolete=plan.obsolete, force=options.force
    )


def _describe_result(plan: _BuildPlan, changes: FileChanges) -> BuiltCluster:
    return BuiltCluster(
        cluster=plan.prepared.cluster,
        directory=plan.directory,
        changes=changes,
        notes=plan.prepared.notes,
        problems=plan.problems,
    )


def _note_running_members(
    prepared: PreparedCluster, artifacts: Sequence[Artifact], directory: Path
) -> Iterator[Problem]:
    """Return notes on changed settings that reach only new machines."""
    from imagegen.output.applied_settings import find_unapplied_settings  # not for a first build

    files = {str(artifact.path): artifact.data for artifact in artifacts}
    return find_unapplied_settings(prepared.cluster, files, directory)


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
