"""Read the secret files that the section `backup` of a spec names."""

import re
import stat
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from shlex import quote
from typing import NamedTuple

from cryptography import x509

from imagegen.base.files import decode_text, read_small_file
from imagegen.base.problems import ImagegenError, Problem, create_warning
from imagegen.pki import pem
from imagegen.pki.import_files import decode_pem
from imagegen.specification.model import Spec

#: The kind of a problem with a file that exists, so that no hint may replace it.
UNREADABLE = "unreadable-secret"
#: How to create each file, by its setting.
_HINTS = {
    "password_file": "create a password: (umask 077; openssl rand -hex 32 >FILE)",
    "environment_file": "create this file with mode 0600, and lines such as AWS_ACCESS_KEY_ID=...",
    "ca_file": "save the backup server's CA certificate in this file",
    "ssh_key_file": "create a key without a passphrase: ssh-keygen -t ed25519 -N '' -f FILE",
}
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[^-]*(?:-----END CERTIFICATE-----)?")
_INDENT = re.compile(r"^[ \t]+|[ \t]+$", re.MULTILINE)
_NAME = r"[A-Za-z_][A-Za-z0-9_]*"
#: What a shell accepts in such a file, and systemd would read in another way. The group stays.
_SHELL_ONLY = (
    re.compile(rf"^[ \t]*export[ \t]+({_NAME}=)", re.MULTILINE),
    re.compile(rf"""^([ \t]*{_NAME}=(?:"[^"\\\n]*"|'[^'\n]*'))[ \t]+#.*""", re.MULTILINE),
)
#: An assignment as systemd reads it, with the part of its value that is not in quotes.
_ASSIGNMENT = re.compile(
    rf"""[ \t]*({_NAME})[ \t]*=[ \t]*(?:'[^']*'|"(?:[^"\\]|\\.)*")*((?:[^\\\n]|\\.)*)""", re.DOTALL
)
_LINE = re.compile(rf"{_ASSIGNMENT.pattern}|[ \t]*(?:[#;][^\n]*)?(?=\n)|([^\n]+)", re.DOTALL)


class BackupSecrets(NamedTuple):
    """The files' contents by the names of their settings, and their faults."""

    contents: dict[str, str]
    problems: list[Problem]
    #: The files that cannot be read. They are errors only for a command that needs them.
    missing: list[Problem]


def read_backup_secrets(spec: Spec, folder: Path) -> BackupSecrets:
    """Read the files, whose names are relative to ``folder``, the directory of the spec."""
    contents: dict[str, str] = {}
    problems: list[Problem] = []
    missing: list[Problem] = []
    for setting in _HINTS:
        if not (name := getattr(spec.backup, setting, None)):
            continue
        try:
            contents[setting] = _read_secret(setting, name, folder)
            problems += _check_mode(setting, name, folder)
        except ImagegenError as error:
            missing += error.problems
    if text := contents.get("environment_file", ""):
        contents["environment_file"] = correct_environment(text)
        problems += check_environment(contents["environment_file"])
    if text := contents.get("ca_file", ""):
        contents["ca_file"] = "".join(f"{block}\n" for block in _CERTIFICATE.findall(text))
        problems += _check_ca_file(text)
    if text := contents.get("ssh_key_file", ""):
        problems += _check_ssh_key(text)
    return BackupSecrets(contents, problems, missing)


def _read_secret(setting: str, name: str, folder: Path) -> str:
    """Return a file as restic gets it, here and on the members."""
    where = f"backup.{setting}"
    try:
        data = read_small_file(folder / name)
    except OSError as error:
        message = f"cannot read {name}: {error.strerror}"
        if isinstance(error, FileNotFoundError):
            raise ImagegenError(message, where=where, hint=_HINTS[setting]) from None
        hint = "name a small file that you can read"
        raise ImagegenError(message, where=where, hint=hint, kind=UNREADABLE) from None
    try:
        text = decode_pem(data, name, where) if setting == "ca_file" else decode_text(data, where)
    except ImagegenError as error:
        [problem] = error.problems
        message = f"{name} {problem.what}"
        raise ImagegenError(message, where=where, hint=problem.hint, kind=UNREADABLE) from None
    if setting in ("ca_file", "ssh_key_file"):  # neither restic nor ssh reads an indented block
        text = _INDENT.sub("", text)
    if not text.strip():
        raise ImagegenError(f"{name} is empty", where=where, hint=_HINTS[setting])
    return f"{text.strip()}\n"


