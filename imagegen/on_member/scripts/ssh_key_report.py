"""Report the SSH keys that this member accepts, and the evidence of where they came from."""

from __future__ import annotations

import json
import pwd
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.contract import KeyEdit, KeyFileReport, LoginReport, ReportConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.own_keys import KEY_ERRORS
from imagegen.on_member.common.paths import exists, list_matching, locate
from imagegen.on_member.common.ssh_key_files import (
    KEY_RECORD,
    SEED_KEY_RECORD,
    acting_for,
    divide_key_lines,
    edit_key_lines,
    find_key_file_obstacle,
    list_key_files,
    read_key_lines,
)
from imagegen.on_member.scripts.ssh_key_trial import read_undo_edits

CLOUD_SETTINGS, CLOUD_STATE = Path("/etc/cloud"), Path("/var/lib/cloud")
FIRST_PERSON_UID = 1000


def report_logins(config: ReportConfig) -> LoginReport | None:
    """Return None if neither the spec nor a seed has a key."""
    accounts = config["accounts"]
    report: LoginReport = {
        "records": {},
        "seeds": [],
        "settings": [],
        "platform_keys": list_platform_keys(config),
        "files": {},
        "error": "",
    }
    try:
        for name in (SEED_KEY_RECORD, KEY_RECORD):
            if exists(path := locate(config, name)):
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


def list_platform_keys(config: ReportConfig) -> list[str]:
    """Return the keys that the platform has passed to cloud-init at this boot."""
    with suppress(*KEY_ERRORS):
        data = json.loads(locate(config, "run/cloud-init/instance-data-sensitive.json").read_text())
        return list(map(str, data["v1"]["public_ssh_keys"]))
    return []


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
        lasting, managed = divide_key_lines(lines)
        yield {
            "path": str(path),
            "lines": [line for line in lasting if "AAAA" in line],
            "agent_lines": managed,
            "actor": actor,
            "is_shared": is_shared,
            "obstacle": "is shared, or matches a wildcard" if is_shared else obstacle,
        }
