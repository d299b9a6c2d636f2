"""Read the FAT file system of an image, or of one of its partitions, as a guest would.

Layout: Microsoft's "FAT: General Overview of On-Disk Format" 1.03. The image is untrusted:
reading takes bounded time and memory, whatever its content.
"""

import struct
from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple

from imagegen.media.seed_files import (
    SIZE_LIMIT,
    ImageFile,
    SeedVolume,
    create_damaged_error,
    create_limit_error,
)

_DIRECTORIES_LIMIT = 32
_ENTRIES_LIMIT = 4096

# Attributes of a directory entry. Exactly the lowest four bits mark a part of a long name.
_LABEL, _DIRECTORY, _LONG_NAME = 0x08, 0x10, 0x0F
# Flags of a short name: display the part before the dot, or after it, in lower case.
_LOWER_STEM, _LOWER_SUFFIX = 0x08, 0x10
#: Maximum number of clusters for FAT12 and FAT16.
_MAX_CLUSTERS = {12: 4084, 16: 65524}


class _Layout(NamedTuple):
    """The positions of a file system's parts, in bytes from its start."""

    image: memoryview
    cluster: int  # size in bytes
    table: int
    bits: int  # 12, 16 or 32: size of an entry in the table
    root: int  # first cluster of the root directory; 0 in FAT12 and FAT16
    root_start: int
    data: int
    label: str


def find_fat_volumes(image: bytes) -> Iterator[int]:
    """Yield the offsets of FAT file systems, in the whole image and in its partitions."""
    for start in (0, *_find_partitions(image)):
        sector = image[start : start + 512]
        if (
            len(sector) == 512
            and sector.endswith(b"\x55\xaa")
            and (sector[54:].startswith(b"FAT") or sector[82:].startswith(b"FAT32"))
        ):
            yield start


def _find_partitions(image: bytes) -> Iterator[int]:
    if image[510:512] != b"\x55\xaa":
        return
    for entry in range(446, 510, 16):
        kind, first = struct.unpack_from("<4xB3xI", image, entry)
        if kind == 0xEE and image.startswith(b"EFI PART", 512):
            # Unlike struct, these slices do not fail if the image is truncated.
            table = int.from_bytes(image[512 + 72 : 512 + 80], "little") * 512
            for at in range(table, table + 128 * 128, 128):
                if image[at : at + 16].strip(b"\0"):
                    yield int.from_bytes(image[at + 32 : at + 40], "little") * 512
        elif kind:
            yield first * 512


def read_fat(image: bytes, start: int = 0) -> SeedVolume:
    """Read the file system at offset ``start``."""
    try:
        return _read_volume(_parse_layout(memoryview(image)[start:]))
    except struct.error, IndexError:
        # An offset in the image points outside of it.
        raise create_damaged_error() from None


def _parse_layout(image: memoryview) -> _Layout:
    sector, cluster, reserved, tables, entries, sectors, table_size = struct.unpack_from(
        "<HBHBHHxH", image, 11
    )
    (more_sectors,) = struct.unpack_from("<I", image, 32)
    root = 0
    if not table_size:  # FAT32 has the table's size in another field
        table_size, root = struct.unpack_from("<I4xI", image, 36)
    if sector not in (512, 1024, 2048, 4096) or not cluster or not tables or entries * 32 % sector:
        raise create_damaged_error()  # Linux does not mount such a file system either
    root_start = (reserved + tables * table_size) * sector
    data = root_start + entries * 32
    clusters = ((sectors or more_sectors) * sector - data) // (cluster * sector)
    possible_bits = (bits for bits, most in _MAX_CLUSTERS.items() if clusters <= most)
    bits = 32 if root else next(possible_bits, 32)
    label = _decode_text(image[71:82] if root else image[43:54])
    return _Layout(image, cluster * sector, reserved * sector, bits, root, root_start, data, label)


