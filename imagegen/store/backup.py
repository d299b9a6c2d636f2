"""Back up all stores to one file, and restore them from it.

The file is a compressed tar archive, so ``tar xzf`` can restore a store too. The gzip checksum at
its end reveals any damage.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import os
import re
import shutil
import tarfile
import zlib
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path, PurePosixPath

from imagegen.base import files
from imagegen.base.problems import (
    ImagegenError,
    Problem,
    Severity,
    create_warning,
    explain_os_errors,
    raise_errors,
)
from imagegen.base.values import frozen
from imagegen.store.generation import CLIENTS, MEMBERS, RECORD, WrongClusterError
from imagegen.store.links import CURRENT, GENERATIONS, link_names
from imagegen.store.store import Store

#: Maximum size of a file in bytes, 100 times the size of a record with 1,000 members.
LARGEST_FILE = 16 * 1024 * 1024
#: The files to restore: CLUSTER/generations/N/FILE.
_PATH = re.compile(rf"[^/.][^/]*/{GENERATIONS}/[0-9]+(/[^/.][^/]*)+")


@frozen
class StoreBackup:
    """A backup that was verified."""

    clusters: tuple[str, ...]
    size: int
    sha256: str
    #: A warning for each store that was skipped because it belongs to another cluster.
    warnings: tuple[Problem, ...]


@frozen
class RestoredStores:
    """The result for each store in a backup, by cluster name."""

    restored: tuple[str, ...]
    #: Stores that already existed and are identical to the backup.
    unchanged: tuple[str, ...]
    problems: tuple[Problem, ...]


def write_backup(root: Path, file: Path) -> StoreBackup:
    """Save every store below ``root`` to a file, which appears only after it was verified."""
    stores, problems = _load_stores(root)
    raise_errors(problems)
    if not stores:
        raise_errors(replace(problem, severity=Severity.ERROR) for problem in problems)
        hint = "Pass the directory that contains the stores with --pki"
        raise ImagegenError("contains no store", where=str(root), hint=hint)
    try:
        with ExitStack() as closing:
            for store in stores:
                closing.enter_context(store.lock())
            with files.open_new_file(file) as temporary:
                written: dict[str, str] = {}
                with tarfile.open(fileobj=temporary, mode="w:gz") as archive:
                    for store in stores:
                        written |= _add_store(archive, store)
                temporary.flush()
                with gzip.open(temporary.name) as saved:
                    read = {name: _hash(data) for name, data, _ in _read_files(saved, str(file))}
                if read != written:
                    raise ImagegenError("was not written correctly", where=str(file))
                size, sha256 = temporary.tell(), _hash(Path(temporary.name).read_bytes())
    except FileExistsError:
        raise ImagegenError("already exists", where=str(file), hint="Choose another file") from None
    except OSError as error:
        message = f"cannot write the backup: {error.strerror}"
        hint = "Free some disk space, or choose another file"
        raise ImagegenError(message, where=str(file), hint=hint) from None
    names = tuple(store.cluster for store in stores)
    return StoreBackup(clusters=names, size=size, sha256=sha256, warnings=tuple(problems))


def _load_stores(root: Path) -> tuple[list[Store], list[Problem]]:
    """Return the valid stores below a directory, and the problems of damaged stores.

    A store that was renamed gets only a warning, because no command can use it under that name.
    """
    valid, problems = [], []
    for path in sorted(root.iterdir()) if root.is_dir() else ():
        store = Store(root, path.name)
        if path.name[0] == "." or not path.is_dir() or store.is_empty:
            continue
        try:
            store.load_existing()
        except WrongClusterError as error:
            problems += [
                create_warning(
                    str(store.path),
                    f"was skipped: its {RECORD} {problem.what}",
                    "Rename the directory to the cluster's name in its spec. To keep it aside "
                    "without this warning, start its name with a dot",
                )
                for problem in error.problems
            ]
        except ImagegenError as error:
            problems += error.problems
        else:
            valid.append(store)
    return valid, problems


def _hash(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def _add_store(archive: tarfile.TarFile, store: Store) -> dict[str, str]:
    """Add a store to the archive. Return the digest of each file."""
    digests = {}
    for path in (store.path, *sorted(store.path.rglob("*"))):
        name = str(path.relative_to(store.path.parent))
        if not (path.is_symlink() or path.is_dir() or _PATH.fullmatch(name)):
            continue  # skip the lock file, and files that do not belong to the store
        entry = archive.gettarinfo(path, name)
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = ""
        data = path.read_bytes() if entry.isreg() else entry.linkname.encode()
        if entry.isreg() or path == store.path / CURRENT:
            digests[entry.name] = _hash(data)
        archive.addfile(entry, io.BytesIO(data) if entry.isreg() else None)
    return digests


def restore_backup(file: Path, root: Path) -> RestoredStores:
    """Restore the stores that do not exist below ``root``, each with one rename.

    Existing stores do not change. A store that differs from the backup is reported as a problem.
    Nothing is restored from a damaged file.
    """
    hint = "Existing stores did not change. Fix this error, then run the command again"
    with explain_os_errors(file, "cannot restore", hint):
        files.make_private_directory(root)
        with files.open_staging_directory(root, "restore") as folder:
            files.make_private_directory(folder)
            _unpack(file, folder)
            stores, problems = _load_stores(folder)
            raise_errors(problems)
            if not stores and not problems:
                raise _make_backup_error(str(file), "contains no store")
            for store in stores:
                with store.lock():
                    link_names(store.path, store.path / CURRENT)
            return _put_in_place(stores, root, problems)


def _put_in_place(stores: list[Store], root: Path, problems: list[Problem]) -> RestoredStores:
    restored, unchanged = [], []
    for store in stores:
        existing = Store(root, store.cluster)
        if existing.is_empty:
            with existing.lock():
                shutil.rmtree(existing.path)
            store.path.rename(existing.path)
            restored.append(store.cluster)
        elif _read_contents(existing) == _read_contents(store):
            unchanged.append(store.cluster)
        else:
            message = "already exists and differs from the backup, so it was not changed"
            # Commands ignore a directory whose name starts with a dot.
            aside = existing.path.with_name(f".{existing.path.name}.old")
            hint = f"To restore the one from the backup, first run: mv {existing.path} {aside}"
            problems.append(Problem(where=str(existing.path), what=message, hint=hint))
    files.sync_directory(root)
    return RestoredStores(
        restored=tuple(restored), unchanged=tuple(unchanged), problems=tuple(problems)
    )


def _read_contents(store: Store) -> dict[str, bytes]:
    paths = (
        p for folder in store.list_generations().values() for p in folder.rglob("*") if p.is_file()
    )
    contents = {str(path.relative_to(store.path)): path.read_bytes() for path in paths}
    return contents | {CURRENT: str(store.current_generation).encode()}


def _unpack(file: Path, folder: Path) -> None:
    """Write the stores of a backup below ``folder``, accessible only to the current user."""
    with gzip.open(file) as saved:
        for name, data, seconds in _read_files(saved, str(file)):
            path = folder / name
            files.make_private_directory(path.parent)
            if path.name == CURRENT:
                path.symlink_to(data.decode())
            else:
                files.write_new_file(path, data)
                os.utime(path, (seconds, seconds))
    for generation in folder.glob(f"*/{GENERATIONS}/*"):
        for name in (MEMBERS, CLIENTS):
            files.make_private_directory(generation / name)


def _read_files(saved: gzip.GzipFile, where: str) -> Iterator[tuple[str, bytes, float]]:
    """Yield name, contents and time of each file in a backup. For ``current``, yield its target."""
    try:
        with tarfile.open(fileobj=saved, mode="r|") as archive:
            for entry in archive:
                if entry.isreg() and _PATH.fullmatch(entry.name) and entry.size <= LARGEST_FILE:
                    content = archive.extractfile(entry)
                    assert content is not None  # tells mypy that this is a regular file
                    yield entry.name, content.read(), entry.mtime
                elif entry.issym() and PurePosixPath(entry.name).match(f"*/{CURRENT}"):
                    if not re.fullmatch(rf"{GENERATIONS}/[0-9]+", entry.linkname):
                        raise _make_backup_error(where, f"{entry.name} links outside the store")
                    yield entry.name, entry.linkname.encode(), entry.mtime
                elif not entry.isdir() and not entry.issym():
                    raise _make_backup_error(where, f"unexpected file {entry.name!r}")
        while saved.read(1 << 20):  # read to the end, where gzip verifies its checksum
            pass
    except (tarfile.TarError, EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise _make_backup_error(where, f"is damaged or not a backup: {error}") from None


def _make_backup_error(where: str, what: str) -> ImagegenError:
    hint = "Choose a file that was written by `imagegen store backup`"
    return ImagegenError(what, where=where, hint=hint)
