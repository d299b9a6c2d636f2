"""imagegen.media.iso_reader reads any image as a guest does, or rejects it quickly."""

import bz2
import lzma
import os
import random
import re
import struct
import time
from contextlib import suppress
from io import BytesIO
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from imagegen.media import iso_reader
from imagegen.media.iso9660 import is_udf, list_volumes
from imagegen.media.iso_reader import read_seed
from imagegen.media.iso_writer import build_image
from imagegen.media.nocloud import build_seed
from imagegen.media.seed_files import SIZE_LIMIT, ImageFile, SeedError, resolve_links
from tests.media.seeds import FILES, WHEN, run


class TestRead:
    def test_reads_a_stream(self, iso: Path) -> None:
        with iso.open("rb") as stream:
            assert read_seed(stream) == read_seed(iso.read_bytes())

    def test_prefers_rock_ridge_then_joliet_as_linux_does(self, tmp_path: Path) -> None:
        (tmp_path / "user-data").write_bytes(b"u")
        for options, names in (
            (("-R", "-J"), {"user-data"}),
            (("-J",), {"user-data"}),
            ((), {"user_dat"}),
            (("-iso-level", "4"), {"user-data"}),
        ):
            image = tmp_path / "seed.iso"
            run("genisoimage", "-quiet", *options, "-o", image, tmp_path / "user-data")
            seed = read_seed(image.read_bytes())
            assert {file.name for file in seed.files} == names
            assert (seed.rock_ridge is not None) == ("-R" in options)
            assert (seed.joliet is not None) == ("-J" in options)

    def test_reads_names_that_continue_elsewhere(self, tmp_path: Path) -> None:
        """Rock Ridge moves what does not fit into a directory record to a continuation area."""
        source = tmp_path / "in"
        source.mkdir()
        names = {"n" * length for length in (1, 100, 180, 254)}
        for name in names:
            (source / name).write_text(name)
        for program in (("xorriso", "-as", "mkisofs"), ("genisoimage",)):
            run(*program, "-quiet", "-R", "-o", tmp_path / "seed.iso", source)
            files = read_seed((tmp_path / "seed.iso").read_bytes()).files
            assert {file.name: file.content.decode() for file in files} == {n: n for n in names}

    def test_omits_directories_and_broken_links(self, tmp_path: Path) -> None:
        source = tmp_path / "in"
        (source / "meta-data").mkdir(parents=True)
        (source / "user-data").symlink_to("elsewhere")
        run("genisoimage", "-quiet", "-R", "-o", tmp_path / "seed.iso", source)
        assert read_seed((tmp_path / "seed.iso").read_bytes()).files == ()

    def test_follows_links_within_the_image(self, tmp_path: Path) -> None:
        """Links may lead through directories and other links, but not out of the image."""
        source = tmp_path / "in"
        (source / "d/e").mkdir(parents=True)
        (source / "d/e/real").write_bytes(b"1")
        links = {
            "user-data": "d/e/real", "a": "./b", "b": "c", "c": "d/../d/e/real", "folder": "d/e",
            "through": "folder/real", "d/e/up": "../../user-data",
            "long": "d/" + "./" * 120 + "e/real",
        }  # fmt: skip
        broken = {"out": "../in/user-data", "host": "/etc/hostname", "self": "self", "none": "x",
                "one": "two", "two": "one"}  # fmt: skip
        for name, target in (links | broken).items():
            (source / name).symlink_to(target)
        for program in (("xorriso", "-as", "mkisofs"), ("genisoimage",)):
            run(*program, "-quiet", "-R", "-o", tmp_path / "seed.iso", source)
            files = read_seed((tmp_path / "seed.iso").read_bytes()).files
            contents = {file.name: file.content for file in files}
            assert contents == dict.fromkeys((links.keys() - {"folder"}) | {"d/e/real"}, b"1")

    def test_detects_udf_as_blkid_does(self, tmp_path: Path) -> None:
        (tmp_path / "user-data").write_bytes(b"u")
        for options, kind in (((), "iso9660"), (("-udf",), "udf"), (("-hfs",), "iso9660")):
            image = tmp_path / "seed.iso"
            run("genisoimage", "-quiet", "-J", *options, "-o", image, tmp_path / "user-data")
            assert run("blkid", "-p", "-s", "TYPE", "-o", "value", image).decode().strip() == kind
            assert read_seed(image.read_bytes()).udf == (kind == "udf")

    def test_finds_joliet_names_in_any_case(self, tmp_path: Path) -> None:
        """Linux ignores case only in Joliet names."""
        (tmp_path / "USER-DATA").write_bytes(b"u")
        for option in ("-J", "-R"):
            run("genisoimage", "-quiet", option, "-o", tmp_path / "s", tmp_path / "USER-DATA")
            file = read_seed((tmp_path / "s").read_bytes()).find("user-data")
            assert (file is not None) == (option == "-J")

    @pytest.mark.parametrize(
        ("data", "kind"),
        [
            (b"", "an empty file"),
            (b"\x1f\x8b\x08" + bytes(99), "gzip data"),
            (b"QFI\xfb" + bytes(99), "a qcow2 disk image"),
            (b"#cloud-config\n", "a cloud-config document"),
            (bytes(257) + b"ustar", "a tar archive"),
            (bz2.compress(b""), "bzip2"),
            (lzma.compress(b""), "xz"),
            (b"\x28\xb5\x2f\xfd", "zstd"),
            (b"PK\3\4", "zip"),
            (b"QED\0", "QED"),
            (b"KDMV", "VMDK"),
            (b"conectix", "VHD"),
            (b"vhdxfile", "VHDX"),
            (b"WithoutFreeSpace", "Parallels"),
            (bytes(64) + b"\x7f\x10\xda\xbe", "VDI"),
            (bytes(82) + b"FAT32", "FAT file system"),
            (bytes(1024 + 56) + b"\x53\xef", "ext file system"),
            (bytes(100_000), "neither an ISO 9660"),
        ],
    )
    def test_reports_the_format_of_other_files(self, data: bytes, kind: str) -> None:
        with pytest.raises(SeedError, match=kind) as caught:
            read_seed(data, source="seed.iso")
        assert caught.value.problems[0].where == "seed.iso"

    def test_reports_a_fat_image(self, tmp_path: Path) -> None:
        image = tmp_path / "seed.img"
        image.write_bytes(bytes(1_474_560))
        run("mkfs.vfat", "-n", "CIDATA", image)
        with pytest.raises(SeedError, match="a FAT file system"):
            read_seed(image.read_bytes())

    def test_rejects_an_endless_stream(self) -> None:
        class Endless(BytesIO):
            def read(self, size: int | None = -1, /) -> bytes:
                assert size is not None
                assert size > 0, "read without a limit"
                return bytes(size)

        with pytest.raises(SeedError, match="larger than"):
            read_seed(Endless())