def _read_volume(layout: _Layout) -> SeedVolume:
    files: dict[str, ImageFile] = {}
    label, total = "", 0
    root = bytes(layout.image[layout.root_start : layout.data])
    if layout.root:
        root = _read_chain(layout, layout.root)
    queue, visited = [("", root)], {0, layout.root}
    while queue:
        folder, content = queue.pop(0)
        for name, entry in _list_entries(content):
            attributes, first_cluster = entry[11], struct.unpack("<H", entry[26:28])[0]
            if layout.bits == 32:
                first_cluster += struct.unpack("<H", entry[20:22])[0] << 16
            if attributes & _LABEL:
                label = label or ("" if folder else _decode_text(entry[:11]))
            elif attributes & _DIRECTORY:
                if first_cluster not in visited and len(visited) < _DIRECTORIES_LIMIT:
                    visited.add(first_cluster)
                    queue.append((f"{folder}{name}/", _read_chain(layout, first_cluster)))
            else:
                (size,) = struct.unpack("<I", entry[28:32])
                total += size
                if total > SIZE_LIMIT:
                    raise create_limit_error(f"its files total more than {SIZE_LIMIT >> 20} MiB")
                data = _read_chain(layout, first_cluster, size) if size else b""
                if len(data) < size:
                    raise create_damaged_error()
                path = folder + name
                file = ImageFile(name=path, modified=_parse_date(entry), content=data[:size])
                files.setdefault(path, file)
    plain = tuple(files.values())
    return SeedVolume(label=label, boot_label=layout.label, plain=plain, is_fat=True)


def _read_chain(layout: _Layout, cluster: int, size: int = _ENTRIES_LIMIT * 32) -> bytes:
    """Read at least ``size`` bytes of a cluster chain, or all of it if it is shorter."""
    pieces = []
    for _ in range(-(-size // layout.cluster)):
        start = layout.data + (cluster - 2) * layout.cluster
        if cluster < 2 or start >= len(layout.image):
            break
        pieces.append(layout.image[start : start + layout.cluster])
        cluster = _get_next_cluster(layout, cluster)
    return b"".join(pieces)


def _get_next_cluster(layout: _Layout, cluster: int) -> int:
    offset = layout.table + cluster * layout.bits // 8
    size = 4 if layout.bits == 32 else 2
    number = int.from_bytes(layout.image[offset : offset + size], "little")
    if layout.bits == 12:
        return number >> 4 if cluster % 2 else number & 0xFFF
    return number & 0x0FFFFFFF


def _list_entries(directory: bytes) -> Iterator[tuple[str, bytes]]:
    """Yield the entries of a directory, each with its long name, or else its short one."""
    parts: list[str] = []
    for offset in range(0, min(len(directory), _ENTRIES_LIMIT * 32), 32):
        entry = directory[offset : offset + 32]
        if len(entry) < 32 or not entry[0]:
            return
        if entry[0] == 0xE5:  # marks a deleted entry
            parts = []
        elif entry[11] == _LONG_NAME:
            # The parts of a long name precede its entry, the last part first.
            text = entry[1:11] + entry[14:26] + entry[28:32]
            parts = [*([] if entry[0] & 0x40 else parts), text.decode("utf-16-le", "replace")]
        else:
            long_name = "".join(reversed(parts)).partition("\0")[0]
            parts = []
            yield long_name or _decode_short_name(entry), entry


def _decode_short_name(entry: bytes) -> str:
    stem, suffix = _decode_text(entry[:8]), _decode_text(entry[8:11])
    stem = stem.lower() if entry[12] & _LOWER_STEM else stem
    suffix = suffix.lower() if entry[12] & _LOWER_SUFFIX else suffix
    return f"{stem}.{suffix}" if suffix else stem


def _decode_text(field: bytes | memoryview) -> str:
    return bytes(field).decode("cp437").rstrip(" \0")


def _parse_date(entry: bytes) -> datetime | None:
    """Parse a file's modification time, which is in the local time of the machine that wrote it."""
    time, date = struct.unpack("<HH", entry[22:26])
    day = (1980 + (date >> 9), date >> 5 & 15, date & 31)
    try:
        return datetime(*day, time >> 11, time >> 5 & 63, (time & 31) * 2)
    except ValueError:
        return None
