"""Become root on a member, with sudo's password if it needs one.

The password travels only as the first line of a command's input.
"""

import shlex

from imagegen.ssh.operator import Operator
from imagegen.ssh.ssh_connection import SshConnection

#: Prompts in one run. A third wrong password often locks the account.
PROMPTS = 2

#: LANGUAGE keeps the messages of sudo in English, so that they can be recognised. The program
#: is not $0, because the shell quotes that in its errors.
_AS_ROOT = (
    'if [ "$(id -u)" = 0 ]; then exec sh -c "$1"; else LANGUAGE=C exec sudo -n sh -c "$1"; fi'
)
#: -k makes sudo read the password even if it remembers the last one.
_ASKING_SUDO = ("sudo", "-k", "-S", "-p", "")
#: If sudo has not read the password after all, the program must not take it for its data.
_DATA_FOLLOWS = "imagegen-data"
_SKIP_TO_DATA = f'while read -r line && [ "$line" != {_DATA_FOLLOWS} ]; do :; done\n'


def compose_root_command(program: str, password: bytes | None) -> tuple[str, bytes]:
    """Return the command that runs a shell program as root, and the beginning of its input."""
    if password is None:
        return shlex.join(("sh", "-c", _AS_ROOT, "sh", program)), b""
    command = shlex.join((*_ASKING_SUDO, "sh", "-c", _SKIP_TO_DATA + program))
    return command, password + f"\n{_DATA_FOLLOWS}\n".encode()


class SudoPassword:
    """The password that the operator types once for all members."""

    def __init__(self, operator: Operator) -> None:
        self._operator = operator
        self._accepted: bytes | None = None
        self.mistakes = 0

    def find_for(self, connection: SshConnection) -> bytes | None:
        """Return a password that sudo accepts on a machine; None if the operator has none."""
        if self._accepted and _is_accepted(self._accepted, connection):
            return self._accepted
        user = connection.login.settings.get("user", "the SSH user")
        question = prompt = f"Password for sudo as {user} on {connection.name}"
        while self.mistakes < PROMPTS and (password := self._operator.ask_secret(prompt)):
            if _is_accepted(password, connection):
                self._accepted = password
                return password
            self.mistakes += 1
            prompt = f"sudo did not accept that password. {question}"
        return None


def _is_accepted(password: bytes, connection: SshConnection) -> bool:
    """Try a password alone, because sudo would take further lines for further attempts."""
    return connection.succeeds((*_ASKING_SUDO, "sh", "-c", ":"), password + b"\n")
