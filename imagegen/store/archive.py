"""Write and read the file of a store backup.

    CLUSTER/        each store, with its generations, links and state files
    _specs/         the specs, and the files that they name

The file is a compressed tar archive, so ``tar xzf`` can restore a store too. The gzip checksum at
its end reveals any damage.
"""

import gzip
import hashlib
import io
import os
import re
import shutil
import tarfile
import zlib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from shlex import quote
from typing import IO

from imagegen.base import files
from imagegen.base.paths import is_dir, is_file
from imagegen.base.problems import ImagegenError
from imagegen.base.user_files import open_input
from imagegen.base.values import frozen
from imagegen.store.access import check_readable
from imagegen.store.generation import CLIENTS, MEMBERS, list_entries
from imagegen.store.links import CURRENT, GENERATIONS, Layout, create_link
from imagegen.store.state_files import SUBJECTS, list_state_files

#: No cluster can have this name.
SPECS = "_specs"
#: Maximum size of a file in a backup, in bytes. That is four times the largest bundle.
LARGEST_FILE = 256 * 1024 * 1024
#: Beyond that size, all files together may be this many times as large as the backup itself.
MOST_COMPRESSION = 100
#: The most bytes of headers and padding before each file, and after the last one.
_LARGEST_GAP = 1024 * 1024
_NAME = r"[^/.][^/]*"
_STATE_FILE = "|".join(map(re.escape, SUBJECTS))
_STORE_FILE = re.compile(rf"{_NAME}/({GENERATIONS}/[0-9]+(/{_NAME})+|{_STATE_FILE})")
_CURRENT_LINK = re.compile(rf"(?!{SPECS}/){_NAME}/{CURRENT}")
_SPEC_FILE = re.compile(rf"{SPECS}(/(?!\.\.?(/|$))[^/]+)+")
#: How encrypted files begin, and the programs that decrypt them.
_ENCRYPTED = {
    b"age-encryption.org/": "age",
    b"-----BEGIN AGE ENCRYPTED FILE": "age",
    b"-----BEGIN PGP MESSAGE": "gpg",
    b"\x8c\x0d\x04": "gpg",
}


@frozen
class Entry:
    """A file or directory to save, or with ``target`` a link."""

    name: str
    source: Path
    target: str = ""


def list_store_entries(layout: Layout) -> list[Entry]:
    """Return the entries of a store, with the links that a copy of it may have lost."""
    store, cluster = layout.store, layout.store.name
    if not layout.number:
        layout.check_conflicts()
    entries = [
        Entry(name=cluster, source=store),
        Entry(name=f"{cluster}/{GENERATIONS}", source=store),
    ]
    for number, folder in layout.list_folders().items():
        entries += _list_tree(f"{cluster}/{GENERATIONS}/{number}", folder)
    for path in list_state_files(store):
        entries += _list_tree(f"{cluster}/{path.relative_to(store)}", path)
    targets = {CURRENT: f"{GENERATIONS}/{layout.number}"}
    targets |= {path.name: f"{CURRENT}/{path.name}" for path in list_entries(layout.folder)}
    return entries + [
        Entry(name=f"{cluster}/{name}", source=store, target=target)
        for name, target in targets.items()
    ]


def _list_tree(name: str, path: Path) -> Iterator[Entry]:
    """Yield a file, or a directory and its contents. Skip links that lead nowhere."""
    if is_file(path):
        check_readable(path)
        yield Entry(name=name, source=path)
    elif is_dir(path):
        yield Entry(name=name, source=path)
        for child in list_entries(path):
            yield from _list_tree(f"{name}/{child.name}", child)


def list_spec_entries(paths: Mapping[str, Path]) -> list[Entry]:
    """Return the entries of specs and their files, given by their paths in the backup."""
    return [Entry(name=f"{SPECS}/{name}", source=path) for name, path in paths.items()]


def write_archive(file: IO[bytes], entries: Iterable[Entry]) -> dict[str, str]:
    """Write an archive with private modes. Return what :func:`read_digests` must return for it."""
    digests = {}
    with tarfile.open(fileobj=file, mode="w:gz") as archive:
        for entry in entries:
            info, data = tarfile.TarInfo(entry.name), b""
            info.mtime, info.mode = entry.source.stat().st_mtime, files.PRIVATE_DIRECTORY
            if entry.target:
                info.type, info.linkname = tarfile.SYMTYPE, entry.target
                data = entry.target.encode()
            elif is_dir(entry.source):
                info.type = tarfile.DIRTYPE
            else:
                data = entry.source.read_bytes()
                info.size, info.mode = len(data), files.PRIVATE
            archive.addfile(info, io.BytesIO(data) if info.isreg() else None)
            if info.isreg() or _is_current_link(info):
                digests[entry.name] = hashlib.sha256(data).hexdigest()
    return digests


