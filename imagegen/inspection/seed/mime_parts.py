"""Split user-data into parts as cloud-init does, and detect the type of each."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from email import message_from_string
from email.message import Message
from typing import Any

from imagegen.base.problems import ImagegenError
from imagegen.inspection.seed.limited_yaml import (
    InvalidYamlError,
    LimitError,
    format_scalar,
    parse_untrusted_yaml,
)
from imagegen.media.encodings import decompress

_PART_LIMIT = 64
_BOUNDARY_LIMIT = 8
_MIME_SEARCHED = 4096

CONFIG, PATCH, TEMPLATE = "text/cloud-config", "text/cloud-config-jsonp", "text/jinja2"
SCRIPT, BOOT_HOOK, HANDLER = "text/x-shellscript", "text/cloud-boothook", "text/part-handler"
ARCHIVE = "text/cloud-config-archive"
INCLUDES = ("text/x-include-url", "text/x-include-once-url")
SCRIPTS = (SCRIPT, *(f"{SCRIPT}-per-{when}" for when in ("boot", "instance", "once")))
MULTI_PART = "multipart/mixed"
#: The type of content without a type or a known header.
UNTYPED = "text/x-not-multipart"

# The headers of parts, with their types. cloud-init uses the longest matching header.
_HEADERS = {
    "#cloud-config-archive": ARCHIVE,
    "#cloud-config-jsonp": PATCH,
    "## template: jinja": TEMPLATE,
    "#cloud-boothook": BOOT_HOOK,
    "#include-once": INCLUDES[1],
    "#cloud-config": CONFIG,
    "#part-handler": HANDLER,
    "#include": INCLUDES[0],
    "#!": SCRIPT,
    **{kind: kind for kind in SCRIPTS[1:]},
}
#: Types for which the header of the content is decisive.
_BY_CONTENT = ("text/plain", UNTYPED, SCRIPT)
#: Keys of an archive entry that do not become headers of the part.
_ENTRY_KEYS = (
    "content", "filename", "type", "launch-index", "content-disposition", "content-type",
    "number-attachments",
)  # fmt: skip
_COMPRESSED = tuple(
    f"application/{name}"
    for name in (
        "gzip", "gzip-compressed", "gzipped", "x-compress", "x-compressed", "x-gunzip", "x-gzip",
        "x-gzip-compressed",
    )
)  # fmt: skip


class CloudInitStageError(ImagegenError):
    """An error that makes cloud-init ignore both user-data and vendor-data."""


@dataclass(frozen=True, slots=True)
class UserDataPart:
    """A part of user-data, as cloud-init passes it to a handler."""

    kind: str
    content: str | bytes = field(repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: Whether the part is from an archive. cloud-init does not unpack nested archives.
    archived: bool = False


def detect_content_type(content: str | bytes) -> str:
    """Detect the content type from the header. Return an empty text for an unknown header."""
    try:
        start = (content if isinstance(content, str) else content.decode()).lstrip()[:64].lower()
    except UnicodeDecodeError:
        return ""
    return next((kind for header, kind in _HEADERS.items() if start.startswith(header)), "")


def split_parts(document: bytes) -> tuple[str, list[UserDataPart]]:
    """Return the type of the whole user-data, and its parts.

    Raises:
        CloudInitStageError: cloud-init fails on the user-data.
        LimitError: the user-data exceeds imagegen's limits.
    """
    content = decompress(document)
    if b"mime-version:" not in content[:_MIME_SEARCHED].lower():
        return detect_content_type(content) or UNTYPED, list(_expand_part(UNTYPED, content, {}))
    try:
        text = content.decode()
    except UnicodeDecodeError:
        raise CloudInitStageError(
            "multi-part user-data is not UTF-8 text", hint="save it as UTF-8"
        ) from None
    # The parser compares each line with all boundaries, and a large number would take too long.
    if text.lower().count("boundary") > _BOUNDARY_LIMIT:
        raise LimitError(f'it contains the word "boundary" more than {_BOUNDARY_LIMIT} times')
    try:
        found = message_from_string(text).walk()
        messages = [part for part in found if part.get_content_maintype() != "multipart"]
    except RecursionError:
        raise LimitError("its parts are nested too deeply") from None
    if len(messages) > _PART_LIMIT:
        raise LimitError(f"it has more than {_PART_LIMIT} parts")
    parts: list[UserDataPart] = []
    for message in messages:
        payload: Any = message.get_payload(decode=True) or b""
        parts += _expand_part(message.get_content_type(), payload, message)
    return MULTI_PART, parts


def _expand_part(
    kind: str, content: str | bytes, headers: Mapping[str, str] | Message
) -> Iterator[UserDataPart]:
    if kind in _COMPRESSED:
        compressed = content if isinstance(content, bytes) else content.encode()
        content, kind = decompress(compressed), "text/plain"
        if compressed and content == compressed:
            raise CloudInitStageError(
                "a MIME part is declared as compressed, but its content is not",
                hint="correct that part's Content-Type",
            )
    if isinstance(content, bytes) and kind.startswith("text/"):
        content = content.decode("utf-8", "surrogateescape")
    if kind in _BY_CONTENT:
        kind = detect_content_type(content) or kind
    if kind == ARCHIVE:
        yield from _expand_archive(content)
    else:
        yield UserDataPart(kind, content, {name: str(headers[name]) for name in headers})


def _expand_archive(archive: str | bytes) -> Iterator[UserDataPart]:
    """Yield the entries of an archive: texts, or mappings with a type and content."""
    try:
        document = parse_untrusted_yaml(archive if isinstance(archive, str) else archive.decode())
        if document.root is None:
            return
        entries = document.value
    except InvalidYamlError as error:
        if error.escapes:
            raise CloudInitStageError(
                "a cloud-config archive has a value that is not valid YAML",
                hint="quote the value that starts with a YAML tag (!)",
            ) from None
        entries = None
    if not isinstance(entries, list | set):
        yield UserDataPart(ARCHIVE, archive)
        return
    if len(entries) > _PART_LIMIT:
        raise LimitError(f"it has more than {_PART_LIMIT} parts")
    for entry in entries:
        if isinstance(entry, dict | str):
            yield _parse_archive_entry(entry if isinstance(entry, dict) else {"content": entry})
        else:
            yield UserDataPart(UNTYPED, format_scalar(entry) or "not text", archived=True)


def _parse_archive_entry(entry: Mapping[Any, Any]) -> UserDataPart:
    content, kind = entry.get("content", ""), entry.get("type")
    if not kind and isinstance(content, str | bytes):
        default = CONFIG if isinstance(content, str) else "application/octet-stream"
        kind = detect_content_type(content) or default
    if isinstance(content, bytes) and isinstance(kind, str) and kind.startswith("text/"):
        with suppress(UnicodeDecodeError):
            content = content.decode()
    headers = {name: value for name, value in entry.items() if str(name).lower() not in _ENTRY_KEYS}
    if (
        not isinstance(kind, str)
        or kind.count("/") != 1
        or (kind.startswith("text/") and not isinstance(content, str))
        or not all(isinstance(value, str) for value in headers.values())
    ):
        raise CloudInitStageError(
            "a cloud-config archive has an invalid entry",
            hint="give each entry a type, such as text/cloud-config, and a string as its content",
        )
    if "launch-index" in entry:
        headers["Launch-Index"] = str(entry["launch-index"])
    return UserDataPart(
        kind, content if isinstance(content, str | bytes) else "", headers, archived=True
    )
