"""Back up all stores and their specs to one file, and restore them from it.

:mod:`imagegen.store.archive` describes the file.
"""

import errno
import hashlib
import io
import os
import shlex
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import IO

from imagegen.base import files
from imagegen.base.paths import exists, is_dir, is_symlink, list_matching, list_tree
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    Severity,
    create_warning,
    explain_os_errors,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.store import archive, links
from imagegen.store.access import LOCK
from imagegen.store.generation import RECORD, WrongClusterError, explain_store_errors, is_stray
from imagegen.store.links import CURRENT
from imagegen.store.spec_files import (
    RestoredFiles,
    collect_files,
    decode_path,
    find_specs,
    restore_files,
)
from imagegen.store.state_files import (
    HAS_RUN,
    OBSERVED_FOLDER,
    ignore_observations,
    list_state_files,
)
from imagegen.store.store import Store

#: What to do if a backup cannot be written, by the number of the error.
_WRITE_HINTS = {
    errno.ENOSPC: "Free some disk space, or write the backup somewhere else",
    errno.EDQUOT: "Free some disk space, or write the backup somewhere else",
    errno.EACCES: "Choose a directory that you can write to",
    errno.EROFS: "Choose a directory that you can write to",
}


@frozen
class StoreBackup:
    """A backup that was verified."""

    clusters: tuple[str, ...]
    #: The specs and the files that they name, relative to the directory of the backup's command.
    spec_files: tuple[Path, ...]
    size: int
    sha256: str
    #: A warning for each store, spec or other file that the backup does not have.
    warnings: tuple[Problem, ...]


@frozen
class RestoredStores:
    """The result for each store in a backup, by cluster name."""

    restored: tuple[str, ...]
    #: Stores that already existed and are identical to the backup.
    unchanged: tuple[str, ...]
    #: The specs and the files that they name. Backups of earlier versions have none.
    spec_files: RestoredFiles
    problems: tuple[Problem, ...]


def write_backup(
    root: Path,
    file: Path,
    *,
    directory: Path | None = None,
    specs: Sequence[Path] = (),
    with_ca_keys: bool = False,
    pipe: IO[bytes] | None = None,
) -> StoreBackup:
    """Save every store below ``root`` to a file, which appears only after it was verified.

    With ``directory``, also save ``specs``, the specs that are found there, and their files. The
    keys of imported CAs are among them only ``with_ca_keys``. With ``pipe``, the backup is written
    there instead, and never to a disk.
    """
    stores, problems = _load_stores(root)
    raise_errors(problems)
    if not stores:
        raise_errors(replace(problem, severity=Severity.ERROR) for problem in problems)
        hint = "Set --pki to the directory that contains the stores"
        raise ImagegenError("contains no store", where=str(root), hint=hint)
    spec_files: dict[str, Path] = {}
    if directory is not None:
        spec_files, warnings = _collect_spec_files(stores, directory, specs, with_ca_keys)
        problems += warnings
    with ExitStack() as closing:
        entries: list[archive.Entry] = []
        for store in stores:
            closing.enter_context(store.lock())
            with explain_store_errors(store.path):
                entries += archive.list_store_entries(links.read_layout(store.path))
        entries += archive.list_spec_entries(spec_files)
        size, sha256 = _write_pipe(file, pipe, entries) if pipe else _write_file(file, entries)
    return StoreBackup(
        clusters=tuple(store.cluster for store in stores),
        spec_files=tuple(map(decode_path, spec_files)),
        size=size,
        sha256=sha256,
        warnings=tuple(problems),
    )


def _collect_spec_files(
    stores: Sequence[Store], directory: Path, given: Sequence[Path], with_ca_keys: bool
) -> tuple[dict[str, Path], list[Problem]]:
    """Return the specs of these stores with their files, and warnings about missing ones."""
    records = {store.cluster: store.load_existing().record for store in stores}
    specs = find_specs(records, stores[0].path.parent, directory, given)
    paths, warnings = collect_files(specs, with_ca_keys=with_ca_keys)
    if without_spec := sorted(records.keys() - {spec.cluster for spec in specs}):
        message = "no spec found in or below the current directory, so only the store was backed up"
        hint = "To include the spec, make another backup with --spec FILE"
        warnings.append(create_warning(", ".join(without_spec), message, hint))
    return paths, warnings


def _write_file(file: Path, entries: Sequence[archive.Entry]) -> tuple[int, str]:
    """Write and verify a backup. Return its size and its SHA-256 digest."""
    if not exists(file.parent):
        message = f"cannot write the backup: the directory {file.parent} does not exist"
        hint = f"Create it: mkdir -p {shlex.quote(str(file.parent))}"
        raise ImagegenError(message, where=str(file), hint=hint)
    try:
        with files.open_new_file(file) as temporary:
            digests = archive.write_archive(temporary, entries)
            temporary.flush()
            if archive.read_digests(Path(temporary.name)) != digests:
                raise ImagegenError("was not written correctly", where=str(file))
            with Path(temporary.name).open("rb") as saved:
                return temporary.tell(), hashlib.file_digest(saved, "sha256").hexdigest()
    except FileExistsError:
        raise ImagegenError("already exists", where=str(file), hint="Choose another file") from None
    except OSError as error:
        message = f"cannot write the backup: {error.strerror}"
        hint = _WRITE_HINTS.get(error.errno or 0, "Choose another file")
        raise ImagegenError(message, where=str(file), hint=hint) from None


