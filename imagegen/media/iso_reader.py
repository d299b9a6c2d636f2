"""Read an ISO 9660 image as a guest would.

imagegen writes images with pycdlib and checks them with this reader, which shares no code
with pycdlib. ``inspect`` uses it for untrusted seeds, so it needs bounded time and memory.
"""

import struct
from datetime import datetime, timedelta, timezone
from functools import partial
from itertools import islice
from shlex import quote
from typing import BinaryIO

from imagegen.media import iso9660
from imagegen.media.seed_files import (
    SIZE_LIMIT,
    ImageFile,
    SeedError,
    SeedVolume,
    create_damaged_error,
    create_limit_error,
    resolve_links,
)

#: Maximum number of extents of a file; each can have 4 GiB.
_EXTENT_LIMIT = 16

_ROCK_RIDGE_IDS = (b"RRIP_1991A", b"IEEE_P1282", b"IEEE_1282")

_CONVERT_DISK = "qemu-img convert -O raw {0} {0}.raw"
#: The offset and text that identify other formats, their names, and commands that convert them.
_OTHER_FORMATS = (
    (0, b"#cloud-config", "a cloud-config document", ""),
    (0, b"\x1f\x8b", "gzip data", "gzip -dc {0} > {0}.raw"),
    (0, b"BZh", "bzip2 data", "bzip2 -dc {0} > {0}.raw"),
    (0, b"\xfd7zXZ", "xz data", "xz -dc {0} > {0}.raw"),
    (0, b"\x28\xb5\x2f\xfd", "zstd data", "zstd -dc {0} > {0}.raw"),
    (0, b"PK\x03\x04", "a zip archive", "unzip {0}"),
    (0, b"QFI\xfb", "a qcow2 disk image", _CONVERT_DISK),
    (0, b"QED\0", "a QED disk image", _CONVERT_DISK),
    (0, (b"KDMV", b"COWD", b"# Disk DescriptorFile"), "a VMDK disk image", _CONVERT_DISK),
    (0, b"conectix", "a VHD disk image", _CONVERT_DISK),
    (0, b"vhdxfile", "a VHDX disk image", _CONVERT_DISK),
    (0, (b"WithoutFreeSpace", b"WithouFreSpacExt"), "a Parallels disk image", _CONVERT_DISK),
    (64, b"\x7f\x10\xda\xbe", "a VDI disk image", _CONVERT_DISK),
    (54, b"FAT1", "a FAT file system", ""),
    (82, b"FAT32", "a FAT file system", ""),
    (257, b"ustar", "a tar archive", "tar -xf {0}"),
    (1080, b"\x53\xef", "an ext file system", ""),
)


def read_seed(data: bytes | BinaryIO, *, source: str = "") -> SeedVolume:
    """Read an ISO 9660 image."""
    image = data if isinstance(data, bytes) else data.read(SIZE_LIMIT + 1)
    try:
        return _read_image(image, source)
    except (struct.error, IndexError, SeedError) as error:
        # An offset in the image may point outside of it.
        problem = (error if isinstance(error, SeedError) else create_damaged_error()).problems[0]
    raise SeedError(problem.what, hint=problem.hint, where=source)


def _read_image(image: bytes, source: str) -> SeedVolume:
    if len(image) > SIZE_LIMIT:
        raise SeedError(
            f"the image is larger than {SIZE_LIMIT >> 20} MiB",
            hint="pass the seed itself, not an installer ISO or a disk image",
        )
    volumes = list(iso9660.list_volumes(image))
    primary = next((volume for volume in volumes if not volume.joliet), None)
    joliet = next((volume for volume in volumes if volume.joliet), None)
    if primary is None:
        raise _create_format_error(image, source)
    skip = _get_rock_ridge_skip(primary)
    if joliet and len(list(islice(primary.list_records(primary.root), 3))) < 3:
        skip = None  # Linux uses Joliet if the other tree is empty
    # cloud-init gets labels from libblkid, which prefers the Joliet label.
    label_start = (joliet or primary).start + iso9660.LABEL
    # The name spaces share the content of each file, as they do in the image.
    contents: dict[tuple[tuple[int, int], ...], bytes] = {}
    files = partial(_list_files, image, contents)
    return SeedVolume(
        label=image[label_start : label_start + 32]
        .decode("utf-16-be" if joliet else "utf-8", "replace")
        .rstrip(" \0"),
        created=_parse_long_date(image, primary.start + iso9660.CREATED),
        plain=files(primary, None),
        rock_ridge=None if skip is None else files(primary, skip),
        joliet=files(joliet, None) if joliet else None,
        udf=iso9660.is_udf(image),
        later_session=_has_later_session(image, primary),
    )


