"""The user, port and jump host of a login, from the spec and ssh's own configuration."""

import re
import shlex
import subprocess
from dataclasses import dataclass
from functools import cached_property

from imagegen.base.problems import ImagegenError

_JUMP_HOST = re.compile(r"(?:ssh://)?(?:(?P<user>.+)@)?(?P<host>\[.+\]|[^:]+)(?::(?P<port>\d+))?")


@dataclass(frozen=True, kw_only=True)
class SshLogin:
    """The arguments of ssh that select a machine. Its configuration has the missing ones."""

    host: str
    user: str | None = None
    port: int | None = None
    jump_host: str | None = None

    @property
    def arguments(self) -> list[str]:
        """Return the options and the host. A host never begins with a hyphen."""
        arguments = []
        for option, value in (("-l", self.user), ("-p", self.port), ("-J", self.jump_host)):
            if value:
                arguments += [option, str(value)]
        return [*arguments, self.host.lstrip("-")]

    @property
    def command(self) -> str:
        """Return the command with which the operator can try this login."""
        return shlex.join(("ssh", *self.arguments))

    @cached_property
    def settings(self) -> dict[str, str]:
        """Return the settings that ssh would use, including those of its configuration files."""
        try:
            done = subprocess.run(
                ("ssh", "-G", *self.arguments), input=b"", capture_output=True, check=False
            )
        except OSError as error:
            hint = "Install OpenSSH's client, such as the package openssh-client"
            raise ImagegenError(f"cannot run ssh: {error.strerror}", hint=hint) from None
        lines = done.stdout.decode(errors="replace").splitlines()
        return dict(line.partition(" ")[::2] for line in lines)

    @property
    def endpoint(self) -> tuple[str, int]:
        """Return the host and the port to which ssh connects."""
        return self.settings.get("hostname", self.host), int(self.settings.get("port", "22"))

    @property
    def known_host(self) -> str:
        """Return the name of the machine in known_hosts."""
        host, port = self.endpoint
        return self.settings.get("hostkeyalias") or (host if port == 22 else f"[{host}]:{port}")

    def find_jump_login(self) -> SshLogin | None:
        """Return the login at the last jump host. Leave one with tokens, such as %h, to ssh."""
        jump_hosts = self.settings.get("proxyjump", "none")
        earlier, _, last = jump_hosts.rpartition(",")
        match = _JUMP_HOST.fullmatch(last)
        if not match or jump_hosts == "none" or "%" in jump_hosts:
            return None
        return SshLogin(
            host=match["host"].strip("[]"),
            user=match["user"],
            port=int(match["port"]) if match["port"] else None,
            jump_host=earlier or None,
        )
