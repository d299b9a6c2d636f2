"""Explain the messages of ssh and sudo."""

import shlex

from imagegen.base.problems import ImagegenError
from imagegen.ssh.ssh_login import SshLogin

_KEY_CHANGED = "HOST IDENTIFICATION HAS CHANGED"
NEW_HOST_KEY = "its host key has changed"
_KEY_UNKNOWN = "Host key verification failed"
_NAME_UNKNOWN = "Could not resolve hostname"
_DENIED, _TOO_MANY_KEYS = _DENIALS = ("Permission denied", "Too many authentication failures")
#: What sudo and sudo-rs print if they may not ask for a password.
_SUDO_PASSWORD = ("a password is required", "interactive authentication is required")

_CHANGE_USER = (
    "To log in as another user than {user}, set ssh.user in the spec. A cloud image gives the"
    " spec's keys to its default user, such as debian on Debian, and ubuntu on Ubuntu. Some clouds"
    " have another user, such as root: see `imagegen docs platforms the-ssh-user`"
)
_ADD_KEY = "If the member lacks your key, see `imagegen docs lost-workstation`"
_TYPE_PASSWORD = (
    "Run this command on a terminal, where it asks for the password, or allow {user} to run sudo"  # noqa: S105
    " without a password. See also `imagegen docs by-hand`"
)
_ALLOW_SUDO = "Allow {user} to run sudo, or change ssh.user in the spec"
_TRY_LOGIN = "Check that `{login}` works"
#: Messages that waiting does not fix, and what to do about them. The first match counts.
_HINTS = {
    _KEY_CHANGED: "If this machine was replaced or has a new seed, remove its old host key with"
    " `ssh-keygen -R {known_host}`, then log in with `{login}` and verify the new key",
    _KEY_UNKNOWN: "Log in once with `{login}`, and verify the host key",
    _NAME_UNKNOWN: "Correct this name in the spec or in ssh's configuration",
    "Bad configuration option": _TRY_LOGIN,
    "username contains invalid characters": "ssh accepts the name {user} only from its"
    " configuration. Remove ssh.user from the spec, and set `User` for the members there",
    "Please login as the user": _CHANGE_USER,
    "account is currently not available": "Give {user} a login shell on the members, such as bash,"
    " or change ssh.user in the spec",
    "Unmatched '": "imagegen does not support csh and tcsh. Give {user} another login shell on the"
    " members, such as bash, or change ssh.user in the spec",
    "must have a tty": "Add `Defaults:{user} !requiretty` to sudoers on the members, or set "
    "ssh.user to root",
    **dict.fromkeys(_SUDO_PASSWORD, _TYPE_PASSWORD),
    "sudo: not found": "Install sudo on the member, or set ssh.user to root",
    "flock: Permission denied": "Add `Defaults:{user} !noexec` to sudoers on the members, or set "
    "ssh.user to root",
    **dict.fromkeys(("sudo:", "sudo-rs:", "sudoers", "is not allowed to execute"), _ALLOW_SUDO),
    _TOO_MANY_KEYS: "ssh has offered too many other keys. In ssh's configuration, set"
    " `IdentityFile` and `IdentitiesOnly yes` for this machine. Then check that `{login}` works",
    _DENIED: f"{_TRY_LOGIN}. Without a terminal, ssh cannot ask for a password",
}
#: The beginnings of lines that report only the effect of an earlier line.
_EFFECTS = (
    *("kex_exchange_identification", "Connection closed by UNKNOWN", "Disconnected from"),
    *("Stdio forwarding request failed", "stdio forwarding failed", "Warning: Permanently added"),
)


class SshError(ImagegenError):
    """A machine cannot be reached or changed over SSH."""


class NotUpError(SshError):
    """The machine does not accept connections, but may still be booting."""


def suggest_remedy(output: str, login: SshLogin, *, is_jump_host: bool = False) -> str:
    """Return the hint for a login or a command that has failed with this output."""
    cause = next((part for part in _HINTS if part in output), "")
    hint = _HINTS.get(cause, _TRY_LOGIN)
    if cause in _DENIALS and not is_jump_host:
        hint += f". {_CHANGE_USER}. {_ADD_KEY}"
    user = login.settings.get("user", "USER")
    return hint.format(known_host=shlex.quote(login.known_host), login=login.command, user=user)


def find_reason(output: str) -> str:
    """Return the line of an output that has the cause, without control characters."""
    if _KEY_CHANGED in output:
        return NEW_HOST_KEY
    lines = [line for line in map(str.strip, output.splitlines()) if line]
    causes = [line for line in lines if not line.startswith(_EFFECTS)]
    # A login can print further lines after the cause.
    known = [line for line in causes if any(part in line for part in _HINTS)]
    reason = (known or causes or lines or ["ssh exited"])[-1]
    return "".join(filter(str.isprintable, reason))


def may_be_booting(output: str) -> bool:
    """Tell whether a connection may succeed later without any change by the operator."""
    return "booting up" in output or not any(part in output for part in _HINTS)


def is_denied(output: str) -> bool:
    """Tell whether the server has rejected the user's credentials."""
    return not may_be_booting(output) and any(part in output for part in _DENIALS)


def has_question(output: str) -> bool:
    """Tell whether ssh would ask on a terminal: about a host key, or for a password."""
    return _KEY_CHANGED not in output and (_KEY_UNKNOWN in output or is_denied(output))


def needs_sudo_password(output: str) -> bool:
    """Tell whether sudo would ask for a password."""
    return any(part in output for part in _SUDO_PASSWORD)