def read_digests(file: Path, content: IO[bytes] | None = None) -> dict[str, str]:
    """Return the SHA-256 digest of everything that :func:`unpack` would write, by name.

    Pass ``content`` for a backup that is not on the disk.
    """
    with _explain_damage(file), content or file.open("rb") as source:
        entries = _read_files(file, source)
        return {info.name: hashlib.sha256(data.read()).hexdigest() for info, data in entries}


def unpack(file: Path, folder: Path) -> None:
    """Write the files of a backup below ``folder``, accessible only to the current user."""
    with _explain_damage(file), open_input(file) as source:
        _check_not_encrypted(file, source.peek())
        for info, content in _read_files(file, source):
            path = folder / info.name
            files.make_private_directory(path.parent)
            if info.issym():
                create_link(path, Path(info.linkname))
                continue
            with files.create_file(path) as copy:
                shutil.copyfileobj(content, copy)
                files.sync_file(copy)
            with files.ignore_unsupported():
                os.utime(path, (info.mtime, info.mtime))
    for generation in folder.glob(f"[!_]*/{GENERATIONS}/*"):
        for name in (MEMBERS, CLIENTS):
            files.make_private_directory(generation / name)


def _check_not_encrypted(file: Path, beginning: bytes) -> None:
    for header, program in _ENCRYPTED.items():
        if beginning.startswith(header):
            name = quote(str(file)) if file.parent != Path("/dev") else "FILE"
            hint = f"Decrypt it in a pipe: `{program} --decrypt {name} | imagegen store restore -`"
            raise ImagegenError(f"is encrypted with {program}", where=str(file), hint=hint)


def _is_current_link(info: tarfile.TarInfo) -> bool:
    return info.issym() and bool(_CURRENT_LINK.fullmatch(info.name))


class _RationedReader(io.RawIOBase):
    """Reads only as much of a stream as its entries have announced, so that it must end."""

    def __init__(self, stream: IO[bytes] | gzip.GzipFile) -> None:
        self._stream, self.ration, self.total = stream, _LARGEST_GAP, 0

    def read(self, size: int = -1) -> bytes:
        """Return the next bytes, or raise ValueError."""
        data = self._stream.read(size)
        self.ration -= len(data)
        self.total += len(data)
        if self.ration < 0:
            raise ValueError("it has other data than files")
        return data


def _read_files(file: Path, source: IO[bytes]) -> Iterator[tuple[tarfile.TarInfo, IO[bytes]]]:
    """Yield each file in a backup with its content. For ``current``, the content is its target."""
    packed = _RationedReader(source)
    with gzip.open(packed) as unpacked:
        saved = _RationedReader(unpacked)
        with tarfile.open(fileobj=saved, mode="r|") as archive:
            for info in archive:
                _check_size(file, info, unpacked=saved.total, packed=packed.total)
                packed.ration = saved.ration = info.size + _LARGEST_GAP
                is_expected = _STORE_FILE.fullmatch(info.name) or _SPEC_FILE.fullmatch(info.name)
                if info.isreg() and is_expected:
                    content = archive.extractfile(info)
                    assert content is not None  # tells mypy that this is a regular file
                    yield info, content
                elif _is_current_link(info):
                    if not re.fullmatch(rf"{GENERATIONS}/[0-9]+", info.linkname):
                        raise make_backup_error(file, f"{info.name} links outside the store")
                    yield info, io.BytesIO(info.linkname.encode())
                elif not info.isdir() and not info.issym():
                    raise make_backup_error(file, f"unexpected file {info.name!r}")
        while saved.read(_LARGEST_GAP):  # read to the end, where gzip verifies its checksum
            pass


def _check_size(file: Path, info: tarfile.TarInfo, *, unpacked: int, packed: int) -> None:
    """Refuse a file before it can fill the disk. The sizes are of all that precedes it."""
    if info.size > LARGEST_FILE:
        raise make_backup_error(file, f"{info.name!r} is larger than {LARGEST_FILE >> 20} MiB")
    if unpacked + info.size > LARGEST_FILE + MOST_COMPRESSION * packed:
        raise make_backup_error(file, f"unpacks to more than {MOST_COMPRESSION} times its size")


@contextmanager
def _explain_damage(file: Path) -> Iterator[None]:
    try:
        yield
    except (
        tarfile.TarError,
        EOFError,
        zlib.error,
        gzip.BadGzipFile,
        ValueError,
        OverflowError,
    ) as error:
        raise make_backup_error(file, f"is damaged or not a backup: {error}") from None


def make_backup_error(file: Path, what: str) -> ImagegenError:
    """Return the error for a file that cannot be restored."""
    hint = "Choose a file that was written by `imagegen store backup`"
    return ImagegenError(what, where=str(file), hint=hint)
