"""imagegen.media.fat_reader reads FAT images as a guest does, and survives damaged ones."""

import os
import random
import struct
import time
from contextlib import suppress
from datetime import datetime
from itertools import pairwise
from pathlib import Path

import pytest

from imagegen.media import fat_reader
from imagegen.media.fat_reader import find_fat_volumes, read_fat
from imagegen.media.seed_files import SeedError, SeedVolume
from tests.media.seeds import run

LONG = "a long name with a dot. and spaces"
FILES = {"user-data": b"#cloud-config\n" * 700, "meta-data": b"", LONG: b"1", "d/e/F.TXT": b"2"}


def read_volume(image: Path) -> SeedVolume:
    data = image.read_bytes()
    [start] = find_fat_volumes(data)
    return read_fat(data, start)


def make_image(folder: Path, *options: str, size: int = 1440) -> Path:
    """Create an image with mkfs.vfat and mtools."""
    image = folder / "seed.img"
    image.write_bytes(bytes(size * 1024))
    run("mkfs.vfat", *options, image)
    run("mmd", "-i", image, "::d", "::d/e")
    for name, content in FILES.items():
        (folder / "file").write_bytes(content)
        run("mcopy", "-i", image, folder / "file", f"::{name}")
    return image


@pytest.mark.parametrize(
    "options",
    [
        ("-F", "12"),
        ("-F", "16"),
        ("-F", "32"),
        ("-S", "2048", "-r", "256"),
        ("-f", "1"),
        ("-s", "16"),
    ],
)
def test_all_fat_sizes_are_read(options: tuple[str, ...], tmp_path: Path) -> None:
    """The image has files longer than a cluster and names longer than eight letters."""
    size = {"16": 20_000, "32": 70_000}.get(options[1], 2880)
    volume = read_volume(make_image(tmp_path, "-n", "cidata", *options, size=size))
    assert {file.name: file.content for file in volume.files} == FILES
    assert (volume.label, volume.boot_label) == ("cidata", "cidata")


@pytest.mark.programs
def test_an_image_written_by_qemu_is_read(tmp_path: Path) -> None:
    """QEMU shares no code with mtools."""
    (tmp_path / "in").mkdir()
    (tmp_path / "in/user-data").write_bytes(b"1")
    source = (
        f'json:{{"driver": "vvfat", "dir": "{tmp_path}/in", "floppy": true, "label": "CIDATA"}}'
    )
    run("qemu-img", "convert", "-O", "raw", source, tmp_path / "seed.img")
    volume = read_volume(tmp_path / "seed.img")
    assert [(file.name, file.content) for file in volume.files] == [("user-data", b"1")]
    assert volume.label == "CIDATA"


def test_names_are_found_in_any_case(tmp_path: Path) -> None:
    volume = read_volume(make_image(tmp_path))
    assert volume.find("d/e/f.txt").content == b"2"
    assert volume.find("nothing") is None


@pytest.mark.parametrize("kind", ["dos", "gpt"])
def test_a_file_system_in_a_partition_is_found(kind: str, tmp_path: Path) -> None:
    disk = tmp_path / "disk.img"
    disk.write_bytes(bytes(4 * 1024 * 1024))
    run("sfdisk", disk, input=f"label: {kind}\nstart=2048, size=4096\n".encode())
    data = bytearray(disk.read_bytes())
    file_system = make_image(tmp_path, "-n", "CIDATA").read_bytes()
    data[2048 * 512 : 2048 * 512 + len(file_system)] = file_system
    disk.write_bytes(data)
    assert list(find_fat_volumes(bytes(data))) == [2048 * 512]
    assert read_volume(disk).find("user-data").content == FILES["user-data"]


def test_a_truncated_partition_table_is_ignored(tmp_path: Path) -> None:
    disk = tmp_path / "disk.img"
    disk.write_bytes(bytes(4 * 1024 * 1024))
    run("sfdisk", disk, input=b"label: gpt\nstart=2048, size=4096\n")
    data = disk.read_bytes()
    for size in (512 + 20, 512 + 75, 1024 + 20, 1024 + 36):
        assert list(find_fat_volumes(data[:size])) == []


@pytest.mark.parametrize("seed", range(100))
def test_a_damaged_image_is_read_or_rejected(seed: int, image: bytes) -> None:
    generator = random.Random(seed)
    damaged = bytearray(image)
    for _ in range(generator.choice((1, 3, 30))):
        # The first bytes contain the boot sector, the tables and the first files.
        damaged[generator.randrange(20_000)] = generator.randrange(256)
    start = time.perf_counter()
    for offset in find_fat_volumes(bytes(damaged)):
        with suppress(SeedError):
            read_fat(bytes(damaged), offset)
    assert time.perf_counter() - start < 60  # catches endless loops; slow machines are fine


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    return make_image(tmp_path_factory.mktemp("fat")).read_bytes()


