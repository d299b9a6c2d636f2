"""Check ``write_files``: the content, mode and owner of each file."""

import base64
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import yaml
from cryptography import x509

from imagegen.inspection.seed.findings import Findings, SeedOutcome, sanitize_text
from imagegen.inspection.seed.limited_yaml import YamlDocument, format_scalar, get_items
from imagegen.inspection.seed.report import CertificateReport, WrittenFile
from imagegen.media.encodings import GZIP, WRITE_FILES, decompress
from imagegen.pki.pem import get_extension
from imagegen.specification.cloud_config.file_modes import suggest_mode

#: The header of any private key in PEM.
PRIVATE_KEY = re.compile(rb"-----BEGIN (?:[A-Z0-9]+ )*PRIVATE KEY-----")
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")
_DEFAULT_MODE = 0o644
# The users and groups of Debian and Ubuntu images. write_files runs before the modules that
# create users and install packages.
_BASE_OWNERS = frozenset((
    "root", "daemon", "bin", "sys", "sync", "games", "man", "lp", "mail", "news", "uucp",
    "proxy", "www-data", "backup", "list", "irc", "nobody", "_apt", "messagebus", "sshd",
    "systemd-network", "systemd-resolve", "systemd-timesync", "syslog", "adm", "tty", "disk",
    "kmem", "dialout", "fax", "voice", "cdrom", "floppy", "tape", "sudo", "audio", "dip",
    "operator", "src", "shadow", "utmp", "video", "sasl", "plugdev", "staff", "users",
    "nogroup", "input", "render", "kvm", "crontab", "systemd-journal",
))  # fmt: skip
#: A function that reports a fault in an entry, and whether cloud-init then stops writing files.
_Warn = Callable[..., None]
_BY_SEVERITY = (SeedOutcome.USED, SeedOutcome.UNKNOWN, SeedOutcome.DROPPED)


def inspect_write_files(document: YamlDocument, findings: Findings) -> Iterator[WrittenFile]:
    """Yield the files of write_files. After a fatal error, cloud-init skips all later entries.

    Deferred files are written in a separate run.
    """
    outcomes = dict.fromkeys((False, True), SeedOutcome.USED)
    for index, entry in enumerate(get_items(document.value.get("write_files"))):
        if file := _inspect_entry(document, index, entry, findings):
            worst = max(outcomes[file.deferred], file.outcome, key=_BY_SEVERITY.index)
            outcomes[file.deferred] = worst
            yield replace(file, outcome=worst)


def _inspect_entry(
    document: YamlDocument, index: int, entry: Any, findings: Findings
) -> WrittenFile | None:
    """Check an entry, and return the resulting file, or None without a path."""
    outcomes = {SeedOutcome.USED}

    def warn(key: str, what: str, hint: str, outcome: SeedOutcome = SeedOutcome.USED) -> None:
        outcomes.add(outcome)
        where = f"write_files[{index}]" + (f".{key}" if key else "")
        stops = ": cloud-init stops writing files here" if outcome is SeedOutcome.DROPPED else ""
        mark = document.find_mark("write_files", index, key)
        findings.add_warning(f"{where}: {what}{stops}", hint, mark)

    if not isinstance(entry, dict) or not entry.get("path"):
        warn("", "no path: cloud-init cannot write it", "add a path")
        return None
    _check_types(entry, warn)
    path = entry["path"]
    if isinstance(path, str) and not path.startswith("/"):
        warn("path", "not an absolute path", "start it with /")

    content = decode_content(entry, warn)
    private_keys = len(PRIVATE_KEY.findall(content))
    node = document.find_node("write_files", index, "permissions")
    mode = _parse_mode(entry.get("permissions"), node, warn)
    if private_keys and mode & 0o004:
        warn("permissions", "all users can read this private key", "set permissions: '0600'")
    owner = entry.get("owner") or "root:root"
    deferred = format_scalar(entry.get("defer")).lower() in ("true", "yes", "on", "1")
    if isinstance(owner, str):
        _check_owner(owner, deferred, warn)
    return WrittenFile(
        path=sanitize_text(path),
        size=len(content),
        mode=f"{mode:04o}",
        owner=sanitize_text(owner),
        deferred=deferred,
        encoded=bool(_get_encoding(entry)),
        private_keys=private_keys,
        certificates=tuple(_list_certificates(content, warn)),
        outcome=max(outcomes, key=_BY_SEVERITY.index),
    )


