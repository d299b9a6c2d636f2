"""Read and change an account's `authorized_keys`, with only the rights of that account."""

from __future__ import annotations

import glob
import os
import pwd
import re
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from imagegen.on_member.common.contract import KeyEdit
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.processes import get_last_line, run_program

#: Which keys a seed has given, and which `apply` has given and removed since; for `locate`.
#: `imagegen.operations.logins.history.KeyRecord` describes the format.
SEED_KEY_RECORD, KEY_RECORD = "etc/imagegen/seed-logins.json", "etc/imagegen/logins.json"
#: Google's guest agent writes this above each of its keys, and deletes whatever follows it.
AGENT_MARK = "# Added by Google"
#: sshd needs these for its `Match` blocks. The address is reserved for examples (RFC 5737).
ANY_CONNECTION = "host=unknown,addr=192.0.2.1,laddr=192.0.2.1,lport=22"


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


@contextmanager
def acting_for(account: str, path: Path) -> Iterator[str]:
    """Stay root only if nobody else can change a folder of the path. Yield the acting user."""
    folders = [folder.lstat() for folder in path.parents if os.path.lexists(folder)]
    if not any(folder.st_uid or folder.st_mode & 0o022 for folder in folders):
        yield "root"
        return
    user, own_groups, own_group = pwd.getpwnam(account), os.getgroups(), os.getegid()
    os.setgroups(os.getgrouplist(account, user.pw_gid))
    os.setegid(user.pw_gid)
    os.seteuid(user.pw_uid)
    try:
        yield account
    finally:
        os.seteuid(0)
        os.setegid(own_group)
        os.setgroups(own_groups)


def read_key_lines(path: Path) -> list[str]:
    """Return a file's lines, in a form that can be written back with the same bytes."""
    if not (exists(path) and path.is_file()):
        return []
    text = path.read_bytes().decode(errors="surrogateescape")
    return text.removesuffix("\n").split("\n") if text else []


def find_key_file_obstacle(path: Path) -> str:
    """Return why the acting user must not or cannot replace a file, or an empty text."""
    if path.is_symlink():
        return "is a link"
    if exists(path) and not path.is_file():
        return "is not a regular file"
    folder = next(folder for folder in path.parents if exists(folder))
    return "" if os.access(folder, os.W_OK, effective_ids=True) else "is in a read-only folder"


def divide_key_lines(lines: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return the lines that will stay in a file, and those that a cloud's agent manages."""
    lasting: list[str] = []
    managed: list[str] = []
    for previous, line in zip(["", *lines], lines):
        (managed if previous == AGENT_MARK else lasting).append(line)
    return lasting, managed


def edit_key_lines(lines: Sequence[str], edit: KeyEdit) -> list[str]:
    """Return the lines after an edit. Repeating it changes nothing.

    New lines precede those of an agent, which would take a line below its mark for its own.
    """
    kept: list[str] = []
    for line in lines:
        if line not in edit["remove"]:
            kept.append(line)
        elif kept[-1:] == [AGENT_MARK]:
            kept.pop()
    lasting, _ = divide_key_lines(kept)
    end = kept.index(AGENT_MARK) if AGENT_MARK in kept else len(kept)
    return [*kept[:end], *(line for line in edit["add"] if line not in lasting), *kept[end:]]


def edit_key_file(edit: KeyEdit) -> None:
    """Edit a file as it is now, so that the lines of other people stay."""
    path = Path(edit["path"])
    with acting_for(edit["account"], path) as actor:
        if obstacle := find_key_file_obstacle(path):
            raise FailedError(f"{path} {obstacle}")
        lines = read_key_lines(path)
        if (edited := edit_key_lines(lines, edit)) == lines:
            return
        is_private = actor == edit["account"]  # otherwise the account has to read a file of root
        path.parent.mkdir(0o700 if is_private else 0o755, exist_ok=True)
        mode, owner = 0o600 if is_private else 0o644, (-1, -1)
        if exists(path):
            old = path.lstat()
            mode = stat.S_IMODE(old.st_mode)
            owner = (old.st_uid, old.st_gid) if actor == "root" else owner
        text = "".join(f"{line}\n" for line in edited)
        write_file(path, text.encode(errors="surrogateescape"), mode, owner)
