"""imagegen.media.fat_reader reads FAT images as a guest does, and survives damaged ones."""

from __future__ import annotations

import random
import time
from contextlib import suppress
from pathlib import Path

import pytest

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