def read_or_refuse(data: bytes) -> None:
    """Check that reading returns a seed or raises SeedError, within a minute."""
    start = time.perf_counter()
    with suppress(SeedError):
        assert sum(len(file.content) for file in read_seed(data).files) <= SIZE_LIMIT
    assert time.perf_counter() - start < 60  # catches endless loops; slow machines are fine


class TestDamaged:
    """Reading a damaged image returns files or raises SeedError."""

    IMAGE = build_seed(FILES, when=WHEN)

    def test_truncated_anywhere(self) -> None:
        for length in {*range(0, len(self.IMAGE), 997), *range(32760, 40960, 37)}:
            read_or_refuse(self.IMAGE[:length])

    def test_truncation_is_reported(self) -> None:
        with pytest.raises(SeedError, match="truncated"):
            read_seed(self.IMAGE[:-2048])

    @pytest.mark.programs
    @pytest.mark.parametrize("value", [0x00, 0xFF])
    def test_any_byte_overwritten(self, value: int) -> None:
        for position in range(32768, 32768 + 3 * 2048):
            read_or_refuse(self._with(position, value))
        directories = [i for i in range(32768 + 6 * 2048, len(self.IMAGE)) if self.IMAGE[i]]
        for position in directories:
            read_or_refuse(self._with(position, value))

    @pytest.mark.parametrize("seed", range(100))
    def test_random_damage(self, seed: int) -> None:
        generator = random.Random(seed)
        image = bytearray(self.IMAGE)
        for _ in range(generator.choice((1, 3, 30, 300))):
            image[generator.randrange(32768, len(image))] = generator.randrange(256)
        read_or_refuse(bytes(image))

    @settings(max_examples=100, deadline=None)
    @given(st.binary(max_size=4096))
    def test_random_data(self, noise: bytes) -> None:
        read_or_refuse(noise)
        read_or_refuse(self.IMAGE[:32768] + b"\x01CD001" + noise)

    def test_a_directory_larger_than_the_image(self) -> None:
        image = bytearray(self.IMAGE)
        image[32768 + 166 : 32768 + 170] = b"\xff\xff\xff\xff"
        with pytest.raises(SeedError):
            read_seed(bytes(image))

    def test_thousands_of_records_with_the_same_content(self) -> None:
        """Records may share their content, but the size limit applies to the sum of their sizes."""
        root = 32768 + 156
        start = len(self.IMAGE)
        record = bytearray(34)
        record[0], record[32], record[33] = 34, 1, ord("A")
        record[10:14] = (4_000_000).to_bytes(4, "little")
        image = bytearray(self.IMAGE) + bytes(record) * 60 * 32
        image[root + 2 : root + 6] = (start // 2048).to_bytes(4, "little")
        image[root + 10 : root + 14] = (60 * 34 * 32).to_bytes(4, "little")
        image += bytes(4_100_000)
        with pytest.raises(SeedError):
            read_seed(bytes(image))

    def test_continuations_that_form_a_loop(self) -> None:
        image = bytearray(self.IMAGE)
        offset = image.index(b"CE\x1c\x01")
        image[offset + 4 : offset + 12] = (offset // 2048).to_bytes(4, "little") + b"\0" * 4
        image[offset + 12 : offset + 16] = (offset % 2048).to_bytes(4, "little")
        read_or_refuse(bytes(image))

    def _with(self, position: int, value: int) -> bytes:
        image = bytearray(self.IMAGE)
        image[position] = value
        return bytes(image)


def test_a_directory_that_contains_itself_is_read_once() -> None:
    """A loop of directories does not keep the reader busy."""
    image = bytearray(build_image({"a/b": b"1"}, when=WHEN, label="cidata"))
    root = next(list_volumes(image))
    folder = next(r for _, r in root.walk_directories() if r.name == b"A")
    first_record = folder.content_start + 2 * image[folder.content_start]  # after . and ..
    image[first_record + 2 : first_record + 6] = (folder.content_start // 2048).to_bytes(
        4, "little"
    )
    image[first_record + 25] |= 2
    assert [file.name for file in read_seed(bytes(image)).files] == []


def test_dates_in_another_time_zone_and_a_full_label(tmp_path):
    (file := tmp_path / "user-data").write_bytes(b"u")
    os.utime(file, (WHEN.timestamp(),) * 2)
    seed = read_seed(run("genisoimage", "-V", "L" * 32, file, env={"TZ": "IST-5:30"}))
    assert (seed.label, seed.files[0].modified) == ("L" * 32, WHEN)
    assert not seed.later_session


def test_a_directory_of_several_blocks():
    files = {f"{'n' * (number % 7)}{number}": b"%d" % number for number in range(60)}
    seed = read_seed(build_image(files, when=WHEN, label="cidata"))
    assert {file.content for file in seed.plain} == set(files.values())


@pytest.mark.parametrize(
    ("flags", "contents"),
    [(0x01, [b"1", b"2", b"3"]), (0x04, [b"2", b"3"]), (0x80, [b"12", b"3"])],
    ids=["hidden", "associated", "continued"],
)
def test_the_flags_of_a_record(flags, contents):
    image = bytearray(build_image({"a": b"1", "b": b"2", "c": b"3"}, when=WHEN, label="cidata"))
    image[image.index(b"A.;1") - 8] = flags
    assert [file.content for file in read_seed(bytes(image)).plain] == contents


def test_a_name_may_follow_an_entry_without_content(iso):
    """SUSP allows padding entries of four bytes."""
    padded = re.sub(
        rb"(?s)RR\x05\x01.NM\x0e\x01\0user-data",
        b"PD\x04\x01NM\x0f\x01\0user-data2",
        iso.read_bytes(),
    )
    assert read_seed(padded).find("user-data2").content == FILES["user-data"]


def test_joliet_counts_if_the_other_tree_is_empty(tmp_path):
    (file := tmp_path / "user-data").write_bytes(b"u")
    seed = read_seed(run("genisoimage", "-R", "-J", "-hide", "user-data", file))
    assert seed.find("user-data").content == b"u"


@pytest.mark.parametrize("block", [512, 1024, 2048, 4096])
def test_udf_needs_a_descriptor_and_an_anchor(block):
    image = bytearray(2 << 20)
    struct.pack_into("x5s", image, 16 * 2048, b"NSR03")
    struct.pack_into("<H", image, 256 * block, 2)
    assert not is_udf(bytes(image))
    struct.pack_into("<I", image, 256 * block + 12, 256)  # the anchor names its own block
    assert is_udf(bytes(image))


def test_an_image_may_have_exactly_the_largest_size(iso, monkeypatch):
    image = iso.read_bytes()
    monkeypatch.setattr(iso_reader, "SIZE_LIMIT", len(image))
    assert read_seed(BytesIO(image)).files
    with pytest.raises(SeedError, match="larger than"):
        read_seed(BytesIO(image + b"\0"))


@pytest.mark.parametrize(("count", "is_found"), [(40, True), (41, False)])
def test_a_path_has_as_many_links_as_in_linux(count, is_found):
    files = {str(count): ImageFile(name=str(count), modified=None, content=b"")}
    links = {str(number): str(number + 1) for number in range(count)}
    assert any(file.name == "0" for file in resolve_links(files, links)) is is_found


def test_a_later_session_is_noticed_but_not_read(iso, tmp_path):
    first = iso.read_bytes()
    (tmp_path / "later").touch()
    second = run("genisoimage", "-R", "-C", f"0,{len(first) // 2048}", tmp_path / "later")
    seed = read_seed(first + second)
    assert seed.later_session
    assert {file.name for file in seed.files} == set(FILES)
