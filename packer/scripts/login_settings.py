#!/usr/bin/env python3
"""Warn of what may keep a seed's user from logging in or becoming root: login_settings.py ROOT.

These findings do not fail a build, because a seed can correct them.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from pathlib import Path

from cloud_settings import merge, read_files
from findings import Finding, print_findings
from seed_overrides import follow_link, read_text

#: The settings of sshd that can reject a user with a key, with patterns of their harmless values.
HARMLESS_VALUES = {
    "allowusers": r"\*",
    "allowgroups": r"\*",
    "denyusers": r"((root|nobody)\s*)+",
    "denygroups": r"((root|nobody|nogroup)\s*)+",
    "pubkeyauthentication": "yes",
    "authenticationmethods": r"any|(.*\s)?publickey(\s.*)?",
    "authorizedkeysfile": "(?!none$).*",
    "usepam": "yes",
    "forcecommand": "none",
    "listenaddress": r"(0\.0\.0\.0|\[?::\]?)(:\d+)?",
}
#: sshd uses all lines with these settings, but only the first line with any other one.
CUMULATIVE = ("allowusers", "allowgroups", "denyusers", "denygroups", "listenaddress")
USE_PAM = "set `UsePAM yes`; without it, sshd rejects the users whose passwords cloud-init locks"
#: The rules of TCP wrappers and of pam_access that can deny a login over SSH.
DENYING_RULES = {
    "etc/hosts.deny": r"[^#:]*\b(ALL|sshd)\b[^:]*:",
    "etc/security/access.conf": r"-\s*:\s*ALL",
}
#: The file in which cloud-init gives a seed's users sudo without a password.
CLOUD_RULES = "90-cloud-init-users"


def read_lines(root: Path, path: Path) -> list[str]:
    """Return a file's lines without indentation; none if it is missing."""
    target = follow_link(root, path)
    return [line.strip() for line in read_text(target).splitlines()] if target.is_file() else []


def is_installed(path: Path) -> bool:
    """Tell whether a program exists. In a mounted image, its link may seem to be broken."""
    return path.is_symlink() or path.exists()


def list_ssh_settings(root: Path, path: Path, depth: int = 0) -> Iterator[tuple[Path, str, str]]:
    """Yield the file, the name and the value of each setting outside of Match blocks."""
    is_for_all = True
    for line in read_lines(root, path):
        if not (setting := re.match(r"(\w+)[\s=]+([^#]*)", line)):
            continue
        name, value = setting[1], setting[2].strip().replace('"', "")
        if name.lower() == "match":
            is_for_all = value.lower() == "all"
        elif is_for_all and name.lower() == "include" and depth < 4:
            for pattern in value.split():
                for included in sorted(root.glob(str(Path("/etc/ssh", pattern)).lstrip("/"))):
                    yield from list_ssh_settings(root, included, depth + 1)
        elif is_for_all:
            yield path, name, value


def check_ssh_service(root: Path) -> Iterator[Finding]:
    """Report an SSH server that is missing, or that would not start."""
    server, unit = root / "usr/sbin/sshd", root / "usr/lib/systemd/system/ssh.service"
    is_masked = (root / "etc/systemd/system/ssh.service").resolve() == Path("/dev/null")
    is_enabled = any(root.glob("etc/systemd/system/*.wants/ssh.s*"))
    if not is_installed(server):
        description = "the SSH server is missing, so you cannot log in to members"
        yield Finding("warning", server, description, "add openssh-server to EXTRA_PACKAGES")
    elif is_masked or (unit.exists() and not is_enabled):
        remedy = "run `systemctl unmask ssh` and `systemctl enable ssh`"
        yield Finding("warning", unit, "the SSH server does not start at boot", remedy)


