"""Read the input of an inspection: an image, a directory, or one document of a seed."""

import io
import os
import re
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Mapping
from dataclasses import field, fields, replace
from difflib import get_close_matches
from pathlib import Path, PurePath
from typing import BinaryIO

from imagegen.base.paths import exists, is_dir, is_file, list_matching
from imagegen.base.problems import ImagegenError, explain_os_errors
from imagegen.base.strays import is_metadata
from imagegen.base.user_files import open_input
from imagegen.base.values import frozen
from imagegen.inspection.seed import config_drive
from imagegen.inspection.seed.cloud_config_keys import KEYS
from imagegen.inspection.seed.mime_parts import detect_content_type
from imagegen.media.encodings import decompress
from imagegen.media.fat_reader import find_fat_volumes, read_fat
from imagegen.media.iso_reader import read_seed
from imagegen.media.nocloud import LABELS, NOCLOUD
from imagegen.media.seed_files import SIZE_LIMIT, ImageFile, SeedError, SeedVolume
from imagegen.pki.pem import KEY_ENDING
from imagegen.specification.model import Spec

#: Maximum size of an image in bytes. Real seeds have only kilobytes.
LARGEST_IMAGE = 256 * 1024 * 1024
#: The mark of ISO 9660, and its offset.
_ISO_MARK = (b"CD001", 32769)
#: Top-level keys that identify each kind of document.
_DOCUMENT_KEYS = {
    "meta-data": {"instance-id", "local-hostname", "dsmode", "seedfrom"},
    "network-config": {"network", "ethernets", "bonds", "bridges", "vlans"},
    "user-data": KEYS.keys() - {"version"},
}
#: The names of documents without punctuation, to recognize similar file names.
_DOCUMENT_NAMES = {name.replace("-", ""): name for name in NOCLOUD} | {"cloudconfig": "user-data"}
#: Top-level keys that identify an imagegen spec.
_SPEC_KEYS = {field.name for field in fields(Spec)} - {"network", *KEYS}
_EDGE = re.compile(rb"^[\"']?([A-Za-z_-]{2,40})[\"']?[ \t]*:", re.MULTILINE)
_SEARCHED_BYTES = 64 * 1024
_YAML_ENDINGS = (".yaml", ".yml")


@frozen
class SeedSource:
    """The documents of a seed, and the image, directory or file that they are from."""

    source: str
    #: The content of each document, by its NoCloud name.
    documents: Mapping[str, bytes] = field(repr=False)
    #: All files of the image or directory; None for a single document.
    files: tuple[ImageFile, ...] | None = None
    volume: SeedVolume | None = None
    #: The path of the image, if it was read from a file.
    path: Path | None = None
    #: The folder with the documents, if the seed is a config drive instead of a NoCloud seed.
    drive_folder: str = ""

    @property
    def single_document(self) -> str | None:
        """Return the document's name if the source is a single document, or else None."""
        return next(iter(self.documents)) if self.files is None else None


def read_image(path: Path) -> bytes:
    """Read a file with an image or a document."""
    with explain_os_errors(path), open_input(path) as file:
        return read_stream(file, source=str(path))


def read_stream(file: BinaryIO, *, source: str) -> bytes:
    """Read an image or a document. Reject oversized input as soon as its size is known."""
    start = file.read(_SEARCHED_BYTES)
    # Only a disk image may be mostly empty.
    limit = SIZE_LIMIT if start.startswith(*_ISO_MARK) else LARGEST_IMAGE
    size = 0
    if file.seekable():
        position, size = file.tell(), file.seek(0, os.SEEK_END)
        file.seek(position)
    data = io.BytesIO(start)
    data.seek(0, os.SEEK_END)
    while max(size, data.tell()) <= limit:
        if not data.write(file.read(1024 * 1024)):
            return data.getvalue()
    hint = (
        f"pass the seed itself (at most {limit >> 20} MiB), not an installer ISO or a VM disk image"
    )
    raise ImagegenError("is too large to be a seed", where=source, hint=hint)


def read_source(path: Path) -> SeedSource:
    """Read a seed from an image, a directory or a document."""
    if is_dir(path):
        return _read_folder(path)
    return replace(parse_source(read_image(path), source=str(path)), path=path)


def parse_source(data: bytes, *, source: str) -> SeedSource:
    """Parse an image or a document. ``source`` is its file name, which helps to recognize it.

    Raises:
        SeedError: the data is neither, or the image is not readable.
    """
    if not _is_image(data):
        if name := detect_document(data, source=source):
            return SeedSource(source=source, documents={name: data})
        if _find_keys(data) & _SPEC_KEYS:
            message, hint = "this is an imagegen spec, not a seed", f"use imagegen check {source}"
            raise SeedError(message, hint=hint, where=source)
    volume = _read_volume(data, source)
    if _is_config_drive(volume):
        return replace(_create_drive_source(source, volume.files), volume=volume)
    if volume.files and all(file.name.endswith(KEY_ENDING) for file in volume.files):
        raise SeedError(
            "this is a member's key ISO, not a seed",
            hint="pass the member's seed instead. At first boot, attach both the seed and this ISO",
            where=source,
        )
    files = {name: volume.find(name) for name in NOCLOUD}
    documents = {name: file.content for name, file in files.items() if file}
    return SeedSource(source=source, documents=documents, files=volume.files, volume=volume)


