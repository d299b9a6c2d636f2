"""A simulated cluster, and the SSH keys of the people who look after it."""

import base64
import hashlib
from pathlib import Path

from imagegen.documents import guest
from imagegen.on_member.common.authorized_keys import parse_keys
from tests.harness.simulation.logins import Logins
from tests.operations.edits.operator import APPLY, Operator, make_spec


def make_key(person: str) -> str:
    data = b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + hashlib.sha256(person.encode()).digest()
    return f"ssh-ed25519 {base64.b64encode(data).decode()} {person}@desk"


def fingerprint(line: str) -> str:
    return parse_keys([line])[0].fingerprint


ME, ANN, BOB, SITE = map(make_key, ("me", "ann", "bob", "site"))


class Team(Operator):
    """The operator logs in with the key ME. By default, the spec also has Ann's."""

    def __init__(self, folder: Path, **settings: object) -> None:
        super().__init__(folder, make_spec(**{"ssh_authorized_keys": [ME, ANN]} | settings))
        self.cluster.operator_keys = (ME,)

    def get_logins(self, name: str) -> Logins:
        return Logins(self.cluster.etcd.server(name))

    @property
    def machines(self) -> list[Logins]:
        return [self.get_logins(name) for name in self.cluster.names]

    def read(self, account: str = "debian") -> list[str]:
        """Return the lines that an account has on all members alike."""
        first, *others = (machine.read(account) for machine in self.machines)
        assert others == [first] * len(others)
        return first

    def add_by_hand(self, account: str, *lines: str) -> None:
        for machine in self.machines:
            machine.add(account, *lines)

    def apply(self, *keys: str, status: int = 0) -> str:
        """Give the default user these keys in the spec, and apply it."""
        self.spec["ssh_authorized_keys"] = list(keys)
        return self.run(APPLY, status)

    def make_seeds_older(self) -> None:
        """Take from the members what the seeds of earlier versions lack."""
        for server in self.cluster.etcd.servers:
            server.locate(guest.SEED_KEYS).unlink()

    def list_remedies(self) -> set[str]:
        return {item["remedy"] for item in self.list_differences()}
