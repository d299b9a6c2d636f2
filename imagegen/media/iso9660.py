"""The layout of ISO 9660 images, and iterators over their directories.

Layout: ECMA-119 (ISO 9660), Joliet, SUSP 1.12 and RRIP 1.09 (Rock Ridge). Images are
untrusted: each iterator takes bounded time and memory. An inconsistent image, or an offset
outside of it, raises struct.error or IndexError.
"""

import struct
from collections.abc import Iterator
from typing import NamedTuple

from imagegen.media.seed_files import create_limit_error

_DIRECTORY_LIMIT = 64 * 1024
_DIRECTORIES_LIMIT = 32
_CONTINUATION_LIMIT = 4

SECTOR = 2048
_FIRST_DESCRIPTOR = 16
_DESCRIPTOR_LIMIT = 100
_PRIMARY, _SUPPLEMENTARY, _TERMINATOR = 1, 2, 255
_UDF_DESCRIPTORS = (b"CD001", b"BEA01", b"BOOT2", b"CDW02", b"TEA01")
_UDF_DESCRIPTOR_LIMIT = 64
_JOLIET = (b"%/@", b"%/C", b"%/E")

# Offsets within a volume descriptor.
LABEL = 40
_ESCAPES = 88
_BLOCK_SIZE = 128
ROOT_RECORD = 156
CREATED, MODIFIED, EFFECTIVE = 813, 830, 864

# Within a directory record.
RECORD_DATE = 18
DIRECTORY, ASSOCIATED, CONTINUES = 0x02, 0x04, 0x80

# Flags of a part of a symbolic link: it continues in the next part, or stands for ., .. or /.
_CONTINUED = 0x01
_LINK_PARTS = {0x02: b".", 0x04: b"..", 0x08: b"/"}


class DirectoryRecord(NamedTuple):
    """A directory record: a name, and the position of the content."""

    start: int
    length: int
    content_start: int
    content_length: int
    flags: int
    name: bytes


class SystemUseEntry(NamedTuple):
    """A System Use entry: one Rock Ridge attribute of a directory record."""

    signature: bytes
    start: int
    length: int


class Volume(NamedTuple):
    """A volume descriptor, and the directory tree below it. An image may have several."""

    image: bytes | bytearray
    start: int
    joliet: bool
    block: int

    def read_name(self, record: DirectoryRecord, skip: int | None = None) -> str:
        """Return the name of a record that Linux shows.

        Without ``skip``, the number of bytes before each System Use area, ignore Rock Ridge.
        """
        if self.joliet:
            return record.name.decode("utf-16-be", "replace").removesuffix(";1").rstrip(".")
        if rock_ridge := self._read_entries(record, skip, b"NM"):
            return rock_ridge.decode("utf-8", "replace")
        text = record.name.decode("utf-8", "replace").lower()
        return text.removesuffix(";1").removesuffix(".").replace(";", ".").replace("/", ".")

    def read_link(self, record: DirectoryRecord, skip: int | None) -> str | None:
        """Return the target of a symbolic link, or None if the record is not a link."""
        parts = self._read_entries(record, skip, b"SL")
        return None if parts is None else _decode_link(parts)

    def _read_entries(
        self, record: DirectoryRecord, skip: int | None, signature: bytes
    ) -> bytes | None:
        """Return the joined content of a record's Rock Ridge entries, or None without any."""
        entries = [] if skip is None else self.list_system_use(record, skip)
        parts = [
            self.image[entry.start + 5 : entry.start + entry.length]
            for entry in entries
            if entry.signature == signature
        ]
        return b"".join(parts) if parts else None

    @property
    def root(self) -> DirectoryRecord:
        """Return the record of the root directory."""
        return self._parse_record(self.start + ROOT_RECORD)

    def walk_directories(self, skip: int | None = None) -> Iterator[tuple[str, DirectoryRecord]]:
        """Yield the directories with their paths, from the root down. Stop at a fixed number."""
        queue = [("", self.root)]
        visited = {queue[0][1].content_start}
        while queue:
            path, directory = queue.pop(0)
            yield path, directory
            for record in self.list_records(directory):
                if (
                    record.flags & DIRECTORY
                    and record.content_start not in visited  # skips loops and the parent
                    and len(visited) < _DIRECTORIES_LIMIT
                ):
                    visited.add(record.content_start)
                    queue.append((f"{path}{self.read_name(record, skip)}/", record))

    def list_records(self, directory: DirectoryRecord) -> Iterator[DirectoryRecord]:
        """Yield the records of a directory. The first two are for itself and its parent."""
        if directory.content_length > min(_DIRECTORY_LIMIT, len(self.image)):
            if directory.content_length > len(self.image):
                raise IndexError("inconsistent image")
            raise create_limit_error(
                f"a directory is larger than {_DIRECTORY_LIMIT >> 10} KiB (about 500 files)"
            )
        offset, end = directory.content_start, directory.content_start + directory.content_length
        while offset < end:
            if self.image[offset] == 0:  # records do not cross blocks, so the rest is padding
                offset += self.block - offset % self.block
                continue
            record = self._parse_record(offset)
            yield record
            offset += record.length

    def _parse_record(self, start: int) -> DirectoryRecord:
        # Each number is stored in both byte orders; read the little-endian copy.
        length, block, size, flags, name_length = struct.unpack_from(
            "<BxI4xI4x7xB6xB", self.image, start
        )
        if length < 33 + name_length:
            raise IndexError("inconsistent image")
        name = bytes(self.image[start + 33 : start + 33 + name_length])
        return DirectoryRecord(start, length, block * self.block, size, flags, name)

    def list_system_use(self, record: DirectoryRecord, skip: int = 0) -> Iterator[SystemUseEntry]:
        """Yield the System Use entries of a record, including those in continuation areas."""
        # A name of even length is padded, so that the entries start at an even offset.
        offset = record.start + 33 + len(record.name) + (len(record.name) + 1) % 2 + skip
        end = record.start + record.length
        for _ in range(_CONTINUATION_LIMIT):
            continuation = None
            while offset + 4 <= end and 4 <= self.image[offset + 2] <= end - offset:
                signature = bytes(self.image[offset : offset + 2])
                entry = SystemUseEntry(signature, offset, self.image[offset + 2])
                if entry.signature == b"CE":
                    continuation = struct.unpack_from("<I4xI4xI", self.image, offset + 4)
                yield entry
                offset += entry.length
            if continuation is None:
                return
            block, block_offset, length = continuation
            offset = block * self.block + block_offset
            end = offset + min(length, SECTOR)


