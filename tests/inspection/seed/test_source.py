"""imagegen.inspection.seed.source recognizes images, directories and documents."""

import gzip
import io
import os
import shlex
import subprocess
from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.inspection.path_check import check_path
from imagegen.inspection.seed.inspect import inspect_source
from imagegen.inspection.seed.source import detect_document, parse_source, read_source, read_stream
from imagegen.media.iso_writer import build_image
from imagegen.media.nocloud import build_seed
from tests.conftest import EXAMPLES, NOW, require_program
from tests.inspection.seed.seeds import CLEAN, META_DATA, NETWORK


@pytest.mark.parametrize(
    ("data", "file", "name"),
    [
        (CLEAN, "x", "user-data"),
        (b"#!/bin/sh\n", "x", "user-data"),
        (gzip.compress(CLEAN, mtime=0), "x", "user-data"),
        (b"MIME-Version: 1.0\n\n", "x", "user-data"),
        (b"hostname: a\n", "user-data.yaml", "user-data"),
        (b"packages: [a]\n", "-", "user-data"),
        (META_DATA, "-", "meta-data"),
        (b'{"instance-id": "i"}', "meta-data", "meta-data"),
        (b"a: b\n", "etcd-1.meta_data.yml", "meta-data"),
        (NETWORK, "-", "network-config"),
        (b"network:\n  version: 2\n", "50-netplan.yaml", "network-config"),
        (b"", "network-config", "network-config"),
        (CLEAN, "vendor-data", "vendor-data"),
        (b"#cloud-config\nversion: 2\n", "network-config", "network-config"),
        (b"#cloud-config\nversion: 2\n", "a.network-config.yaml", "network-config"),
        (b"instance-id: i\ncluster: c\n", "meta-data", "meta-data"),
        (b"#!/bin/sh\n", "install.sh", "user-data"),
        (b"cluster: c\nnetwork: {prefix: 24}\nusers: []\n", "-", ""),
        (b"members: []\nntp: {}\n", "user-data.yaml", ""),
        (b"\0packages: 1\n", "x", ""),
        (b"some words\n", "x", ""),
    ],
)
def test_documents_are_recognized(data: bytes, file: str, name: str) -> None:
    assert detect_document(data, source=file) == name


@pytest.mark.parametrize("path", sorted(EXAMPLES.glob("*.yaml")), ids=lambda path: path.stem)
def test_a_spec_is_not_a_document(path: Path) -> None:
    """A spec shares some keys with a cloud-config. The hint suggests imagegen check."""
    assert detect_document(path.read_bytes(), source=str(path)) == ""
    with pytest.raises(ImagegenError) as caught:
        read_source(path)
    assert "imagegen check" in str(caught.value)


def test_a_directory_of_documents(tmp_path: Path) -> None:
    """Other files in the directory are ignored."""
    (tmp_path / "user-data").write_bytes(CLEAN)
    (tmp_path / "key.pem").write_bytes(b"secret")
    (tmp_path / "d").mkdir()
    report = inspect_source(read_source(tmp_path))
    assert not report.accepted
    [problem] = report.problems
    assert "meta-data is missing" in problem.what
    (tmp_path / "meta-data").symlink_to("other")
    (tmp_path / "other").write_bytes(META_DATA)
    report = inspect_source(read_source(tmp_path))
    assert report.accepted
    assert {file.name for file in report.files} == {"meta-data", "user-data"}


@pytest.mark.parametrize(
    ("name", "document"),
    [
        ("user-data.txt", "user-data"),
        ("user-data.yaml.txt", "user-data"),
        ("cloud-config.yml", "user-data"),
        ("USER-DATA;1", "user-data"),
        ("userdata", "user-data"),
        ("usr-data", "user-data"),
        ("meta_data.json", "meta-data"),
        ("Network-Config", "network-config"),
    ],
)
def test_documents_with_a_similar_name(name: str, document: str, tmp_path: Path) -> None:
    """cloud-init ignores them. The hint has the name that it reads."""
    (tmp_path / name).write_bytes(b"")
    problems = check_path(tmp_path, now=NOW)
    [problem] = [problem for problem in problems if name in problem.what]
    assert problem.hint == f"rename it to {document}"


@pytest.mark.parametrize(
    "options",
    ["qcow2", "qed", "vdi", "vpc", "vhdx", "parallels", "vmdk", "vmdk -o subformat=monolithicFlat"],
)
@pytest.mark.programs
def test_disk_images_are_named_with_the_command_that_converts_them(
    options: str, tmp_path: Path
) -> None:
    image, disk = tmp_path / "seed.iso", tmp_path / "a seed.disk"
    image.write_bytes(build_seed({"user-data": CLEAN, "meta-data": META_DATA}, when=NOW))
    program = require_program("qemu-img")
    subprocess.run([program, "convert", "-O", *options.split(), image, disk], check=True)
    [problem] = check_path(disk, now=NOW)
    assert "disk image" in problem.what
    command = shlex.split(problem.hint.partition(": ")[2])
    assert command[0] == "qemu-img"
    subprocess.run([program, *command[1:]], check=True)
    assert check_path(Path(command[-1]), now=NOW) == []


