"""Snapshots of a cluster: written completely or not at all, and used only if their hash matches.

etcd appends to a snapshot the SHA-256 of everything before it (etcdserver,
api/v3rpc/maintenance.go). The rest is a bbolt database, whose pages have 512
bytes or a multiple.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

from imagegen.base.files import open_new_file
from imagegen.base.problems import ImagegenError, explain_os_errors
from imagegen.base.values import frozen
from imagegen.etcd.versions import Version
from imagegen.media.iso_writer import DISC_LIMIT

#: Size in bytes of the hash at the end.
TRAILER = hashlib.sha256().digest_size
PAGE = 512


@frozen
class Snapshot:
    """A snapshot whose hash matches. ``sha256`` is the digest of the whole file."""

    path: Path
    size: int
    sha256: str

    @property
    def fits_a_disc(self) -> bool:
        """Return whether the snapshot fits on an ISO. A larger one must be copied."""
        return self.size <= DISC_LIMIT


def _check_pieces(pieces: Iterable[bytes], path: Path, *, source: str) -> Snapshot:
    """Check a snapshot that arrives in pieces of any size. Messages name it ``source``."""
    size, digest = 0, hashlib.sha256()
    held = b""  # The last 32 bytes so far: either the hash, or still a part of the database.
    for piece in pieces:
        size += len(piece)
        held += piece
        digest.update(held[:-TRAILER])
        held = held[-TRAILER:]
    if size % PAGE != TRAILER or digest.digest() != held:
        raise ImagegenError(
            f"is damaged or no snapshot: its {size} bytes do not end with the SHA-256 of the rest",
            where=source,
            hint="take a new snapshot: imagegen snapshot save SPEC FILE. A database copied from a "
            "data directory (member/snap/db) does not have this hash",
        )
    digest.update(held)
    return Snapshot(path=path, size=size, sha256=digest.hexdigest())


def read_snapshot(path: Path) -> Snapshot:
    """Check a snapshot file."""
    with explain_os_errors(path), path.open("rb") as file:
        return _check_pieces(iter(partial(file.read, 1 << 20), b""), path, source=str(path))


def write_snapshot(pieces: Iterable[bytes], path: Path, *, source: str) -> Snapshot:
    """Write the snapshot that a member sends. The file appears under its name only once complete.

    ``source`` names the member in messages.
    """

    def write_pieces(file: BinaryIO) -> Iterator[bytes]:
        for piece in pieces:
            file.write(piece)
            yield piece

    try:
        # Readable only by its owner, because it contains all data of the cluster.
        with open_new_file(path) as file:
            return _check_pieces(write_pieces(file), path, source=source)
    except FileExistsError:
        raise ImagegenError("already exists", where=str(path), hint="choose another file") from None
    except OSError as error:
        raise ImagegenError(f"cannot write: {error.strerror}", where=str(path)) from None


# The first page of a bbolt database refers to the root of the tree of buckets (go.etcd.io/bbolt,
# internal/common). Two lookups in this tree find the version.
MAGIC = 0xED0CDAED
HEADER = struct.Struct("<QHHI")  # ID, flags, number of elements, number of overflow pages
META = struct.Struct("<IIIIQ")  # magic, version, page size, flags, root page of the tree
BRANCH = struct.Struct("<IIQ")  # offset and length of a key, page that begins with this key
LEAF = struct.Struct("<IIII")  # flags, offset and length of a key, length of its value
BUCKET = struct.Struct("<QQ")  # root page, or 0 if the page follows inline; sequence number
IS_BRANCH = 1

#: The first minor version (3.6) that rejects databases of newer versions.
FIRST_MINOR_WITH_CHECK = 6


def read_storage_version(path: Path) -> Version | None:
    """Return the minor version that a snapshot was written for; None for 3.5 and older.

    Raises:
        OSError: the file cannot be read.
    """
    with path.open("rb") as file, suppress(struct.error, ValueError, IndexError):
        magic, _, size, _, root = META.unpack_from(file.read(HEADER.size + META.size), HEADER.size)
        bucket = _find_in_tree(file, size, root, b"meta") if magic == MAGIC else None
        if bucket is not None:
            first, _ = BUCKET.unpack_from(bucket)
            value = (
                _find_in_tree(file, size, first, b"storageVersion")
                if first
                else _find_in_page(bucket[BUCKET.size :], b"storageVersion")[0]
            )
            return Version.parse(value.decode()) if value else None
    return None


def check_snapshot_version(path: Path, etcd: Version) -> None:
    """Check that this version of etcd can start with a snapshot."""
    version = read_storage_version(path)
    if version and version.minor > etcd.minor >= FIRST_MINOR_WITH_CHECK:
        raise ImagegenError(
            f"was written by etcd {version.branch}; etcd {etcd} cannot start with it",
            where=str(path),
            hint=f"Set the spec to etcd {version.branch} and restore there, then downgrade with "
            "`etcdctl downgrade`.",
        )


def _find_in_tree(file: BinaryIO, size: int, number: int, key: bytes) -> bytes | None:
    """Return the value of a key in the tree that begins with page ``number``."""
    while True:
        file.seek(number * size)
        page = file.read(size)
        page += file.read(HEADER.unpack_from(page)[3] * size)
        value, child = _find_in_page(page, key)
        if child is None:
            return value
        number = child


def _find_in_page(page: bytes, key: bytes) -> tuple[bytes | None, int | None]:
    """Return the value of a key in a page, or else the child page that may contain the key."""
    _, kind, count, _ = HEADER.unpack_from(page)
    child = None
    for position in range(HEADER.size, HEADER.size + 16 * count, 16):
        if kind & IS_BRANCH:
            offset, length, page_number = BRANCH.unpack_from(page, position)
            if child is None or page[position + offset : position + offset + length] <= key:
                child = page_number
        else:
            _, offset, length, size = LEAF.unpack_from(page, position)
            begin = position + offset + length
            if page[position + offset : begin] == key:
                return page[begin : begin + size], None
    return None, child
