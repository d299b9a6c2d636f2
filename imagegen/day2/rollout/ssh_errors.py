"""Explain why ssh could not connect to a member, with the settings that ssh really uses."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Sequence

_ALLOW_SUDO = "Allow the SSH user to run sudo without a password, or change ssh.user in the spec"
_CHANGE_USER = (
    "To log in as another user than {user}, set ssh.user in the spec. A cloud image gives the"
    " spec's keys to its default user: debian on Debian, and ubuntu on Ubuntu"
)
#: Messages of ssh and sudo, and what to do about them. The first one that matches counts.
_HINTS = {
    "HOST IDENTIFICATION HAS CHANGED": "If the member's machine was replaced, remove its old host"
    " key with `ssh-keygen -R {known_host}`, then log in with `{login}` and verify the new key",
    "Host key verification failed": "Log in once with `{login}`, and verify the host key",
    "Please login as the user": _CHANGE_USER,
    "must have a tty": "Add `Defaults:{user} !requiretty` to sudoers on the members, or set "
    "ssh.user to root",
    **dict.fromkeys(("sudo:", "sudo-rs:", "sudoers"), _ALLOW_SUDO),
}
_DENIED = "Permission denied"
_JUMP_HINT = (
    ". The connection goes through the jump host {jump}, which does not use imagegen's SSH "
    "options. For non-interactive runs, set up passwordless login to the jump host"
)


def suggest_remedy(output: str, options: Sequence[str], address: str) -> str:
    """Return the hint for a failed connection, based on its options and output."""
    settings = read_settings(options, address)
    login = shlex.join(("ssh", *(word for word in options if not word.startswith("-o")), address))
    host, port = settings.get("hostname", address), settings.get("port", "22")
    known_host = settings.get("hostkeyalias") or (host if port == "22" else f"[{host}]:{port}")
    jump, user = settings.get("proxyjump"), settings.get("user", "USER")
    default = "Check that `{login}` works" + (_JUMP_HINT if jump else "")
    if _DENIED in output:
        default += f". {_CHANGE_USER}"
    hint = next((_HINTS[part] for part in _HINTS if part in output), default)
    return hint.format(known_host=shlex.quote(known_host), login=login, jump=jump, user=user)


def may_be_booting(output: str) -> bool:
    """Tell whether a connection may succeed later without any change by the operator."""
    return "booting up" in output or not any(part in output for part in (*_HINTS, _DENIED))


def read_settings(options: Sequence[str], address: str) -> dict[str, str]:
    """Return ssh's settings for an address, including those of its configuration files."""
    command = ("ssh", "-G", *options, "--", address)
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    return dict(line.partition(" ")[::2] for line in done.stdout.splitlines())