def _decode_link(components: bytes) -> str:
    """Join the parts of a Rock Ridge link; each has flags, a length and a text."""
    text, offset = b"", 0
    while offset + 2 <= len(components):
        flags, length = components[offset], components[offset + 1]
        text += _LINK_PARTS.get(flags & ~_CONTINUED, components[offset + 2 : offset + 2 + length])
        if not flags & _CONTINUED and not text.endswith(b"/"):
            text += b"/"
        offset += 2 + length
    return text.decode("utf-8", "replace").removesuffix("/") or "/"


def list_volumes(image: bytes | bytearray) -> Iterator[Volume]:
    """Yield the primary and the Joliet volume descriptors."""
    for sector in range(_FIRST_DESCRIPTOR, _FIRST_DESCRIPTOR + _DESCRIPTOR_LIMIT):
        start = sector * SECTOR
        if not image.startswith(b"CD001", start + 1) or image[start] == _TERMINATOR:
            return
        joliet = image[start] == _SUPPLEMENTARY and image.startswith(_JOLIET, start + _ESCAPES)
        if joliet or image[start] == _PRIMARY:
            (block,) = struct.unpack_from("<H", image, start + _BLOCK_SIZE)
            if block not in (512, 1024, 2048):
                raise IndexError("inconsistent image")
            yield Volume(image, start, joliet, block)


def is_udf(image: bytes) -> bool:
    """Tell whether libblkid detects UDF: the image has a UDF descriptor and an anchor.

    ISO 9660 and UDF descriptors share one sequence. The anchor is block 256, for any block size.
    """
    for sector in range(_FIRST_DESCRIPTOR, _FIRST_DESCRIPTOR + _UDF_DESCRIPTOR_LIMIT):
        identifier = image[sector * SECTOR + 1 : sector * SECTOR + 6]
        if identifier in (b"NSR02", b"NSR03"):
            anchors = (image[256 * block : 256 * block + 16] for block in (512, 1024, 2048, 4096))
            return any(
                anchor.startswith(b"\2\0") and anchor.endswith(b"\0\1\0\0") for anchor in anchors
            )
        if identifier not in _UDF_DESCRIPTORS:
            break
    return False