def _has_later_session(image: bytes, primary: iso9660.Volume) -> bool:
    """Tell whether the last session has a different root directory than the first."""
    last_start = image.rfind(b"\x01CD001\x01", primary.start)
    first_root, last_root = (
        image[at + iso9660.ROOT_RECORD : at + iso9660.ROOT_RECORD + 14]
        for at in (primary.start, last_start)
    )
    return last_start % iso9660.SECTOR == 0 and first_root != last_root


def _get_rock_ridge_skip(volume: iso9660.Volume) -> int | None:
    """Return how many bytes precede each System Use area, or None without Rock Ridge."""
    root_record = next(volume.list_records(volume.root), None)
    if root_record is None:
        raise create_damaged_error()
    extensions = list(volume.list_system_use(root_record))
    identifiers = (entry.start + 8 for entry in extensions if entry.signature == b"ER")
    if not any(volume.image.startswith(_ROCK_RIDGE_IDS, start) for start in identifiers):
        return None
    return next((volume.image[e.start + 6] for e in extensions if e.signature == b"SP"), 0)


def _list_files(
    image: bytes,
    contents: dict[tuple[tuple[int, int], ...], bytes],
    volume: iso9660.Volume,
    skip: int | None,
) -> tuple[ImageFile, ...]:
    """Return the regular files of a volume. A link is returned as a copy of its target.

    ``skip`` is None if Rock Ridge does not apply.
    """
    files: dict[str, ImageFile] = {}
    links: dict[str, str] = {}
    total = 0
    for folder, directory in volume.walk_directories(skip):
        extents: tuple[tuple[int, int], ...] = ()
        for record in volume.list_records(directory):
            if record.flags & (iso9660.DIRECTORY | iso9660.ASSOCIATED):
                continue
            total += record.content_length
            end = record.content_start + record.content_length
            if record.content_length and end > len(image):
                raise create_damaged_error()
            if total > SIZE_LIMIT:
                raise create_limit_error(f"its files total more than {SIZE_LIMIT >> 20} MiB")
            # A large file has several records; all except the last have the flag CONTINUES.
            extents = (*extents, (record.content_start, end))
            if record.flags & iso9660.CONTINUES:
                if len(extents) > _EXTENT_LIMIT:
                    raise create_limit_error(f"a file has more than {_EXTENT_LIMIT} extents")
                continue
            location, extents = extents, ()
            name = folder + volume.read_name(record, skip)
            link = None if record.content_length else volume.read_link(record, skip)
            if link is not None:
                links[name] = link
                continue
            if location not in contents:
                contents[location] = b"".join(image[start:end] for start, end in location)
            modified = _parse_short_date(image, record.start + iso9660.RECORD_DATE)
            # If two files have the same name, guests see only the first file.
            file = ImageFile(name=name, modified=modified, content=contents[location])
            files.setdefault(name, file)
    return (*files.values(), *resolve_links(files, links))


def _parse_long_date(image: bytes, offset: int) -> datetime | None:
    """Parse the date in a volume descriptor: digits, and the UTC offset in quarters of an hour."""
    *digits, quarters = struct.unpack_from("4s2s2s2s2s2s2xb", image, offset)
    if not b"".join(digits).isdigit():
        return None
    return _create_date(*map(int, digits), quarters=quarters)


def _parse_short_date(image: bytes, offset: int) -> datetime | None:
    """Parse the date in a directory record: one byte for each field, with years since 1900."""
    year, *fields, quarters = struct.unpack_from("6Bb", image, offset)
    return _create_date(1900 + year, *fields, quarters=quarters)


def _create_date(*fields: int, quarters: int) -> datetime | None:
    """Create a datetime from the year to the second, or return None if it is not valid."""
    year, month, day, hour, minute, second = fields
    try:
        zone = timezone(timedelta(minutes=15 * quarters))
        return datetime(year, month, day, hour, minute, second, tzinfo=zone)
    except ValueError:
        return None


def _create_format_error(image: bytes, source: str) -> SeedError:
    name, command = next(
        (detected for at, magic, *detected in _OTHER_FORMATS if image.startswith(magic, at)),
        ("" if image else "an empty file", ""),
    )
    hint = "pass a seed: an ISO 9660 or FAT image, a folder of documents, or a single document"
    if command:
        hint = f"unpack or convert it first: {command.format(quote(source or 'FILE'))}"
    return SeedError(
        "neither an ISO 9660 nor a FAT image" + (f"; looks like {name}" if name else ""), hint=hint
    )