def _check_mode(setting: str, name: str, folder: Path) -> Iterator[Problem]:
    mode = stat.S_IMODE((folder / name).stat().st_mode)
    if mode & (stat.S_IRGRP | stat.S_IROTH) and setting != "ca_file":
        message = f"other users can read {name} (mode {mode:04o})"
        hint = f"run: chmod 600 {quote(str(folder / name))}"
        yield create_warning(f"backup.{setting}", message, hint, kind="readable-secret")


def _check_ca_file(text: str) -> Iterator[Problem]:
    if not (blocks := _CERTIFICATE.findall(text)):
        hint = "name the file with the backup server's CA certificate"
        yield Problem(where="backup.ca_file", what="is not a certificate in PEM", hint=hint)
        return
    try:
        x509.load_pem_x509_certificates("\n".join(blocks).encode())
    except ValueError, x509.InvalidVersion:
        hint = "copy the backup server's CA certificate again"
        yield _create_seed_error("ca_file", "contains a certificate that cannot be decoded", hint)
    if "PRIVATE KEY-----" in text:
        yield create_warning(
            "backup.ca_file",
            "contains a private key. Members get only the certificates, but backups of the store"
            " have the whole file",
            "name a file without the key. If a seed or a member has the key, replace it",
            kind="key-in-ca-file",
        )


def _check_ssh_key(text: str) -> Iterator[Problem]:
    """Report a key that the members' ssh could not use without a person."""
    if text.startswith("PuTTY-User-Key-File"):
        hint = "convert it, and name the new file: puttygen FILE -O private-openssh -o NEW_FILE"
        yield _create_seed_error("ssh_key_file", "is a PuTTY key, which OpenSSH cannot read", hint)
    elif pem.is_encrypted(text):
        hint = "copy the key, name the copy, and remove its passphrase: ssh-keygen -p -N '' -f COPY"
        yield _create_seed_error("ssh_key_file", "has a passphrase, which no member can type", hint)
    else:
        try:
            pem.parse_private_key(text)
        except ValueError as error:
            hint = "name a private key that ssh-keygen has written, not its .pub file"
            yield _create_seed_error("ssh_key_file", str(error), hint)


def _create_seed_error(setting: str, message: str, hint: str) -> Problem:
    """Create an error for new seeds. It must not keep a running cluster from a repair."""
    return replace(create_warning(f"backup.{setting}", message, hint), blocks_seeds=True)


def correct_environment(text: str) -> str:
    """Remove `export`, and comments after quoted values."""
    for pattern in _SHELL_ONLY:
        text = pattern.sub(r"\1", text)
    return text


def check_environment(text: str) -> Iterator[Problem]:
    """Yield a problem for each line that a shell and systemd read differently. Show no value."""
    for line in _LINE.finditer(text):
        name, unquoted, other = line.groups()
        if other:
            number = text.count("\n", 0, line.start(3)) + 1
            message = f"systemd ignores line {number}, because it is not NAME=VALUE"
            hint = "correct the line, or comment it out with #"
        elif name and re.search(r"[ \t]#", unquoted):
            message = f"systemd reads the text after # as part of the value of {name}"
            hint = "move the comment to a line of its own, or put the whole value in single quotes"
        elif name and re.search(r"\$[({A-Z]|`", unquoted):
            message = f"systemd does not expand $ or ` in the value of {name}"
            hint = "write out the actual value, and put it in single quotes"
        else:
            continue
        yield _create_seed_error("environment_file", message, hint)
