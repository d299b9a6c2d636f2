"""Check user-data and vendor-data part by part, and summarize what they configure."""

import base64
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from imagegen.inspection.seed import mime_parts
from imagegen.inspection.seed.cloud_config_keys import check_keys
from imagegen.inspection.seed.documents import (
    check_line_ends,
    decode_document,
    parse_document_mapping,
)
from imagegen.inspection.seed.findings import Findings, SeedOutcome, combine_outcomes, sanitize_text
from imagegen.inspection.seed.limited_yaml import (
    InvalidYamlError,
    LimitError,
    YamlDocument,
    get_items,
    parse_untrusted_yaml,
)
from imagegen.inspection.seed.merging import MERGE_KEYS, find_replaced_keys, merge_config_parts
from imagegen.inspection.seed.mime_parts import UserDataPart, detect_content_type, split_parts
from imagegen.inspection.seed.report import UserDataSummary, WrittenFile
from imagegen.inspection.seed.write_files import PRIVATE_KEY, inspect_write_files
from imagegen.media.encodings import DECODED_LIMIT, GZIP

_LARGER = f"the decoded user-data is larger than {DECODED_LIMIT >> 20} MiB"
_KINDS = {
    mime_parts.ARCHIVE: "cloud-config archive",
    mime_parts.PATCH: "cloud-config patch",
    mime_parts.TEMPLATE: "jinja template",
    mime_parts.BOOT_HOOK: "boot hook",
    mime_parts.CONFIG: "cloud-config",
    mime_parts.HANDLER: "part handler",
    **dict.fromkeys(mime_parts.INCLUDES, "include"),
    **dict.fromkeys(mime_parts.SCRIPTS, "script"),
}
#: Patterns that identify documents without a valid header, each with its cause and a hint.
_MISTAKES = (
    (rb"\A\x1f\x8b", "compressed twice, or damaged", "compress it only once, or not at all"),
    (rb"\A(?:\xff\xfe|\xfe\xff)", "UTF-16 text", "save it as UTF-8"),
    (
        rb"\A\xef\xbb\xbf",
        "a byte order mark comes before the header",
        "save the file as UTF-8 without a BOM",
    ),
    (
        rb"(?im)^ *(user-?data): *\S{9}",
        "a manifest that contains user-data",
        "extract it: sed -n 's/^ *{}: *//p' FILE | base64 -d",
    ),
    (
        rb"(?i)\A\s*#[^\S\n]+cloud-config",
        "a space within the header #cloud-config",
        "write #cloud-config",
    ),
    (rb"\A\s*#+[^\S\n]*template", "a misspelled header", "write exactly ## template: jinja"),
    (rb"\A\s*(?:```|~~~)", "a Markdown fence comes before the header", "delete the fences"),
    (rb"\A\s*---", "--- comes before the header", "make #cloud-config the first line"),
    (rb"\A\s*#", "a comment comes before the header", "make #cloud-config the first line"),
)