def _check_types(entry: Mapping[Any, Any], warn: _Warn) -> None:
    """Report values that must be text. Other types make cloud-init stop writing files."""
    for key in ("path", "content", "owner"):
        value = entry.get(key, "")
        if isinstance(value, str) or (isinstance(value, bytes) and key != "owner"):
            continue
        if value is None and key == "content":
            message, hint = "no value: cloud-init 22.4 stops writing files here", "set content: ''"
            warn(key, message, hint, SeedOutcome.UNKNOWN)
        elif value or key == "content":
            warn(key, "not text", "quote it", SeedOutcome.DROPPED)
    if (encoding := entry.get("encoding")) and not isinstance(encoding, str):
        message = (
            "not a string: cloud-init 22.4 stops writing files at this entry, and newer versions"
            " write the content without decoding it"
        )
        warn("encoding", message, "set encoding: b64", SeedOutcome.UNKNOWN)


def _get_encoding(entry: Mapping[Any, Any]) -> str:
    encoding = entry.get("encoding")
    return encoding.lower().strip() if isinstance(encoding, str) else ""


def decode_content(entry: Mapping[Any, Any], warn: _Warn = lambda *_: None) -> bytes:
    """Decode the content of an entry."""
    content = entry.get("content")
    data = content if isinstance(content, bytes) else format_scalar(content).encode()
    steps = WRITE_FILES.get(_get_encoding(entry))
    if steps is None:
        steps = ()
        warn(
            "encoding",
            "unknown encoding: cloud-init writes the content without decoding it",
            "use b64 or gz+b64",
        )
    if "base64" in steps:
        try:
            data = base64.b64decode(data)
        except ValueError:
            warn("content", "not base64", "encode it again", SeedOutcome.DROPPED)
            return b""
    if "gzip" in steps:
        if not data.startswith(GZIP):
            warn("content", "not gzip data", "compress it", SeedOutcome.DROPPED)
        data = decompress(data)
    return data


def _parse_mode(permissions: Any, node: yaml.Node | None, warn: _Warn) -> int:
    if permissions is None:
        return _DEFAULT_MODE
    number = isinstance(permissions, int | float)
    try:
        mode = int(permissions) if number else int(format_scalar(permissions), 8)
    except ValueError, OverflowError:
        mode = -1
    if mode not in range(0o10000):
        message = f"not an octal mode: cloud-init uses {_DEFAULT_MODE:04o}"
        warn("permissions", message, suggest_mode(format_scalar(permissions)))
        return _DEFAULT_MODE
    # YAML reads 0600 as octal, as intended, but 600 as decimal.
    if number and isinstance(node, yaml.ScalarNode) and not node.value.startswith("0"):
        message = f"{permissions} without quotes is read as decimal, which gives mode {mode:04o}"
        warn("permissions", message, suggest_mode(node.value))
    return mode


def _check_owner(owner: str, deferred: bool, warn: _Warn) -> None:
    names = [name for name in map(str.strip, owner.split(":", 1)) if name]
    unknown = [name for name in names if not deferred and name not in _BASE_OWNERS]
    if any(map(str.isdecimal, names)):
        message = "a number, but cloud-init accepts only names"
        warn("owner", message, "use names, such as root:root", SeedOutcome.DROPPED)
    elif unknown:
        warn(
            "owner",
            f"{sanitize_text(unknown[0])} may not exist yet: cloud-init writes files before"
            " creating users and installing packages, and an unknown owner makes it skip the"
            " remaining files",
            "if `users` or `packages` creates that user, set defer: true; otherwise make root the"
            " owner, and change it later",
            SeedOutcome.UNKNOWN,
        )


def _list_certificates(content: bytes, warn: _Warn) -> Iterator[CertificateReport]:
    for pem in _CERTIFICATE.findall(content):
        try:
            certificate = x509.load_pem_x509_certificate(pem)
            names = get_extension(certificate, x509.SubjectAlternativeName) or ()
            yield CertificateReport(
                subject=sanitize_text(certificate.subject.rfc4514_string()),
                sans=tuple(sanitize_text(str(name.value)) for name in names),
                not_after=certificate.not_valid_after_utc,
            )
        # cryptography parses lazily, and does not document these exceptions.
        except Exception:
            warn("content", "contains an unreadable certificate", "reissue it")
