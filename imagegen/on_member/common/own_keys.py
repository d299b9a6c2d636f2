"""Bring this member's SSH keys in line with a record, when no operator is logged in.

First boot does that with its seed's record, and an old root disk with the one beside the data. For
each account and fingerprint, a record has the lines that the account should have. A key without
lines was removed, and a login has confirmed that.
"""

from __future__ import annotations

import json
import pwd
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from imagegen.on_member.common.authorized_keys import (
    DEFAULT_USER,
    REDIRECTION,
    AuthorizedKey,
    parse_keys,
)
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import exists, locate
from imagegen.on_member.common.processes import get_last_line, run_program
from imagegen.on_member.common.ssh_key_files import (
    KEY_RECORD,
    SEED_KEY_RECORD,
    acting_for,
    divide_key_lines,
    edit_key_file,
    list_key_files,
    read_key_lines,
)

#: Whatever is wrong with a record, an account or its files must not keep etcd from starting.
KEY_ERRORS = (FailedError, OSError, ValueError, LookupError, TypeError, AttributeError)
#: Prints the name of the image's default user, which cloud-init's instance data leaves out.
ASK_CLOUD_INIT = (
    "from cloudinit.util import read_conf_with_confd as read;"
    "print(read('/etc/cloud/cloud.cfg')['system_info']['default_user']['name'])"
)


class AccountKeys:
    """The files in which sshd looks for the keys of one account."""

    def __init__(self, config: Mapping[str, Any], name: str) -> None:
        self.name = name
        try:
            account = pwd.getpwnam(name)
        except KeyError:
            raise FailedError(f"the account {name} does not exist") from None
        # `sshd -T` fails without this folder, which exists only while sshd is running.
        locate(config, "run/sshd").mkdir(0o755, parents=True, exist_ok=True)
        own = (path for path, is_shared in list_key_files(account) if not is_shared)
        self.paths = [Path(config.get("root", "") + str(path)) for path in own]

    def read(self, path: Path) -> list[AuthorizedKey]:
        """Return the keys of one file, without those of a cloud's agent."""
        with acting_for(self.name, path):
            return parse_keys(divide_key_lines(read_key_lines(path))[0])

    def add(self, wanted: Mapping[str, list[str]], *, overrides_options: bool) -> None:
        """Add the missing lines. Without ``overrides_options``, skip keys with other options."""
        present = [key for path in self.paths for key in self.read(path)]
        missing = []
        for fingerprint, lines in wanted.items():
            keys = parse_keys(lines)
            options = {key.options for key in present if key.fingerprint == fingerprint}
            if overrides_options or options <= {key.options for key in keys}:
                missing += [key.line for key in keys if key.options not in options]
        if missing and not self.paths:
            raise FailedError(f"sshd reads no file of {self.name} alone")
        if missing:
            self.edit(self.paths[0], add=missing, remove=[])

    def remove_others(self, wanted: Mapping[str, list[str]]) -> None:
        """Remove the other lines of these keys."""
        for path in self.paths:
            outdated = [
                key.line
                for key in self.read(path)
                if key.fingerprint in wanted
                if key.options
                not in {other.options for other in parse_keys(wanted[key.fingerprint])}
            ]
            if outdated:
                self.edit(path, add=[], remove=outdated)

    def edit(self, path: Path, *, add: list[str], remove: list[str]) -> None:
        """Change one file, as `imagegen apply` does."""
        edit_key_file({"account": self.name, "path": str(path), "add": add, "remove": remove})


def add_seed_keys(config: Mapping[str, Any]) -> Iterator[str]:
    """Add the seed's keys that a site's steps have deleted or hidden. Yield each failure."""
    if exists(locate(config, KEY_RECORD)):
        return  # `apply` may have removed some of them since
    record = read_key_record(config)
    for role, wanted in record.get("lines", {}).items():
        try:
            account = AccountKeys(config, find_account(config, record, role))
            account.add(wanted, overrides_options=False)
        except KEY_ERRORS as error:
            yield str(error)


def take_key_record(config: Mapping[str, Any], record: Mapping[str, Any]) -> None:
    """Add a newer record's keys, then make its removals, and then make it this disk's record."""
    accounts = []
    for role, wanted in record["lines"].items():
        name = find_account(config, record, role)
        if has_account(name) or any(wanted.values()):
            accounts.append((AccountKeys(config, name), wanted))
    for account, wanted in accounts:
        account.add(wanted, overrides_options=True)
    for account, wanted in accounts:
        account.remove_others(wanted)
    # Without this disk's own keys, `apply` could not remove those that are left.
    given = dict(record.get("given", {}))
    for role, fingerprints in read_key_record(config).get("given", {}).items():
        given[role] = sorted({*given.get(role, ()), *fingerprints})
    taken = {**record, "given": given, "default_user": find_account(config, record, DEFAULT_USER)}
    write_file(locate(config, KEY_RECORD), json.dumps(taken))


def read_key_record(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return the newest record of this root disk; an empty one if it has none."""
    for name in (KEY_RECORD, SEED_KEY_RECORD):
        with suppress(*KEY_ERRORS):
            return dict(json.loads(locate(config, name).read_bytes()))
    return {}


def find_account(config: Mapping[str, Any], record: Mapping[str, Any], role: str) -> str:
    """Return the name of an account in a record. That of the default user depends on the image."""
    if role != DEFAULT_USER:
        return role
    names = [record.get("default_user", "")]
    with suppress(*KEY_ERRORS):
        names += REDIRECTION.findall(locate(config, "root/.ssh/authorized_keys").read_text())
    if name := next(filter(has_account, names), ""):
        return str(name)
    status, output = run_program("/usr/bin/python3", "-I", "-c", ASK_CLOUD_INIT)
    return DEFAULT_USER if status else get_last_line(output)


def has_account(name: object) -> bool:
    """Tell whether this machine has an account."""
    with suppress(KeyError):
        return bool(pwd.getpwnam(str(name)))
    return False
