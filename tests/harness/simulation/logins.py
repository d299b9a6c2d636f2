"""The accounts and SSH keys of a simulated machine. `tests.machines.ssh_keys` has a real sshd."""

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import yaml

from imagegen.specification.cloud_config.accounts import list_users
from tests.harness.simulation.etcd import Server

DEFAULT_USER = "debian"
SEED_COPY = "/var/lib/cloud/instances/first/cloud-config.txt"
_IMAGE_SETTINGS = f"disable_root: true\nsystem_info:\n  default_user:\n    name: {DEFAULT_USER}\n"
_REDIRECTION = r'''no-port-forwarding,command="echo 'Please login as the user \"{}\"'"'''


class Logins:
    """An account exists if it has a home directory."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def take_seed(self, config: Mapping[str, Any]) -> None:
        """Do what cloud-init does with the users and the keys of a cloud-config."""
        self._write("/etc/cloud/cloud.cfg", _IMAGE_SETTINGS)
        # The other settings would only take time.
        names = ("ssh_authorized_keys", "user", "users")
        copy = {key: config[key] for key in names if key in config}
        self._write(SEED_COPY, f"{yaml.dump(copy)}write_files:\n- path: /etc/default/etcd\n")
        keys, default = config.get("ssh_authorized_keys", []), "NONE"
        for place, user in list_users(config, [DEFAULT_USER]):
            self.add(user["name"], *user.get("ssh_authorized_keys", ()), *([] if place else keys))
            default = default if place else user["name"]
        options = f"{_REDIRECTION.format(default)} " if config.get("disable_root", True) else ""
        if default != "root":
            self.add("root", *(options + key[key.index("ssh-") :] for key in keys))

    def _write(self, path: str, text: str) -> None:
        self._server.locate(path).parent.mkdir(parents=True, exist_ok=True)
        self._server.locate(path).write_text(text)

    def locate(self, account: str) -> Path:
        """Return an account's file of keys."""
        return self._server.locate(f"{_get_home(account)}/.ssh/authorized_keys")

    def add(self, account: str, *lines: str) -> None:
        """Append lines to an account's file, and create the account if it is missing."""
        self.locate(account).parent.mkdir(parents=True, exist_ok=True)
        with self.locate(account).open("a") as file:
            file.writelines(f"{line}\n" for line in lines)

    def read(self, account: str) -> list[str]:
        return self.locate(account).read_text(errors="replace").splitlines()

    def read_accounts(self) -> dict[str, SimpleNamespace]:
        people = [home.name for home in sorted(self._server.locate("/home").glob("*"))]
        return {
            name: SimpleNamespace(
                pw_name=name,
                pw_uid=os.getuid(),
                pw_gid=0,
                pw_dir=_get_home(name),
                pw_shell="/bin/false" if name == "etcd" else "/bin/sh",
            )
            for name in ("root", "etcd", *people)
        }

    def describe_sshd(self) -> tuple[int, str]:
        """Return the result of `sshd -T`."""
        config = self._server.locate("/etc/ssh/sshd_config")
        text = config.read_text() if config.exists() else "AuthorizedKeysFile .ssh/authorized_keys"
        return 0, text.replace("AuthorizedKeysFile", "authorizedkeysfile")

    def try_login(self, account: str, keys: Iterable[str]) -> str:
        """Return why none of these keys gives a shell. Only `no-pty` and its like are harmless."""
        lines = [line for line in self.read(account) if not re.search("from=|command=", line)]
        has_key = any(key.split()[1] in line for key in keys for line in lines)
        return "" if has_key else "Permission denied (publickey)"


def _get_home(account: str) -> str:
    return {"root": "/root", "etcd": "/var/lib/etcd"}.get(account, f"/home/{account}")