def test_a_directory_without_documents(tmp_path: Path) -> None:
    (tmp_path / "user-data").mkdir()
    os.mkfifo(tmp_path / "meta-data")
    with pytest.raises(ImagegenError, match="does not contain a seed"):
        read_source(tmp_path)


def test_a_single_document_is_checked() -> None:
    """Missing documents are not reported, and positions refer to the file itself."""
    report = inspect_source(parse_source(b"#cloud-config\na: b: c\n", source="a/b.yaml"))
    [problem] = report.problems
    assert problem.where == "a/b.yaml:2:5"
    assert "ignore some or all of this user-data" in report.lines()[0]


@pytest.mark.parametrize(
    ("name", "content", "what"),
    [
        ("user-data", b"#cloud-config\na:\tb\n", "not valid YAML"),
        ("network-config", b"version: '2'\nethernets: {}\n", "version must be"),
        ("meta-data", b"instance-id: i\ndsmode: disabled\n", "dsmode"),
        ("cluster.yaml", b"cluster: c\nmembers: 1\n", "members"),
    ],
)
def test_check_recognizes_documents_and_specs(
    name: str, content: bytes, what: str, tmp_path: Path
) -> None:
    (tmp_path / name).write_bytes(content)
    problems = check_path(tmp_path / name, now=NOW)
    assert any(what in str(problem) for problem in problems), problems


@pytest.mark.parametrize(
    "data",
    [
        b"QFI\xfb\0\0\0\x03".ljust(4096, b"\0"),
        b"KDMV\x01\0\0\0".ljust(4096, b"\0"),
        b"\0" * 1080 + b"\x53\xef".ljust(4096, b"\0"),
        gzip.compress(b"\0" * 4096, mtime=0),
        b"user-data".ljust(512, b"\0") + CLEAN.ljust(512, b"\0"),
    ],
    ids=["qcow2", "vmdk", "ext4", "gzip", "tar"],
)
def test_images_are_not_checked_as_a_spec(data: bytes, tmp_path: Path) -> None:
    """check reports the same error for such a file as inspect."""
    path = tmp_path / "seed.img"
    path.write_bytes(data)
    with pytest.raises(ImagegenError) as caught:
        read_source(path)
    assert check_path(path, now=NOW) == list(caught.value.problems)
    path.write_bytes("cluster: c\n".encode("utf-16"))
    assert "is not UTF-8" in str(check_path(path, now=NOW))


def test_check_accepts_a_directory_of_documents(tmp_path: Path) -> None:
    (tmp_path / "user-data").write_bytes(CLEAN)
    assert "meta-data is missing" in str(check_path(tmp_path, now=NOW))


def test_other_images_of_imagegen_are_recognized() -> None:
    """For a config drive, user-data is checked. For a key ISO, the error explains its purpose."""
    config_drive = build_image({"openstack/latest/user_data": CLEAN}, when=NOW, label="config-2")
    seed_source = parse_source(config_drive, source="drive.iso")
    assert seed_source.drive_folder == "openstack/latest"
    assert seed_source.documents == {"user-data": CLEAN}
    key_iso = build_image({"server-key.pem": b"", "peer-key.pem": b""}, when=NOW, label="keys-1")
    with pytest.raises(ImagegenError, match="key ISO"):
        parse_source(key_iso, source="keys.iso")


class _CountedFile(io.BytesIO):
    """A file that claims a size, and counts the bytes that are read."""

    def __init__(self, start: bytes, size: int) -> None:
        super().__init__(start)
        self.size, self.bytes_read = size, 0

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return self.size if whence == os.SEEK_END else super().seek(offset, whence)

    def read(self, size: int | None = -1) -> bytes:
        self.bytes_read += size or 0
        return super().read(size)


@pytest.mark.parametrize(
    ("start", "mib"),
    [(bytes(32769) + b"CD001", 300), (bytes(32769) + b"CD001", 65), (b"QFI", 257)],
    ids=["iso", "smaller iso", "disk"],
)  # fmt: skip
def test_a_large_image_is_refused_by_its_size(start: bytes, mib: int) -> None:
    file = _CountedFile(start, mib << 20)
    with pytest.raises(ImagegenError, match="too large"):
        read_stream(file, source="image")
    assert 0 < file.bytes_read < 1 << 20
