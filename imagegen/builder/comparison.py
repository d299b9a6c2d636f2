"""Compare what a build would write with the last build, for ``imagegen diff``."""

import re
from dataclasses import asdict, replace
from typing import Any

from imagegen.base.paths import is_dir
from imagegen.base.problems import ImagegenError, Problem
from imagegen.base.values import frozen
from imagegen.builder.changes import Change, compare_client_files
from imagegen.builder.packaging import assemble_output, package_members
from imagegen.builder.prepare import prepare_with_store
from imagegen.builder.stale_seeds import NOT_BUILT, check_draft
from imagegen.builder.terraform_module import list_managed_members
from imagegen.builder.version_changes import (
    is_of_other_version,
    list_spec_changes,
    note_other_version,
)
from imagegen.documents.backup_files import list_missing_secrets
from imagegen.documents.output_names import CLIENT
from imagegen.pki.issue import NEEDS_REISSUE, check_stored_pki
from imagegen.pki.model import Role
from imagegen.pki.pem import KEY_ENDING
from imagegen.session.artifacts import FileChanges, compare_files
from imagegen.session.load import LoadedSpec
from imagegen.session.manifest import read_manifest
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.session.store_guard import check_store_matches
from imagegen.store.store import parse_stored_certificate
from imagegen.targets.limits import TOO_LARGE


@frozen
class Comparison:
    """The differences between a build and the last one."""

    #: Differences in documents and client files, each described in the terms of its format.
    changes: tuple[Change, ...]
    #: Members and clients that were built but are no longer in the spec.
    removed_members: tuple[str, ...]
    removed_clients: tuple[str, ...]
    #: Every file that a build would write or remove.
    files: FileChanges
    #: Whether Terraform replaces a machine whose instance-id changes.
    uses_terraform: bool = False
    #: What the spec of a draft asks for, but a build does not provide.
    obstacles: tuple[Problem, ...] = ()
    #: What was not compared.
    notes: tuple[Problem, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.files or self.changes or self.removed_members or self.obstacles)

    def to_json(self) -> dict[str, Any]:
        """Return the comparison as ``diff --json`` prints it."""
        return {
            "changes": [change.to_json() for change in self.changes],
            "removed_members": list(self.removed_members),
            "removed_clients": list(self.removed_clients),
            "files": {name: list(paths) for name, paths in asdict(self.files).items()},
        }


def compare_cluster(
    loaded: LoadedSpec, options: Options, *, ignore_output: bool = False
) -> Comparison:
    """Return what a build would change if it had the same options as the last build.

    Nothing is written. Certificates that a build would reissue are signed in memory, and differ in
    every run. With ``ignore_output``, only the store's record of the last build is compared.
    """
    options = replace(options, reissue=True, for_running_cluster=True, replace_machines=True)
    session = Session(loaded.skip_missing_secrets("unknown\n"), options)
    stored, last, directory = session.stored, session.last_build, session.directory
    if not last.members and not is_dir(directory):
        raise ImagegenError(
            f"this directory does not contain a build of {loaded.spec.cluster}, and the store has"
            " no record of the last build",
            where=str(directory),
            hint="set OUT to the parent of the cluster's directory (default: out), and pass the"
            " same --pki that the build used",
        )
    previous = read_manifest(directory)
    check_store_matches(previous, session.store, options)
    prepared = prepare_with_store(session, options, stored)
    packaged = package_members(prepared, session, for_new_machines=False)
    files, build = assemble_output(prepared, packaged, previous, session)
    changes = (
        *list_spec_changes(prepared.cluster, last, packaged),
        *compare_client_files(last.client_files, build.client_files),
    )
    unknown = list_missing_secrets(replace(prepared.cluster, backup_secrets=loaded.backup_secrets))
    written = FileChanges()
    if not (ignore_output or unknown):
        written = compare_files(files.artifacts, directory, files.obsolete)
        if not written:  # a frozen store has no record of the build that has written these files
            changes = ()
    removed = last.client_files.keys() - build.client_files.keys()
    clients = (re.fullmatch(f"{CLIENT}/([^/]+){KEY_ENDING}", name) for name in removed)
    problems = check_draft(session, prepared.cluster, for_seeds=True)
    return Comparison(
        changes=tuple(change for change in changes if change.what not in unknown),
        removed_members=tuple(sorted(last.members.keys() - build.members.keys())),
        removed_clients=tuple(sorted(match[1] for match in clients if match)),
        files=written,
        uses_terraform=bool(list_managed_members(session)),
        obstacles=tuple(problem for problem in problems if problem.kind == NOT_BUILT),
        notes=(
            *note_other_version(session, prepared.cluster, needs_build=True),
            *loaded.note_missing_secrets(),
            *(problem for problem in packaged.warnings if problem.kind == TOO_LARGE),
        ),
    )


def is_build_outdated(session: Session) -> bool:
    """Tell whether `build --refresh` would change the record of the last build. Sign nothing."""
    if is_of_other_version(session.last_build) or _needs_certificates(session):
        return True
    options = replace(session.options, members=(), passphrase=None)
    return bool(compare_cluster(session.loaded, options, ignore_output=True))


def _needs_certificates(session: Session) -> bool:
    cluster, pki = session.cluster, session.stored.pki
    faults = check_stored_pki(cluster, pki, session.loaded.imported, session.options.now)
    if any(fault.kind == NEEDS_REISSUE for fault in faults):
        return True
    for client in cluster.spec.clients:
        if not (credential := pki.clients.get(client.name)):
            return True
        chain = parse_stored_certificate(credential.certificate_pem)
        if any(
            certificate.serial_number in pki.get_revoked_for(Role.CLIENT) for certificate in chain
        ):
            return True
    return False
