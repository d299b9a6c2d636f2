"""Report that a build creates a store, and warn if the cluster may already have one.

A build refuses to create a store if it has proof of another one (see ``store_guard``). The signs
here are weaker: only the user can tell whether this is the first build.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from imagegen.base.problems import Problem, create_note, create_warning
from imagegen.documents.output_names import MANIFEST
from imagegen.output.load import LoadedSpec
from imagegen.output.options import Options
from imagegen.store.generation import RECORD
from imagegen.store.store import Store

#: The comment in a spec that `imagegen adopt` has written.
_ADOPTED = re.compile(rb"^#.*\bimagegen adopt\b", re.MULTILINE)
_FIND_STORE = (
    "stop and use its store: pass --pki DIR, or remove the new store and run "
    "`imagegen store restore FILE`"
)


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
            f"that case, {_FIND_STORE}"
        )
        return [create_warning(str(store.path), message, hint)]
    message = f"{verb} {store.path}, which holds this cluster's keys"
    hint = "to make a missing store an error, as in CI, pass --existing-store"
    return [create_note("", message, hint, summary=message)]


def _find_earlier_builds(loaded: LoadedSpec, options: Options) -> Iterator[str]:
    """Yield signs that the cluster was built or adopted before, the strongest first."""
    spec, cluster = loaded.path, loaded.spec.cluster
    with suppress(OSError):  # a file or directory that cannot be read is not a sign
        if spec.is_file() and _ADOPTED.search(spec.read_bytes()):
            yield f"`imagegen adopt` wrote {spec} for a running cluster"
        for directory in dict.fromkeys((spec.parent, options.pki.parent, options.output.parent)):
            for record in directory.glob(f"*/{cluster}/{RECORD}"):
                yield f"{record.parent} is also a store of {cluster}"
            for manifest in directory.glob(f"*/{cluster}/{MANIFEST}"):
                yield f"{manifest.parent} has the output of an earlier build"
        if os.path.realpath(spec.parent) == os.path.realpath(options.pki.parent) and _is_in_git(
            spec
        ):
            yield f"{spec} is committed in git, and may have been built in another checkout"


def _is_in_git(spec: Path) -> bool:
    """Tell whether the current commit of a git work tree contains the spec."""
    git = shutil.which("git")
    if not git or not any((folder / ".git").exists() for folder in spec.absolute().parents):
        return False
    command = (git, "cat-file", "-e", f"HEAD:./{spec.name}")
    return not subprocess.run(command, cwd=spec.parent, capture_output=True, check=False).returncode  # noqa: S603