def _write_pipe(name: Path, pipe: IO[bytes], entries: Sequence[archive.Entry]) -> tuple[int, str]:
    """Verify a backup in memory, then write it. Return its size and its SHA-256 digest."""
    memory = io.BytesIO()
    with explain_os_errors(name, "cannot write the backup"):
        digests = archive.write_archive(memory, entries)
        data = memory.getvalue()
        if archive.read_digests(name, io.BytesIO(data)) != digests:
            raise ImagegenError("was not written correctly", where=str(name))
        pipe.write(data)
        pipe.flush()
    return len(data), hashlib.sha256(data).hexdigest()


def _load_stores(root: Path) -> tuple[list[Store], list[Problem]]:
    """Return the valid stores below a directory, and the problems of damaged stores.

    A store that was renamed gets only a warning, because no command can use it under that name.
    """
    valid, problems = [], []
    with explain_store_errors(root):
        paths = sorted(root.iterdir()) if is_dir(root) else []
    for path in paths:
        store = Store(root, path.name)
        if path.name[0] == "." or not is_dir(path) or store.is_empty:
            continue
        try:
            store.load_existing()
        except WrongClusterError as error:
            problems += [
                create_warning(
                    str(store.path),
                    f"was skipped: its {RECORD} {problem.what}",
                    "Rename the directory to match `cluster` in the spec. To make imagegen ignore"
                    " it instead, prefix its name with a dot",
                )
                for problem in error.problems
            ]
        except ImagegenError as error:
            problems += error.problems
        else:
            valid.append(store)
    return valid, problems


def restore_backup(file: Path, root: Path, *, directory: Path | None = None) -> RestoredStores:
    """Restore the stores that do not exist below ``root``, each with one rename.

    With ``directory``, also restore the specs and their files there. Existing stores and files do
    not change. A store that differs from the backup is reported as a problem. Nothing is restored
    from a damaged file.
    """
    hint = "Existing stores were not changed. Fix this error, then run the command again"
    with explain_os_errors(file, "cannot restore", hint):
        files.make_ignored_directory(root)
        with files.open_staging_directory(root, "restore") as folder:
            files.make_private_directory(folder)
            archive.unpack(file, folder)
            stores, problems = _load_stores(folder)
            raise_errors(problems)
            if not stores and not problems:
                raise archive.make_backup_error(file, "contains no store")
            restored, unchanged = [], []
            for store in stores:
                existing = Store(root, store.cluster)
                if _is_unused(existing) and _put_in_place(store, existing):
                    restored.append(store.cluster)
                elif _read_contents(existing) == _read_contents(store):
                    unchanged.append(store.cluster)
                else:
                    problems.append(_explain_difference(existing))
                _return_strays(existing)
            spec_files = RestoredFiles()
            if directory is not None:
                clusters = {store.cluster for store in stores}
                spec_files = restore_files(folder / archive.SPECS, directory, clusters, root)
    return RestoredStores(
        restored=tuple(restored),
        unchanged=tuple(unchanged),
        spec_files=spec_files,
        problems=tuple(problems),
    )


def _is_unused(store: Store) -> bool:
    """Tell whether a store's directory is missing, or has only what a refused build leaves."""
    if not store.is_empty:
        return False
    paths = (path for path in list_tree(store.path) if is_symlink(path) or not is_dir(path))
    return all(
        path == store.path / CURRENT or links.is_name_link(path) or is_stray(path) for path in paths
    )


def _put_in_place(store: Store, unused: Store) -> bool:
    """Replace an unused directory, but keep its stray files. Return False if it is now in use."""
    if is_symlink(unused.path) or os.path.ismount(unused.path):
        message = "is a link or a mount point, which a restore cannot replace"
        hint = f"Link or mount {unused.path.parent} instead, then run the command again"
        raise ImagegenError(message, where=str(unused.path), hint=hint)
    links.link_names(store.path, store.path / CURRENT)
    if exists(store.path / OBSERVED_FOLDER):
        ignore_observations(store.path)
    aside = _locate_strays(unused)
    with unused.lock():
        if not _is_unused(unused):  # a build has had the lock
            return False
        files.make_private_directory(aside)
        links.move_strays(unused.path, aside, staying=(unused.path / LOCK,))
        for path in list_matching(unused.path, "[!.]*"):
            links.remove_path(path)
        # The lock is not deleted, because NFS and FUSE would keep the open file in the directory.
        (unused.path / LOCK).rename(store.path / LOCK)
    unused.path.rmdir()
    store.path.rename(unused.path)
    files.sync_directory(unused.path.parent)
    return True


def _locate_strays(store: Store) -> Path:
    """Return where stray files wait during a restore. A staging directory would be deleted."""
    return store.path.with_name(f".{store.cluster}.strays")


def _return_strays(store: Store) -> None:
    """Put back the stray files that this restore or an interrupted one has moved aside."""
    aside = _locate_strays(store)
    if exists(aside):
        links.move_strays(aside, store.path)
        aside.rmdir()


def _explain_difference(existing: Store) -> Problem:
    message = "already exists and differs from the backup, so it was not changed"
    # Commands ignore a directory whose name starts with a dot.
    aside = existing.path.with_name(f".{existing.path.name}.old")
    move = shlex.join(["mv", str(existing.path), str(aside)])
    hint = f"To use the backup, move this store aside with `{move}`, then restore again"
    return Problem(where=str(existing.path), what=message, hint=hint)


def _read_contents(store: Store) -> tuple[int, dict[str, dict[str, bytes]]]:
    """Return the number of the current generation, and all contents except observations."""
    layout = links.read_layout(store.path)
    paths = {str(number): folder for number, folder in layout.list_folders().items()}
    state = (path for path in list_state_files(store.path) if path.name != HAS_RUN)
    paths |= {path.name: path for path in state if path.parent.name != OBSERVED_FOLDER}
    return layout.number, {name: links.read_contents(path) for name, path in paths.items()}
