"""Fuzz ``inspect`` with damaged FAT images."""

import struct
from collections.abc import Iterator
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from tests.inspection.seed.corpus.images import build_fat

from . import isos

LARGEST = 192 * 1024
#: Offsets of important fields in the boot sector.
FIELDS = (11, 13, 14, 16, 17, 19, 21, 22, 32, 36, 38, 43, 44, 48, 54, 82, 510)
NAMES = (b"USER-D~1", b"META-D~1", b"..      ", b"\x1b[31m   ", b"\xe5SER-D~1", b"CIDATA  ")


def seeds() -> Iterator[bytes]:
    """Yield sound images with large and small clusters, and the same documents as for ISOs."""
    meta = b"instance-id: a\nlocal-hostname: a\n"
    for number, user_data in enumerate(isos.list_user_data()):
        if len(user_data) > LARGEST // 4:
            continue
        with TemporaryDirectory() as directory:
            folder, image = Path(directory, "files"), Path(directory, "image")
            folder.mkdir()
            (folder / "user-data").write_bytes(user_data)
            (folder / "meta-data").write_bytes(meta)
            build_fat("CIDATA", "-s", ("1", "4")[number % 2], size=160)(folder, image)
            yield image.read_bytes()


def check(data: bytes) -> None:
    """Check an image like an ISO."""
    isos.check_image(data)


def mutate(data: bytes, random: Random) -> bytes:
    """Change a field, a cluster chain, or a directory entry."""
    image = bytearray(data)
    for _ in range(random.choice((1, 1, 2, 4))):
        if len(image) < 1024:
            return bytes(image) + random.randbytes(1024)
        change = random.random()
        if change < 0.3:
            _change_number(image, random.choice(FIELDS), random)
        elif change < 0.5:  # somewhere in a table: the first comes after the boot sector
            _change_number(image, 512 + random.randrange(min(2048, len(image) - 512)), random)
        elif change < 0.9:
            _change_entry(image, random)
        elif change < 0.95:
            del image[random.randrange(len(image)) :]
        else:
            target, source = (512 * random.randrange(len(image) // 512) for _ in range(2))
            image[target : target + 512] = image[source : source + 512]
    return bytes(image)


def _change_entry(image: bytearray, random: Random) -> None:
    """Change the name, type, first cluster or size in a directory entry."""
    offset = image.find(random.choice((b"USER-D~1", b"META-D~1", b"CIDATA")), 512)
    offset -= 32 * random.choice((0, 0, 1, 2))  # the entries before it have the long name
    if not 0 <= offset < len(image) - 32:
        return
    if random.random() < 0.3:
        image[offset : offset + 8] = random.choice(NAMES)
    else:
        _change_number(
            image, offset + random.choice((0, 11, 13, 20, 26, 28, random.randrange(32))), random
        )


def _change_number(image: bytearray, offset: int, random: Random) -> None:
    if offset + 4 > len(image):
        return
    (old,) = struct.unpack_from("<I", image, offset)
    new = (0, 1, 2, 3, 0xFF, 0xFFF, 0xFFFF, 2**31, 2**32 - 1, old + 1, old - 1, old * 2, old ^ 8)
    struct.pack_into("<I", image, offset, random.choice(new) & 0xFFFFFFFF)
