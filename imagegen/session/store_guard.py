"""Check that a build uses the store which its existing output was built from.

A cluster runs with the CAs and IDs of one store. A build from another store would overwrite
the last credentials that the cluster accepts, and render members that it rejects. So a build
stops if its store does not match the existing output. It creates a store only if it builds the
whole cluster and nothing was built before.

The evidence is each member's instance-id, which is derived from the store ID. The manifest also
records that ID, to help users find the store. Weaker signs of another store
only cause a warning, because only the user can tell whether this is the first build.
"""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Any

from imagegen.base.ownership import explain_access_errors
from imagegen.base.paths import exists, is_file, list_matching
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    ProblemsError,
    create_note,
    create_warning,
)
from imagegen.cluster.identity import is_instance_id_of
from imagegen.documents.output_names import CLIENT, MANIFEST, MEMBERS
from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.specification.model import Spec
from imagegen.store.generation import RECORD
from imagegen.store.record import ClusterRecord
from imagegen.store.renamed import check_not_renamed, find_other_names
from imagegen.store.store import Store

#: A hint that is safe in every case, because it does not delete anything.
FIND_STORE_HINT = (
    "point --pki at the directory that contains the original store, or restore a backup with"
    " `imagegen store restore FILE`. If this is a different cluster with the same name, choose"
    " another --output, or move the old output away"
)

#: The comment in a spec that `imagegen adopt` has written.
_ADOPTED = re.compile(rb"^#.*\bimagegen adopt\b", re.MULTILINE)


def check_store_may_be_created(store: Store, options: Options, loaded: LoadedSpec) -> None:
    """Refuse to create a store if the cluster was probably built from another store."""
    directory = options.output / store.cluster
    # Users delete and share the output, so it must not overlap with the store.
    output, store_path = directory.resolve(), store.path.resolve()
    if output.is_relative_to(store_path) or store_path.is_relative_to(output):
        message = f"overlaps with the store {store.path}; the output needs a directory of its own"
        raise ImagegenError(message, where=str(directory), hint="choose another --output or --pki")
    # Read the output before the store: a simultaneous build saves them in the opposite order.
    built = has_build(directory)
    if not store.is_empty:
        return
    if not options.new_cluster:
        check_not_renamed(
            loaded.spec, store, partial(_is_separate, loaded.path, options.now), for_build=True
        )
    if options.existing_store or options.refresh:
        store.load_existing()
    if built and not options.new_cluster:
        message = f"was built earlier, but its store is missing from {store.path}"
        hint = f"{FIND_STORE_HINT}.\n{give_advice(Advice.WITHOUT_STORE, {Evidence.NO_STORE})}"
        raise ImagegenError(message, where=str(directory), hint=hint)
    beside_spec = loaded.path.parent / options.pki
    if not Store(beside_spec, store.cluster).is_empty:
        message = (
            f"no store found, but there is one next to the spec: {beside_spec / store.cluster}"
        )
        hint = f"use that store: --pki {quote(str(beside_spec))}"
        raise ImagegenError(message, where=str(store.path), hint=hint)
    if options.members:
        raise ImagegenError(
            "there is no store yet, and a build with --member cannot create one",
            where=str(store.path),
            hint="build the whole cluster once, then use that store for every member. If the "
            "cluster was built elsewhere, pass --pki DIR, where DIR contains its store",
        )


def has_build(directory: Path) -> bool:
    """Tell whether a cluster's directory in the output has files of a build."""
    with explain_access_errors(directory, "cannot read", "check the permissions of --output"):
        return any(exists(directory / name) for name in (MANIFEST, MEMBERS, CLIENT))


def find_renamed_cluster(loaded: LoadedSpec, store: Store, now: datetime) -> ClusterRecord | None:
    """Return a cluster with data and another name, whose addresses a first build would take."""
    for other in find_other_names(loaded.spec, store):
        stored = Store(store.path.parent, other.cluster).load()
        if (
            stored
            and not stored.record.is_draft
            and not _is_separate(loaded.path, now, stored.record)
        ):
            return stored.record
    return None


def _is_separate(spec: Path, now: datetime, other: ClusterRecord) -> bool:
    """Tell whether a cluster with the same addresses is a separate one, and was not renamed.

    Clusters for separate networks can share addresses. Such a cluster is built in the same run, or
    still has a spec of its own beside this one.
    """
    if other.created >= now and not other.has_run:
        return True
    return any(_find_specs(spec.parent, other.cluster))


def _find_specs(directory: Path, cluster: str) -> Iterator[Path]:
    """Yield the specs in a directory that are for the cluster of this name."""
    setting = re.compile(rf"^cluster: *[\"']?{re.escape(cluster)}(?![\w.-])", re.MULTILINE)
    for path in sorted(directory.glob("*.y*ml")):
        with suppress(OSError):
            if setting.search(path.read_text(encoding="utf-8-sig", errors="replace")):
                yield path


