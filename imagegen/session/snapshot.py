"""Snapshots of a cluster: written completely or not at all, and used only if their hash matches.

etcd appends to a snapshot the SHA-256 of everything before it (etcdserver,
api/v3rpc/maintenance.go). The rest is a bbolt database, whose pages have 512
bytes or a multiple.
"""

import hashlib
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

from imagegen.base.files import open_new_file
from imagegen.base.problems import ImagegenError, explain_os_errors
from imagegen.base.user_files import open_regular_file
from imagegen.base.values import frozen
from imagegen.etcd.versions import Version
from imagegen.media.iso_writer import DISC_LIMIT
from imagegen.on_member.common.database import Database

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
        if len(piece) < TRAILER:
            held, piece = b"", held + piece
        digest.update(held)
        digest.update(memoryview(piece)[:-TRAILER])
        held = piece[-TRAILER:]
    if size % PAGE != TRAILER or digest.digest() != held:
        raise _create_damage_error(source, size)
    digest.update(held)
    return Snapshot(path=path, size=size, sha256=digest.hexdigest())


def _create_damage_error(source: str, size: int) -> ImagegenError:
    return ImagegenError(
        f"is damaged or not a snapshot: the data ({size} bytes) does not end with a valid"
        " SHA-256 hash",
        where=source,
        hint="take a new snapshot: imagegen snapshot save SPEC FILE. A database copied from a "
        "data directory (member/snap/db) does not have this hash",
        kind="damaged-snapshot",
    )


def read_snapshot(path: Path | str) -> Snapshot:
    """Check a snapshot file."""
    path = Path(path)
    with explain_os_errors(path), open_regular_file(path) as file:
        if (size := path.stat().st_size) % PAGE != TRAILER:
            raise _create_damage_error(str(path), size)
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
        raise ImagegenError(
            "already exists", where=str(path), hint="choose another file", kind="file-exists"
        ) from None
    except OSError as error:
        raise ImagegenError(f"cannot write: {error.strerror}", where=str(path)) from None


#: The first minor version (3.6) that rejects databases of newer versions.
FIRST_MINOR_WITH_CHECK = 6


def read_storage_version(path: Path) -> Version | None:
    """Return the minor version that a snapshot was written for; None for 3.5 and older.

    Raises:
        OSError: the file cannot be read.
    """
    with path.open("rb") as file, suppress(ValueError):
        if value := dict(Database(file).list_items(b"meta")).get(b"storageVersion"):
            return Version.parse(value.decode())
    return None


def check_snapshot_version(path: Path, etcd: Version) -> None:
    """Check that this version of etcd can start with a snapshot."""
    version = read_storage_version(path)
    if version and version.minor > etcd.minor >= FIRST_MINOR_WITH_CHECK:
        raise ImagegenError(
            f"was written by etcd {version.branch}; etcd {etcd} cannot start from it",
            where=str(path),
            hint=f"Set the etcd version in the spec to {version.branch} and restore the snapshot,"
            " then downgrade with `etcdctl downgrade`.",
        )