def check_ssh_settings(root: Path) -> Iterator[Finding]:
    """Report sshd's limits on who may log in."""
    seen = set()
    for path, name, value in list_ssh_settings(root, root / "etc/ssh/sshd_config"):
        key = name.lower()
        is_used = key in CUMULATIVE or key not in seen
        seen.add(key)
        if is_used and not re.fullmatch(HARMLESS_VALUES.get(key, ".*"), value, re.IGNORECASE):
            description = f"`{name} {value}` may keep the seed's user from logging in with a key"
            remedy = "remove this line, or check that it permits the spec's ssh.user"
            yield Finding("warning", path, description, USE_PAM if key == "usepam" else remedy)
    if seen and "usepam" not in seen:
        description = "UsePAM is not set, so sshd rejects the seed's user"
        yield Finding("warning", root / "etc/ssh/sshd_config", description, USE_PAM)


def check_access_files(root: Path) -> Iterator[Finding]:
    """Report the files outside of sshd's settings that can deny a login."""
    for path in (root / "etc/nologin", root / "etc/ssh/sshd_not_to_be_run"):
        if path.exists():
            yield Finding("warning", path, "this file prevents logins over SSH", "delete it")
    for name, pattern in DENYING_RULES.items():
        for line in read_lines(root, root / name):
            if re.match(pattern, line):
                description = f"`{line}` may keep the seed's user from logging in"
                remedy = "remove this line, or permit the spec's ssh.user from your address"
                yield Finding("warning", root / name, description, remedy)


def check_sudo(root: Path) -> Iterator[Finding]:
    """Report what keeps imagegen from running its scripts as root."""
    program = root / "usr/bin/sudo"
    if not is_installed(program):
        description = "sudo is missing, so the seed's user cannot become root"
        yield Finding("warning", program, description, "add sudo to EXTRA_PACKAGES")
    # sudo ignores files with a dot in their names. Of several rules for a user, it uses the last.
    parts = sorted(path for path in root.glob("etc/sudoers.d/*") if "." not in path.name)
    for path in (root / "etc/sudoers", *parts):
        is_later = path in parts and path.name > CLOUD_RULES
        for line in read_lines(root, path):
            is_later |= bool(re.match("[@#]includedir", line))
            if option := re.match(r"Defaults\s(?:[^#]*[\s,])?(requiretty|noexec)\b", line):
                description = f"with {option[1]}, imagegen cannot run its scripts as root"
                yield Finding("warning", path, description, "exempt the spec's ssh.user from it")
            elif is_later and re.match(r"(%sudo|%adm|ALL)\s(?!.*NOPASSWD).*ALL$", line):
                description = f"with `{line}`, sudo may ask the seed's user for a password"
                remedy = f"move this rule to a file whose name sorts before {CLOUD_RULES}"
                yield Finding("warning", path, description, remedy)


def check_default_user(root: Path) -> Iterator[Finding]:
    """Report settings with which cloud-init does not create a default user who may use sudo."""
    files = read_files(root)
    remedy = "remove this setting, or list a user with sudo under `users` in the spec"
    settings = merge(files)
    users, allows_keys = settings.get("users"), settings.get("allow_public_ssh_keys")
    if allows_keys and allows_keys.value is False:
        description = "`allow_public_ssh_keys: false` may keep cloud-init from installing SSH keys"
        yield Finding("warning", allows_keys.path, description, "remove this setting")
    if users and not re.search(r"\bdefault\b", str(users.value)):
        description = "`users` lacks the default user, who gets the seed's SSH keys"
        yield Finding("warning", users.path, description, remedy)
    for path, config in reversed(files.items()):
        system = config and config.get("system_info")
        user = system.get("default_user") if isinstance(system, dict) else None
        if isinstance(user, dict) and "sudo" in user:
            if "NOPASSWD" not in str(user["sudo"]):
                description = "`default_user.sudo` does not permit sudo without a password"
                yield Finding("warning", path, description, remedy)
            return


def check_image(root: Path) -> Iterator[Finding]:
    """Yield all findings about logins."""
    for check in (
        check_ssh_service,
        check_ssh_settings,
        check_access_files,
        check_sudo,
        check_default_user,
    ):
        try:
            yield from check(root)
        except PermissionError as error:
            description = "this file is not checked, because it is unreadable"
            yield Finding("warning", Path(error.filename), description, "run verify.sh as root")


if __name__ == "__main__":
    image = Path(sys.argv[1])
    print_findings(image, check_image(image))