def make_entry(name=b"DATA       ", cluster=0, size=0, *, attributes=0, case=0):
    high, low = divmod(cluster, 1 << 16)
    return struct.pack("<11sBB7xH4xHI", name, attributes, case, high, low, size)


def make_volume(entries, chain=(), *, bits=12, clusters=8, sector=512):
    """Lay out a volume by hand. Each cluster of ``chain`` is filled with its position in it."""
    root, table_sectors = b"".join(entries), (clusters + 2) * bits // 8 // sector + 1
    data = 1 + table_sectors + (bits != 32)
    image = bytearray((data + max(chain, default=2) - 1) * sector)
    struct.pack_into("<HBHB15xI", image, 11, sector, 1, 1, 1, data + clusters)
    if bits == 32:
        struct.pack_into("<I4xI", image, 36, table_sectors, 2)
    else:
        struct.pack_into("<H3xH", image, 17, sector // 32, table_sectors)
    table = sum(following << bits * cluster for cluster, following in pairwise(chain))
    tables_and_root = table.to_bytes(table_sectors * sector, "little") + root
    image[sector : sector + len(tables_and_root)] = tables_and_root
    for position, cluster in enumerate(chain):
        start = (data + cluster - 2) * sector
        image[start : start + sector] = bytes([position]) * sector
    return image


@pytest.mark.parametrize(
    ("bits", "clusters", "sector", "chain"),
    [
        (12, 4084, 512, (2, 5, 4, 301)),
        (12, 4084, 1024, (3, 2, 7, 4)),
        (16, 4085, 4096, (2, 5, 3, 301)),
        (16, 65524, 512, (2, 5, 3, 301)),
        (32, 70000, 512, (65539, 5, 65540, 3)),
    ],
)
def test_the_number_of_clusters_decides_how_a_chain_is_read(bits, clusters, sector, chain):
    entries = [make_entry(cluster=chain[0], size=3 * sector + 1)]
    volume = make_volume(entries, chain, bits=bits, clusters=clusters, sector=sector)
    [file] = read_fat(volume).files
    assert file.content == b"\0" * sector + b"\1" * sector + b"\2" * sector + b"\3"


@pytest.mark.parametrize(
    "when", [datetime(2027, 11, 29, 23, 59, 58), datetime(2026, 2, 2, 2, 2, 4)]
)
def test_dates_and_labels_are_those_that_mtools_wrote(when, tmp_path):
    image, file = make_image(tmp_path, "-n", "ELEVEN_LONG"), tmp_path / "file"
    os.utime(file, (when.timestamp(),) * 2)
    run("mcopy", "-m", "-i", image, file, "::dated")
    volume = read_volume(image)
    assert volume.find("dated").modified == when
    assert volume.label == volume.boot_label == "ELEVEN_LONG"


@pytest.mark.parametrize(
    ("case", "name"), [(0, "USERDATA.YML"), (8, "userdata.YML"), (16, "USERDATA.yml")]
)
def test_a_short_name_between_deleted_entries(case, name):
    live = make_entry(b"USERDATAYML", case=case, attributes=0x21)  # read-only, and not archived
    entries = [make_entry(b"\xe5LD"), live, bytes(32), make_entry(b"BEHIND THE END")]
    [file] = read_fat(make_volume(entries)).files
    assert (file.name, file.modified) == (name, None)


@pytest.mark.parametrize(
    ("offset", "value"),
    [(11, 1), (13, 0), (16, 0), (17, 17), (512 + 3, 1)],
    ids=["sector size", "cluster size", "no table", "root size", "broken chain"],
)
def test_what_linux_cannot_read_is_called_damaged(offset, value):
    image = make_volume([make_entry(cluster=2, size=513)], (2, 3))
    image[offset] = value
    for damaged in (image, image[:30]):
        with pytest.raises(SeedError, match="damaged"):
            read_fat(damaged)


def test_files_that_share_their_clusters_count_towards_the_limit(monkeypatch):
    monkeypatch.setattr(fat_reader, "SIZE_LIMIT", 512)
    entries = [make_entry(cluster=2, size=size) for size in (256, 256, 1)]
    assert read_fat(make_volume(entries[:2])).files
    with pytest.raises(SeedError, match="too large"):
        read_fat(make_volume(entries))


@pytest.mark.parametrize(("kind", "number"), [("dos", 4), ("gpt", 128)])
def test_the_last_entry_of_a_partition_table_counts(kind, number, image, tmp_path):
    disk = tmp_path / "disk"
    disk.write_bytes(bytes(4 << 20))
    table = f"label: {kind}\n{disk}{number} : start=2048, size=4096\n"
    run("sfdisk", "--no-tell-kernel", disk, input=table.encode())
    start = disk.read_bytes()[: 1 << 20]
    assert list(find_fat_volumes(start + image)) == [1 << 20]
    assert not list(find_fat_volumes(start + image.replace(b"\x55\xaa", b"\0\0")))
