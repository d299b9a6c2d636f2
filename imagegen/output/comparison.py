"""Compare what a build would write with the existing output, for ``imagegen diff``."""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Any

from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.documents.templates import Templates
from imagegen.inputs.load import LoadedSpec
from imagegen.inputs.options import Options
from imagegen.output.artifacts import FileChanges, compare_files
from imagegen.output.changes import Change, compare_client_files, compare_member
from imagegen.output.manifest import read_manifest
from imagegen.output.packaging import assemble_output, package_members
from imagegen.output.prepare import prepare_with_store
from imagegen.output.previous_options import read_previous_options
from imagegen.output.store_guard import check_store_matches
from imagegen.store.store import Store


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