@contextmanager
def explain_copied_spec(loaded: LoadedSpec) -> Iterator[None]:
    """If a spec does not fit its store, name another spec that the store may belong to."""
    try:
        yield
    except ProblemsError as error:
        path, cluster = loaded.path, loaded.spec.cluster
        for other in _find_specs(path.parent, cluster):
            if other.resolve() != path.resolve():
                first, *rest = error.problems
                hint = (
                    f"{other} also has `cluster: {cluster}`. If {path} is for a second cluster,"
                    f" change its `cluster`. The rest applies only if it is not.\n{first.hint}"
                )
                raise ProblemsError((replace(first, hint=hint), *rest)) from None
        raise


def check_store_matches(manifest: Mapping[str, Any] | None, store: Store, options: Options) -> None:
    """Check that the existing output was built from this store, in any of its generations."""
    if options.new_cluster and store.is_empty:
        return
    directory = options.output / store.cluster
    instance_ids = _read_instance_ids(manifest, directory)
    # One match is enough: members may be built at different times, but all from one store.
    if not instance_ids or any(
        is_instance_id_of(store_id, store.cluster, name, instance_id)
        for store_id in store.list_store_ids()
        for name, instance_id in instance_ids.items()
    ):
        return
    recorded_id = (manifest or {}).get("store_id")
    source = f"the store with ID {recorded_id}" if recorded_id else "another store"
    message = f"was built from {source}, not from {store.path}"
    raise ImagegenError(message, where=str(directory), hint=FIND_STORE_HINT)


def _read_instance_ids(manifest: Mapping[str, Any] | None, directory: Path) -> dict[str, str]:
    """Return the built members' instance-ids, from the manifest or else from their documents."""
    if manifest is not None:
        return {entry["name"]: str(entry.get("instance_id")) for entry in manifest["members"]}
    instance_ids = {}
    paths = (folder / "meta-data" for folder in list_matching(directory / MEMBERS, "*"))
    for path in filter(exists, paths):
        text = path.read_text(encoding="utf-8-sig", errors="replace")
        if match := re.search(r"^instance-id: *[\"']?([^\"'\s]+)", text, re.MULTILINE):
            instance_ids[path.parent.name] = match[1]
    return instance_ids


def report_new_store(loaded: LoadedSpec, store: Store, options: Options) -> list[Problem]:
    """Return a note or a warning if the build will create the store. Call this before it does."""
    if not store.is_empty:
        return []
    verb = "would create" if options.dry_run else "created"
    sign = None if options.new_cluster else next(_find_earlier_builds(loaded, options), None)
    if sign:
        message = f"{verb} a new store, but {sign}"
        hint = (
            f"If {store.cluster} is running, it will reject the new seeds and certificates. In "
            "that case, use the original store instead: pass --pki DIR, or remove the new store "
            "and run `imagegen store restore FILE`"
        )
        return [create_warning(str(store.path), message, hint)]
    message = f"{verb} {store.path}, which holds this cluster's keys"
    hint = "to make a missing store an error (for example in CI), pass --existing-store"
    return [create_note("", message, hint, summary=message), *_note_ignored_stores(options.pki)]


def _note_ignored_stores(root: Path) -> Iterator[Problem]:
    if exists(rule := root / ".gitignore"):
        message = f"git ignores {root}. To share it with a team through git, delete {rule}"
        hint = "First read `imagegen docs store a-team-with-git`"
        yield create_note("", message, hint, summary=message, kind="ignored-by-git")


def warn_of_shared_addresses(spec: Spec, store: Store, output: Path) -> Iterator[Problem]:
    """Name another cluster that has the addresses of this one."""
    if other := next(find_other_names(spec, store), None):
        yield create_warning(
            spec.cluster,
            f"has member addresses that cluster {other.cluster} also has",
            "Change the addresses, unless the two clusters are on separate networks. If"
            f" {other.cluster} no longer exists and you do not need its keys, delete"
            f" {store.path.with_name(other.cluster)} and"
            f" {output / other.cluster}",
            kind="shared-addresses",
        )


def _find_earlier_builds(loaded: LoadedSpec, options: Options) -> Iterator[str]:
    """Yield signs that the cluster was built or adopted before, the strongest first."""
    spec, cluster = loaded.path, loaded.spec.cluster
    with suppress(OSError):  # a file or directory that cannot be read is not a sign
        if is_file(spec) and _ADOPTED.search(spec.read_bytes()):
            yield f"`imagegen adopt` wrote {spec} for a running cluster"
        for directory in dict.fromkeys((spec.parent, options.pki.parent, options.output.parent)):
            for record in directory.glob(f"*/{cluster}/{RECORD}"):
                yield f"{record.parent} is also a store of {cluster}"
            for manifest in directory.glob(f"*/{cluster}/{MANIFEST}"):
                yield f"{manifest.parent} contains the output of an earlier build"
        is_beside_store = os.path.realpath(spec.parent) == os.path.realpath(options.pki.parent)
        if is_beside_store and _is_in_git(spec):
            yield (
                f"{spec} is committed to git, so the cluster may have been built in another"
                " checkout"
            )


def _is_in_git(spec: Path) -> bool:
    """Tell whether the current commit of a git work tree contains the spec."""
    git = shutil.which("git")
    if not git or not any(exists(folder / ".git") for folder in spec.absolute().parents):
        return False
    command = (git, "cat-file", "-e", f"HEAD:./{spec.name}")
    return not subprocess.run(command, cwd=spec.parent, capture_output=True, check=False).returncode  # noqa: S603
