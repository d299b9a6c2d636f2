"""Read etcd's database, in a data directory or in a snapshot, with constant memory.

It is a bbolt file: pages with a tree of buckets, each of which is a tree of keys (go.etcd.io/bbolt,
internal/common). imagegen also uses this module on the operator's machine.
"""

from __future__ import annotations

import json
import os
import struct
from collections.abc import Callable, Iterator
from typing import BinaryIO

from imagegen.on_member.common.protobuf import read_fields
from imagegen.on_member.common.shared_crl import CRL_KEY_PREFIX

MAGIC = 0xED0CDAED
HEADER = struct.Struct("<QHHI")  # ID, flags, number of elements, number of overflow pages
META = struct.Struct("<I4xI4xQ16xQQ")  # magic, page size, root page, pages in use, transaction
BRANCH = struct.Struct("<8xQ")  # the page that begins with a key
LEAF = struct.Struct("<4xIII")  # offset and length of a key, length of its value
BUCKET = struct.Struct("<Q8x")  # root page, or 0 if the page follows inline
IS_BRANCH, IS_LEAF = 1, 2
#: The fields of a stored key that are needed, and the length of a revision, except for deletions.
KEY_NAME, KEY_VERSION, KEY_VALUE, REVISION_SIZE = 1, 4, 5, 17


class Database:
    """An open database. Everything raises ValueError if it meets a damaged page."""

    def __init__(self, file: BinaryIO) -> None:
        self._file, self._size = file, os.fstat(file.fileno()).st_size
        magic, self._page_size, self._root, pages, transaction = META.unpack(
            self._read(16, META.size)
        )
        if magic != MAGIC or self._page_size < 512:
            raise ValueError("its header is invalid")
        # Transactions write the first two pages in turns.
        magic, _, root, later_pages, later = META.unpack(
            self._read(self._page_size + 16, META.size)
        )
        if magic == MAGIC and later > transaction:
            self._root, pages = root, later_pages
        self.size: int = pages * self._page_size

    def list_items(self, bucket: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys and values of a bucket in their order; none if it does not exist."""
        try:
            for name, value in self._walk(self._read_page(self._root)):
                if name == bucket:
                    [root] = BUCKET.unpack_from(value)
                    yield from self._walk(self._read_page(root) if root else value[BUCKET.size :])
        except (struct.error, RecursionError):
            raise ValueError("a page is damaged") from None

    def _walk(self, page: bytes, after: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the items below a page. Their order also shows that no page is visited twice."""
        _, kind, count, _ = HEADER.unpack_from(page)
        if kind not in (IS_BRANCH, IS_LEAF):
            raise ValueError("a page is damaged")
        for position in range(HEADER.size, HEADER.size + 16 * count, 16):
            if kind == IS_BRANCH:
                child = self._read_page(*BRANCH.unpack_from(page, position))
                before = after
                for item in self._walk(child, before):
                    after = item[0]
                    yield item
                if after == before:
                    raise ValueError("a page is empty")
                continue
            offset, length, size = LEAF.unpack_from(page, position)
            end = position + offset + length
            key = page[end - length : end]
            if key <= after or end + size > len(page):
                raise ValueError("a page is damaged")
            after = key
            yield key, page[end : end + size]

    def _read_page(self, number: int) -> bytes:
        page = self._read(number * self._page_size, self._page_size)
        own_number, _, _, overflow = HEADER.unpack_from(page)
        if own_number != number:
            raise ValueError(f"page {number} is damaged")
        return page + self._read((number + 1) * self._page_size, overflow * self._page_size)

    def _read(self, position: int, size: int) -> bytes:
        if position + size > self._size:
            raise ValueError(f"it ends after {self._size} bytes")
        return os.pread(self._file.fileno(), size, position) if size else b""


class Contents:
    """What a database contains.

    Raises:
        ValueError: the database is damaged.
    """

    def __init__(
        self, file: BinaryIO, see_key: Callable[[bytes, bytes | None], object] = lambda *_: None
    ) -> None:
        """Read the history. ``see_key`` gets each key with its value, or None for a deletion."""
        database, self._see_key = Database(file), see_key
        #: The revision of the newest key. `etcdutl snapshot restore` raises this one.
        self.key_revision = 1
        self.serves_kubernetes = False
        try:
            meta = dict(database.list_items(b"meta"))
            finished, scheduled = (
                int.from_bytes(meta.get(name, b"")[:8], "big")
                for name in (b"finishedCompactRev", b"scheduledCompactRev")
            )
            self.has_authentication = (b"authEnabled", b"\1") in database.list_items(b"auth")
            self.users = [
                name.decode(errors="replace") for name, _ in database.list_items(b"authUsers")
            ]
            members = [json.loads(value) for _, value in database.list_items(b"members")]
            self.members = sorted(str(member.get("name", "")) for member in members)
            #: For people. etcd may not have saved the name of a member that has joined later.
            self.member_labels = sorted(
                str(member.get("name") or ",".join(member.get("peerURLs", ())))
                for member in members
            )
            keys = sum(self._count(*item, finished) for item in database.list_items(b"key"))
        except (LookupError, AttributeError, TypeError):
            raise ValueError("an entry is damaged") from None
        self.revision: int = max(self.key_revision, finished, scheduled)
        #: The number of keys, or None if an unfinished compaction has left old versions.
        self.keys = None if self.key_revision > 1 and scheduled > finished else keys

    def _count(self, revision: bytes, value: bytes, compacted: int) -> int:
        """Return by how much an entry of the history changes the number of keys.

        Up to the compacted revision, the history has only one version of each key.
        """
        self.key_revision, fields = int.from_bytes(revision[:8], "big"), read_fields(value)
        name = fields.get(KEY_NAME, b"")
        if name.startswith(CRL_KEY_PREFIX):
            return 0  # imagegen's own key is not a part of the data
        self.serves_kubernetes |= name.startswith(b"/registry/")
        is_deletion = len(revision) > REVISION_SIZE
        self._see_key(name, None if is_deletion else fields.get(KEY_VALUE, b""))
        if self.key_revision <= compacted:
            return int(bool(name) and not is_deletion)
        return -1 if is_deletion else int(fields.get(KEY_VERSION) == 1)
