"""Report the SSH keys that this member accepts, and the evidence of where they came from."""

from __future__ import annotations

import glob
import pwd
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.contract import KeyEdit, KeyFileReport, LoginReport
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.paths import exists, list_matching
from imagegen.on_member.common.processes import get_last_line, run_program
from imagegen.on_member.scripts.ssh_key_files import (
    KEY_RECORD,
    acting_for,
    edit_key_lines,
    find_key_file_obstacle,
    read_key_lines,
)
from imagegen.on_member.scripts.ssh_key_trial import read_undo_edits

SEED_KEY_RECORD = Path("/etc/imagegen/seed-logins.json")
CLOUD_SETTINGS, CLOUD_STATE = Path("/etc/cloud"), Path("/var/lib/cloud")
#: sshd needs these for its `Match` blocks. The address is reserved for examples (RFC 5737).
ANY_CONNECTION = "host=unknown,addr=192.0.2.1,laddr=192.0.2.1,lport=22"
FIRST_PERSON_UID = 1000


def report_logins(accounts: Sequence[str]) -> LoginReport | None:
    """Return None if neither the spec, which has keys for ``accounts``, nor a seed has a key."""
    report: LoginReport = {"records": {}, "seeds": [], "settings": [], "files": {}, "error": ""}
    try:
        for path in filter(exists, (SEED_KEY_RECORD, KEY_RECORD)):
            report["records"][str(path)] = path.read_text(errors="replace")
        report["seeds"] = list(excerpt_seeds())
        if not (accounts or report["records"] or "AAAA" in "".join(report["seeds"])):
            return None
        report["settings"] = list(excerpt_image_settings())
        undo_edits = read_undo_edits()
        for account in list_login_accounts(accounts):
            report["files"][account.pw_name] = list(describe_key_files(account, undo_edits))
    except (FailedError, OSError, ValueError) as error:  # etcd must still be compared
        report["error"] = str(error)
    return report


def excerpt_seeds() -> Iterator[str]:
    """Yield the accounts in each of imagegen's seeds of which cloud-init has a copy."""
    for instance in list_matching(CLOUD_STATE / "instances", "*"):
        for path in list_matching(instance, "cloud-config.txt"):
            text = path.read_text(errors="replace")
            if "/etc/default/etcd" in text:
                yield excerpt_yaml(text, "ssh_authorized_keys|users?")


def excerpt_image_settings() -> Iterator[str]:
    """Yield what the image and the platform say about the default user and root. The last wins."""
    paths = (
        CLOUD_SETTINGS / "cloud.cfg",
        *list_matching(CLOUD_SETTINGS / "cloud.cfg.d", "*.cfg"),
        CLOUD_STATE / "instance/vendor-cloud-config.txt",
    )
    for path in filter(exists, paths):
        yield excerpt_yaml(path.read_text(errors="replace"), "system_info|user|disable_root")


def excerpt_yaml(text: str, names: str) -> str:
    """Return the top-level settings that a pattern names. Others may have private keys."""
    return "".join(re.findall(rf"(?m)^(?:{names}):.*\n(?:(?:[- \t#].*)?\n)*", f"{text}\n"))


def list_login_accounts(named: Sequence[str]) -> list[pwd.struct_passwd]:
    """Return the accounts of people, those with a shell, and those of ``named`` that exist."""
    accounts = {
        account.pw_name: account
        for account in pwd.getpwall()
        if account.pw_uid >= FIRST_PERSON_UID or account.pw_shell.endswith("sh")
    }
    for name in ("root", *named):
        with suppress(KeyError):
            accounts[name] = pwd.getpwnam(name)
    return list(accounts.values())


def describe_key_files(
    account: pwd.struct_passwd, undo_edits: Sequence[KeyEdit]
) -> Iterator[KeyFileReport]:
    """Describe the files that sshd reads, as they will be after the undo of an unfinished trial."""
    for path, is_shared in list_key_files(account):
        with acting_for(account.pw_name, path) as actor:
            try:
                lines, obstacle = read_key_lines(path), find_key_file_obstacle(path)
            except OSError as error:  # sshd cannot read it either
                lines, obstacle = [], f"is unreadable ({error.strerror})"
        for edit in undo_edits:
            if edit["path"] == str(path):
                lines = edit_key_lines(lines, edit)
        yield {
            "path": str(path),
            "lines": [line for line in lines if "AAAA" in line],
            "actor": actor,
            "is_shared": is_shared,
            "obstacle": "is shared, or matches a wildcard" if is_shared else obstacle,
        }


def list_key_files(account: pwd.struct_passwd) -> Iterator[tuple[Path, bool]]:
    """Yield the files that sshd reads for an account, and whether others may manage each."""
    connection = f"user={account.pw_name},{ANY_CONNECTION}"
    _, output = run_program("/usr/sbin/sshd", "-T", "-C", connection)
    if not (setting := re.search(r"(?mi)^authorizedkeysfile (.*)", output)):
        raise FailedError(f"sshd -T has failed: {get_last_line(output)}")
    tokens = {"h": account.pw_dir, "u": account.pw_name, "U": str(account.pw_uid), "%": "%"}
    for pattern in setting[1].split():
        path = Path(account.pw_dir, re.sub("%([huU%])", lambda token: tokens[token[1]], pattern))
        if re.search(r"[*?[]", pattern):
            yield from ((Path(name), True) for name in sorted(glob.glob(str(path))))  # noqa: PTH207
        elif pattern != "none":
            yield path, pattern.startswith("/") and not re.search("%[huU]", pattern)