def _is_config_drive(volume: SeedVolume) -> bool:
    has_folder = any(file.name.lower().startswith("openstack/") for file in volume.files)
    if any(map(volume.find, NOCLOUD)):
        return has_folder and volume.label not in LABELS
    return has_folder or volume.label in config_drive.LABELS


def _create_drive_source(source: str, files: tuple[ImageFile, ...]) -> SeedSource:
    folder = config_drive.choose_folder(file.name for file in files)
    name = f"{folder}/{config_drive.USER_DATA}"
    contents = {file.name: file.content for file in files}
    documents = {"user-data": contents[name]} if name in contents else {}
    return SeedSource(source=source, documents=documents, files=files, drive_folder=folder)


def is_spec(data: bytes, *, source: str) -> bool:
    """Tell whether data may be a spec, because it is neither an image nor a seed document."""
    # UTF-16 is read as a spec, so that the error names the encoding.
    may_be_utf16 = data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) or source.endswith(_YAML_ENDINGS)
    is_text = may_be_utf16 or b"\0" not in data[:_SEARCHED_BYTES]
    is_seed = _is_image(data) or source.endswith(".iso") or detect_document(data, source=source)
    return is_text and not is_seed


def has_documents(folder: Path) -> bool:
    """Tell whether a directory contains a document of a seed, even under a similar name."""
    names = (entry.name for entry in list_matching(folder, "*"))
    return _has_drive(folder) or any(map(guess_document, names))


def _has_drive(folder: Path) -> bool:
    return any(folder.glob("openstack/*/*")) and not exists(folder / "user-data")


def guess_document(file_name: str) -> str:
    """Guess which document a file is meant to be. Return an empty string if unknown."""
    name = PurePath(file_name).name.lower()
    whole, stem = (re.sub("[^a-z]", "", part) for part in (name, name.partition(".")[0]))
    similar = [word for word in _DOCUMENT_NAMES if word in whole]
    # The names on a plain ISO 9660 volume are cut to eight characters.
    similar += get_close_matches(stem, _DOCUMENT_NAMES, n=1, cutoff=0.82)
    return _DOCUMENT_NAMES[similar[0]] if similar else ""


def detect_document(data: bytes, *, source: str) -> str:
    """Recognize a document of a seed by its content and file name, and return its name.

    Return an empty text for anything else, such as a spec or binary data.
    """
    if PurePath(source).name in NOCLOUD:
        return PurePath(source).name
    guessed = guess_document(source)
    text = decompress(data)[:_SEARCHED_BYTES]
    if detect_content_type(text[:64]) or b"mime-version:" in text[:4096].lower():
        return guessed or "user-data"
    keys = _find_keys(text)
    if keys & _SPEC_KEYS:
        return ""
    if guessed or b"\0" in text:
        return guessed
    if keys >= {"version", "config"}:
        return "network-config"
    return next((name for name, known in _DOCUMENT_KEYS.items() if keys & known), "")


def _find_keys(text: bytes) -> set[str]:
    """Find top-level keys, even in text that is not valid YAML."""
    return {match.decode() for match in _EDGE.findall(text[:_SEARCHED_BYTES])}


def _read_folder(path: Path) -> SeedSource:
    files = []
    with explain_os_errors(path):
        if _has_drive(path):
            for entry in sorted(filter(is_file, path.glob("openstack/*/*"))):
                name = entry.relative_to(path).as_posix()
                files.append(ImageFile(name=name, modified=None, content=read_image(entry)))
            return _create_drive_source(str(path), tuple(files))
        for entry in sorted(filter(is_file, path.iterdir())):
            if is_metadata(entry.name):
                continue
            # Only the names of other files matter.
            content = read_image(entry) if entry.name in NOCLOUD else b""
            files.append(ImageFile(name=entry.name, modified=None, content=content))
    documents = {file.name: file.content for file in files if file.name in NOCLOUD}
    if not any(guess_document(file.name) for file in files):
        raise SeedError(
            "this directory does not contain a seed",
            hint="pass a seed image, a single file such as user-data, or a directory with"
            f" {' and '.join(NOCLOUD[:2])}",
            where=str(path),
        )
    return SeedSource(source=str(path), documents=documents, files=tuple(files))


def _is_image(data: bytes) -> bool:
    return data.startswith(*_ISO_MARK) or next(find_fat_volumes(data), None) is not None


def _read_volume(data: bytes, source: str) -> SeedVolume:
    """Read the file system of an image. If there are several partitions, prefer a seed's label."""
    if data.startswith(*_ISO_MARK):
        return read_seed(data, source=source)
    try:
        volumes = [read_fat(data, start) for start in find_fat_volumes(data)]
    except SeedError as error:
        raise SeedError(error.args[0], hint=error.problems[0].hint, where=source) from None
    if not volumes:
        return read_seed(data, source=source)  # raises an error that names the detected format
    return next((volume for volume in volumes if volume.label in LABELS), volumes[0])
