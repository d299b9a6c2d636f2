"""Seed images built with common tools.

Linux prefers Rock Ridge names, then Joliet names (ignoring case), then plain names. Whether
cloud-init reads an image at all depends on blkid.
"""

import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path

from tests.conftest import require_program

Files = Mapping[str, bytes]
#: Builds an image from a directory, and returns the documents that a guest can see.
Maker = Callable[[Path, Path], set[str] | None]


def run(*command: str | Path) -> None:
    program = require_program(str(command[0]))
    process = subprocess.run([program, *command[1:]], capture_output=True, check=False, timeout=60)
    assert process.returncode == 0, process.stderr.decode()


def build_iso(
    *options: str, program: str = "genisoimage", visible: set[str] | None = None
) -> Maker:
    def make(folder: Path, image: Path) -> set[str] | None:
        tool = ("xorriso", "-as", "mkisofs") if program == "xorriso" else (program,)
        run(*tool, "-quiet", *options, "-o", image, folder)
        return visible

    return make


def rename(names: Mapping[str, str], maker: Maker) -> Maker:
    """Build an image after renaming files, or replacing them with links."""

    def make(folder: Path, image: Path) -> set[str] | None:
        for old, new in names.items():
            if new.startswith("->"):
                (folder / old).rename(folder / "real")
                (folder / old).symlink_to(new[2:])
            else:
                (folder / old).rename(folder / new)
        return maker(folder, image)

    return make


def build_fat(
    label: str, *options: str, size: int = 1440, name: Callable[[str], str] = str
) -> Maker:
    def make(folder: Path, image: Path) -> None:
        image.write_bytes(bytes(size * 1024))
        run("mkfs.vfat", *(("-n", label) if label else ()), *options, image)
        for file in folder.iterdir():
            run("mcopy", "-i", image, file, f"::{name(file.name)}")

    return make


def build_partitioned_disk(folder: Path, image: Path) -> None:
    """Build a disk with one partition, which starts at the second sector."""
    file_system = image.with_suffix(".fat")
    build_fat("CIDATA")(folder, file_system)
    table = bytearray(512)
    table[446:462] = bytes(4) + b"\x0e" + bytes(3) + (1).to_bytes(4, "little") + b"\x40\x0b\0\0"
    table[510:] = b"\x55\xaa"
    image.write_bytes(bytes(table) + file_system.read_bytes())


def build_sessions(*, grown: bool) -> Maker:
    """Build an image with two sessions. If grown, a virtual drive shows the second one."""

    def make(folder: Path, image: Path) -> None:
        second = folder.parent / "second"
        second.mkdir()
        (second / "later").write_bytes(b"")
        if grown:
            for source in (folder, second):
                run(
                    "xorriso",
                    "-dev",
                    f"stdio:{image}",
                    "-volid",
                    "cidata",
                    "-map",
                    source,
                    "/",
                    "-commit",
                )
            return
        run("genisoimage", "-quiet", "-V", "cidata", "-J", "-R", "-o", image, folder)
        first = image.read_bytes()
        start = -(-len(first) // 32768) * 16
        run("genisoimage", "-quiet", "-V", "cidata", "-J", "-R", "-C", f"0,{start}", "-M", image,
            "-o", image.with_suffix(".2"), second)  # fmt: skip
        image.write_bytes(first.ljust(start * 2048, b"\0") + image.with_suffix(".2").read_bytes())

    return make


EXTENSIONS = ("-J", "-R")
CIDATA = ("-V", "cidata")
LONG = ("-iso-level", "4")
UPPER = {"meta-data": "META-DATA"}
USER_DATA, META_DATA = {"user-data"}, {"meta-data"}

IMAGES: dict[str, Maker] = {
    "as documented": build_iso(*CIDATA, *EXTENSIONS),
    "by xorriso": build_iso(*CIDATA, *EXTENSIONS, program="xorriso"),
    "Rock Ridge alone": build_iso(*CIDATA, "-R"),
    "Joliet alone": build_iso(*CIDATA, "-J"),
    "plain names": build_iso(*CIDATA, visible=set()),
    "plain long names": build_iso(*CIDATA, *LONG),
    "UDF too": build_iso(*CIDATA, *EXTENSIONS, "-udf"),
    "UDF and HFS too": build_iso(*CIDATA, *EXTENSIONS, "-udf", "-hfs"),
    "HFS too": build_iso(*CIDATA, *EXTENSIONS, "-hfs"),
    "label CIDATA": build_iso("-V", "CIDATA", *EXTENSIONS),
    "label CiData": build_iso("-V", "CiData", *EXTENSIONS),
    "label config-2": build_iso("-V", "config-2", *EXTENSIONS),
    "label cidata-1": build_iso("-V", "cidata-1", *EXTENSIONS),
    "no label": build_iso("-V", "", *EXTENSIONS),
    "tool's own label": build_iso(*EXTENSIONS),
    "upper case in Rock Ridge": rename(UPPER, build_iso(*CIDATA, *EXTENSIONS, visible=USER_DATA)),
    "upper case in Joliet": rename(UPPER, build_iso(*CIDATA, "-J")),
    "upper case in plain names": rename(UPPER, build_iso(*CIDATA, *LONG)),
    "a suffix": rename(
        {"user-data": "user-data.yaml"}, build_iso(*CIDATA, *EXTENSIONS, visible=META_DATA)),
    "an underscore": rename(
        {"user-data": "user_data"}, build_iso(*CIDATA, *EXTENSIONS, visible=META_DATA)),
    "a link": rename({"user-data": "->real"}, build_iso(*CIDATA, "-R")),
    "a link, and Joliet": rename({"user-data": "->./real"}, build_iso(*CIDATA, *EXTENSIONS)),
    "a link out of the image": rename(
        {"user-data": "->/etc/hostname"}, build_iso(*CIDATA, "-R", visible=META_DATA)
    ),
    "a link to nowhere": rename({"user-data": "->x"}, build_iso(*CIDATA, "-R", visible=META_DATA)),
    "a link to itself": rename(
        {"user-data": "->user-data"}, build_iso(*CIDATA, "-R", visible=META_DATA)
    ),
    "a link, and Joliet alone": rename(
        {"user-data": "->real"}, build_iso(*CIDATA, "-J", visible=META_DATA)
    ),
    "two sessions": build_sessions(grown=False),
    "two sessions, grown": build_sessions(grown=True),
    "FAT": build_fat("CIDATA"),
    "FAT, lower case": build_fat("cidata"),
    "FAT, mixed case": build_fat("CiData"),
    "FAT without a label": build_fat(""),
    "FAT16": build_fat("CIDATA", "-F", "16", size=16384),
    "FAT32": build_fat("CIDATA", "-F", "32", size=40000),
    "FAT with large clusters": build_fat("CIDATA", "-s", "8"),
    "FAT of upper case": build_fat("CIDATA", name=str.upper),
    "FAT in a partition": build_partitioned_disk,
}  # fmt: skip


def make_image(name: str, files: Files, folder: Path) -> tuple[Path, dict[str, bytes]]:
    """Build an image, and return it with the documents that a guest can see."""
    source, image = folder / "documents", folder / "seed.img"
    source.mkdir(parents=True)
    for file, content in files.items():
        (source / file).write_bytes(content)
    visible = IMAGES[name](source, image)
    return image, {file: files[file] for file in files if visible is None or file in visible}