@dataclass(slots=True)
class UserDataReader:
    """A reader of one user-data or vendor-data document, which collects the parts' settings."""

    #: The findings for the whole document.
    findings: Findings
    #: The machine's launch index from meta-data. Parts for another index are ignored.
    launch_index: int | None = None
    kind: str = "empty"
    config: dict[Any, Any] = field(default_factory=dict)
    files: tuple[WrittenFile, ...] = ()
    private_keys: int = 0
    decoded_size: int = 0
    outcomes: set[SeedOutcome] = field(default_factory=set)
    #: Whether a part is a handler, which may support additional types.
    has_part_handler: bool = False

    @property
    def outcome(self) -> SeedOutcome:
        """Return the combined outcome of all parts."""
        return combine_outcomes(self.outcomes)

    def read(self, content: bytes) -> None:
        """Read a document, which may be compressed and have several parts.

        Raises:
            CloudInitStageError: cloud-init fails, and ignores both user-data and vendor-data.
        """
        try:
            kind, parts = split_parts(content)
        except LimitError as error:
            self.findings.add_unknown(f"not checked: {error}", "use fewer parts, without nesting")
            self.outcomes.add(SeedOutcome.UNKNOWN)
            return
        self.kind = "multi-part" if kind == mime_parts.MULTI_PART else _KINDS.get(kind, "unknown")
        name, numbered = self.findings.name, kind in (mime_parts.MULTI_PART, mime_parts.ARCHIVE)
        if not numbered:
            check_line_ends(content, self.findings)
        for number, part in enumerate(parts, start=1):
            findings = self.findings.at(f"{name}[{number}]") if numbered else self.findings
            self._read_part(findings, part)
        if not self.outcomes and (name == "user-data" or content.strip()):
            self.kind = self.kind if numbered else "empty"
            self.findings.add_warning("empty: cloud-init does nothing", "write a #cloud-config")

    def _read_part(self, findings: Findings, part: UserDataPart) -> None:
        """Check a part and record its outcome. Skip empty parts."""
        self.decoded_size += len(part.content)
        if self.decoded_size > DECODED_LIMIT:
            findings.add_unknown(
                f"not checked: {_LARGER}",
                "download large files at boot instead of embedding them in the seed",
            )
            self.outcomes.add(SeedOutcome.UNKNOWN)
        elif part.content.strip() and self._read_content(findings, part):
            self.outcomes.add(findings.outcome)

    def _read_content(self, findings: Findings, part: UserDataPart) -> bool:
        """Check the content of a part. Return False if it has no effect."""
        content = part.content
        raw = content if isinstance(content, bytes) else content.encode("utf-8", "surrogateescape")
        self.private_keys += len(PRIVATE_KEY.findall(raw))
        if part.kind not in _KINDS:
            self._report_unknown(findings, part.kind, raw)
        elif part.archived and part.kind in (mime_parts.ARCHIVE, *mime_parts.INCLUDES):
            findings.add_error(
                "cloud-init ignores an #include or archive that is nested in a cloud-config"
                " archive",
                "move it out of the archive",
            )
        elif part.kind == mime_parts.ARCHIVE:
            findings.add_error(
                "cloud-init ignores this archive because it is not a list",
                "write a YAML list in which each entry has the keys `type` and `content`",
            )
        elif part.kind in mime_parts.INCLUDES:
            return self._read_include(findings, raw)
        elif (text := decode_document(content, findings)) is not None:
            self.has_part_handler = self.has_part_handler or part.kind == mime_parts.HANDLER
            if part.kind == mime_parts.TEMPLATE:
                return self._read_template(findings, text, part.headers)
            if part.kind == mime_parts.CONFIG:
                return self._read_config(findings, text, part.headers)
            if self._is_for_this_machine(findings, part.headers) and part.kind == mime_parts.PATCH:
                findings.add_unknown(
                    "not checked: a JSON patch of earlier parts",
                    "use a single cloud-config instead, or pass --with-cloud-init to check the"
                    " patch",
                )
        return True

    def _report_unknown(self, findings: Findings, kind: str, content: bytes) -> None:
        if self.has_part_handler:
            findings.add_unknown(
                "not checked: the MIME type is unknown, but an earlier part handler may support it",
                "make sure that the part handler supports this type",
            )
        elif kind in (mime_parts.UNTYPED, "text/plain"):
            cause, hint = _explain_ignored(content)
            findings.add_error(f"{cause}: cloud-init ignores the entire content", hint)
        else:
            findings.add_error(
                f"unknown MIME type {sanitize_text(kind)}: cloud-init ignores this part",
                "set the type to text/cloud-config or text/x-shellscript",
            )

    def _read_include(self, findings: Findings, content: bytes) -> bool:
        """Report an include, which lists one URL per line. Return False if it has none."""
        lines = re.sub(rb"(?im)^#include(-once)?", b"", content).split(b"\n")
        if not any(line.strip() and not line.lstrip().startswith(b"#") for line in lines):
            return False
        findings.add_unknown(
            "not checked: the #include URLs are downloaded at boot. If a download fails,"
            " cloud-init ignores both user-data and vendor-data",
            "if possible, copy the included content directly into user-data",
        )
        return True

    def _read_template(self, findings: Findings, text: str, headers: Mapping[str, str]) -> bool:
        """Check a jinja template without tags as plain text. Other templates are not rendered."""
        findings.add_warning(
            "this is a Jinja template: cloud-init interprets every"
            " {{, {% and {# in it, even in write_files",
            "remove the line `## template: jinja` unless you need templating",
        )
        header, _, body = text.partition("\n")
        is_plain = re.fullmatch(r"##\s*template:\s*jinja\s*", header, re.IGNORECASE)
        has_tags = re.search("{[{%#]", body)
        if is_plain and not has_tags and detect_content_type(body) == mime_parts.CONFIG:
            return self._read_config(findings, text, headers)
        findings.add_unknown(
            "not checked: the template's output depends on the machine",
            "check it with --with-cloud-init, or run cloud-init devel render on the machine",
        )
        config = None
        with suppress(InvalidYamlError, LimitError):  # with tags, it need not be valid YAML
            config = parse_untrusted_yaml(text).value
        document = YamlDocument(config if isinstance(config, dict) else {})
        for file in self._list_written_files(document, Findings("")):
            self.private_keys += file.private_keys if file.encoded else 0
            if file.private_keys and int(file.mode, 8) & 0o004:
                message = f"{file.path}: contains a private key but is world-readable"
                findings.add_warning(message, "set permissions: '0600'")
        return True

    def _read_config(self, findings: Findings, text: str, headers: Mapping[str, str]) -> bool:
        """Parse and check a cloud-config. Return False if it has no effect."""
        document = parse_document_mapping(text, "cloud-init ignores all of it", findings)
        return document is None or self.read_config(findings, document, headers)

    def read_config(
        self, findings: Findings, document: YamlDocument, headers: Mapping[str, str]
    ) -> bool:
        """Check a cloud-config and merge it into earlier parts. Return False if it is empty."""
        config = document.value
        is_used = self._is_for_this_machine(findings, headers, config.get("launch-index"))
        if not is_used or not config:
            return document.root is not None
        check_keys(document, findings)
        files = self._list_written_files(document, findings)
        self.decoded_size += sum(file.size for file in files)
        self.private_keys += sum(file.private_keys for file in files if file.encoded)
        try:
            merged = merge_config_parts(self.config, config, headers)
        except ValueError:
            findings.add_error(
                "invalid merge rules: cloud-init ignores this whole part",
                "set a valid Merge-Type, such as list(append)+dict(recurse_list)+str()",
                next((document.find_mark(key) for key in MERGE_KEYS if key in config), None),
            )
            return True
        if config.keys() - MERGE_KEYS and not config.keys() & merged.keys():
            findings.add_error(
                "the merge rules do not include dict(): cloud-init ignores this whole part",
                "add dict(), as in list(append)+dict()+str()",
            )
        for key, what, hint in find_replaced_keys(self.config, config, merged):
            findings.add_warning(what, hint, document.find_mark(key))
        if self.config:
            files = self._list_written_files(YamlDocument(merged), Findings(""))
        self.config, self.files = merged, files
        return True

    def _is_for_this_machine(
        self, findings: Findings, headers: Mapping[str, str], index: Any = None
    ) -> bool:
        index = headers.get("Launch-Index", index)
        if None in (self.launch_index, index) or parse_number(index) == self.launch_index:
            return True
        findings.add_error(
            f"launch-index is {sanitize_text(index)} in this part but {self.launch_index} in"
            " meta-data: cloud-init ignores this whole part",
            "remove launch-index",
        )
        return False

    def _list_written_files(
        self, document: YamlDocument, findings: Findings
    ) -> tuple[WrittenFile, ...]:
        """Return the files that write_files creates, up to the size limit."""
        files, size = [], self.decoded_size
        for file in inspect_write_files(document, findings):
            size += file.size
            if size > DECODED_LIMIT:
                findings.add_warning(
                    f"write_files was checked only in part: {_LARGER}",
                    "download large files at boot instead of embedding them in the seed",
                )
                break
            files.append(file)
        return tuple(files)

    def summarize(self) -> UserDataSummary:
        """Summarize what all parts configure."""
        config = self.config
        return UserDataSummary(
            hostname=sanitize_text(config.get("fqdn") or config.get("hostname") or ""),
            packages=tuple(
                sanitize_text(package[0] if isinstance(package, list) and package else package)
                for package in get_items(config.get("packages"))
            ),
            users=tuple(
                sanitize_text(user.get("name", "") if isinstance(user, dict) else user)
                for user in get_items(config.get("users"))
            ),
            files=self.files,
            commands=len(get_items(config.get("runcmd"))),
            private_keys=self.private_keys,
        )


def parse_number(value: Any) -> int | None:
    """Parse an integer, or return None for anything else."""
    try:
        return int(value)
    except TypeError, ValueError, OverflowError:
        return None


def _explain_ignored(content: bytes) -> tuple[str, str]:
    """Return the probable cause and a hint for a document without a valid header."""
    if _looks_like_base64(content):
        return "base64, which NoCloud does not decode", "decode it with base64 -d"
    for pattern, cause, hint in _MISTAKES:
        if match := re.search(pattern, content):
            return cause, hint.format(*(group.decode() for group in match.groups()))
    return "no header", "make #cloud-config the first line"


def _looks_like_base64(content: bytes) -> bool:
    try:
        decoded = base64.b64decode(b"".join(content.split()), validate=True)
    except ValueError:
        return False
    is_mime = b"mime-version:" in decoded.lower()
    return is_mime or decoded.startswith(GZIP) or bool(detect_content_type(decoded))
