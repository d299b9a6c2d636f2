"""Build clusters, from spec files to written artifacts, or compare a build with existing output."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any

from imagegen.base.parallel import map_parallel
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ResultWithProblems,
    create_note,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Cluster
from imagegen.documents.template_faults import check_templates
from imagegen.documents.templates import Templates
from imagegen.output.artifacts import (
    FileChanges,
    check_changes,
    check_output_space,
    compare_files,
    write_artifacts,
)
from imagegen.output.changes import (
    Change,
    compare_client_files,
    compare_member,
    find_unapplied_settings,
)
from imagegen.output.client_files import check_served_software
from imagegen.output.load import LoadedSpec, check_exposed_keys, collect_notes
from imagegen.output.manifest import read_manifest
from imagegen.output.options import Options
from imagegen.output.packaging import assemble_output, package_members
from imagegen.output.prepare import prepare_with_store
from imagegen.output.previous_options import add_previous_targets, read_previous_options
from imagegen.output.store_guard import check_store_matches, check_store_may_be_created
from imagegen.store.identity import build_record
from imagegen.store.member_programs import check_member_programs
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


def build_cluster(loaded: LoadedSpec, options: Options) -> BuiltCluster:
    """Build one cluster and write its artifacts, all or none.

    With ``options.dry_run`` neither the store nor the artifacts are written. Missing keys and
    IDs are then generated for this run only. A failed build leaves the artifacts unchanged, and a
    refused one also the store.
    """
    spec, directory = loaded.spec, options.output / loaded.spec.cluster
    store, templates = Store(options.pki, spec.cluster), Templates(options.templates)
    check_store_may_be_created(store, options, loaded)
    # The store stays locked until the end, so that a simultaneous build waits for the result.
    with nullcontext() if options.dry_run else store.lock():
        new_store = list(_note_new_store(store, options))
        previous = read_manifest(directory)
        check_store_matches(previous, store, options)
        stored = store.load()
        record = stored.record if stored else None
        prepared = prepare_with_store(loaded, options, stored)
        cluster = prepared.cluster
        options = add_previous_targets(spec, directory, previous, options)
        raise_errors(check_exposed_keys(spec, options))
        packaged = package_members(prepared, options, templates)
        artifacts, obsolete = assemble_output(prepared, packaged, previous, options, templates)
        has_run = options.force and previous and record and record.has_run
        files = {str(artifact.path): artifact.data for artifact in artifacts} if has_run else {}
        unapplied = list(find_unapplied_settings(cluster, files, directory))
        changes = check_changes(artifacts, directory, obsolete, force=options.force)
        if not options.dry_run:
            if options.new_cluster or options.reissue:
                check_output_space(directory, sum(len(artifact.data) for artifact in artifacts))
            # The store is saved last, so that a failed check leaves it unchanged.
            store.save(build_record(cluster, record), prepared.pki)
            pending = artifacts if changes else ()  # without changes, do not compare again
            changes = write_artifacts(
                pending, options.output, cluster.name, obsolete=obsolete, force=options.force
            )
    return BuiltCluster(
        cluster=cluster,
        directory=directory,
        changes=changes,
        notes=prepared.notes,
        problems=(
            *new_store,
            *prepared.problems,
            *packaged.warnings,
            *unapplied,
            *check_templates(templates),
            *check_member_programs(spec, build_record(cluster, record)),
            *check_served_software(cluster, prepared.pki, options.served),
            *collect_notes(loaded, options.now),
        ),
    )


def _note_new_store(store: Store, options: Options) -> Iterator[Problem]:
    """Return a note on a new store: only the user can tell a first build from a lost store."""
    if store.is_empty:
        yield create_note(
            str(store.path),
            f"{'would create' if options.dry_run else 'created'} a new CA and new cluster "
            "IDs; they will not match a cluster that is already running",
            f"If you have built {store.cluster} before, stop and use its existing store: pass "
            "--pki DIR, or run `imagegen store restore FILE`. To make a missing store an error, as "
            "in CI, pass --existing-store.",
            summary="new cluster. If you built it before, stop and use its store: --pki DIR",
        )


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


@frozen
class Comparison:
    """The differences between a build and the existing output."""

    #: Differences in documents and client files, each described in the terms of its format.
    changes: tuple[Change, ...]
    #: Members and clients that were built but are no longer in the spec.
    removed_members: tuple[str, ...]
    removed_clients: tuple[str, ...]
    #: Every file that a build would write or remove.
    files: FileChanges

    def __bool__(self) -> bool:
        return bool(self.files)

    def to_json(self) -> dict[str, Any]:
        """Return the comparison as ``diff --json`` prints it."""
        return {
            "changes": [change.to_json() for change in self.changes],
            "removed_members": list(self.removed_members),
            "removed_clients": list(self.removed_clients),
            "files": {name: list(paths) for name, paths in asdict(self.files).items()},
        }


def compare_cluster(loaded: LoadedSpec, options: Options) -> Comparison:
    """Return what a build would change if it had the same options as the last build.

    Nothing is written. Certificates that a build would reissue are signed in memory, and differ in
    every run.
    """
    store = Store(options.pki, loaded.spec.cluster)
    stored = store.load_existing()
    directory = options.output / loaded.spec.cluster
    if not directory.is_dir():
        raise ImagegenError(
            f"{loaded.spec.cluster} was not built into this directory",
            where=str(directory),
            hint="pass the parent of the cluster directory as OUT (default: out), and the same "
            "--pki as for the build",
        )
    previous = read_manifest(directory)
    check_store_matches(previous, store, options)
    prepared = prepare_with_store(
        loaded, replace(options, reissue=True, for_running_cluster=True), stored
    )
    cluster, templates = prepared.cluster, Templates(options.templates)
    member_options = read_previous_options(cluster.spec, directory, previous, options)
    packaged = package_members(prepared, options, templates, member_options)
    artifacts, obsolete = assemble_output(prepared, packaged, previous, options, templates)
    files = {str(artifact.path): artifact.data for artifact in artifacts}
    changes = [
        change
        for member in cluster.members
        for change in compare_member(cluster, member.name, files, directory)
    ]
    built = {path.parent.name for path in directory.glob("members/*/user-data")}
    previous_clients = {str(client.get("name")) for client in (previous or {}).get("clients", ())}
    return Comparison(
        changes=(*changes, *compare_client_files(files, obsolete, directory)),
        removed_members=tuple(sorted(built - {member.name for member in cluster.members})),
        removed_clients=tuple(sorted(previous_clients - prepared.pki.client_credentials.keys())),
        files=compare_files(artifacts, directory, obsolete),
    )
