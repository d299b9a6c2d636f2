"""A pytest plugin that provides one machine with a real sshd and sudo."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from imagegen.cli.display.screen import Screen
from imagegen.cluster.cluster import Cluster
from imagegen.rollout.hosts import SshHosts
from imagegen.ssh.machines import list_machines
from imagegen.ssh.member_access import MemberAccess
from tests.conftest import make_cluster, require_program
from tests.harness.namespaces.machine import Machine
from tests.harness.namespaces.sshd import NOISY_LOGIN, create_key
from tests.harness.waiting import eventually

#: The machine has both addresses, so it can be its own jump host.
ADDRESS, JUMP_HOST = "192.0.2.11", "192.0.2.200"
PASSWORD = "open-sesame"
#: Files in /etc that sshd and sudo need.
COPIED = ("group", "login.defs", "nsswitch.conf", "pam.d", "passwd", "security", "shadow")
SERVER = """\
HostKey /etc/ssh/host
AuthorizedKeysFile /etc/ssh/key.pub
UsePAM no
StrictModes no
SetEnv HOME=/run/u
Match User u
DisableForwarding yes
Match User disabled
ForceCommand echo 'Please login as the user "u" rather than the user "disabled".'; echo; exit 142
"""


class Server(Machine):
    """A machine with sshd, and the configuration of a client."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, ("etc", "run", "var/lib", "var/log"))
        self.ip(f"address add {ADDRESS}/32 dev lo", f"address add {JUMP_HOST}/32 dev lo")
        for name in COPIED:
            source = Path("/etc", name)
            copy = shutil.copytree if source.is_dir() else shutil.copy
            copy(source, folder / "etc" / name)
        self.ssh, self.keys = folder / "etc/ssh", folder / "keys"
        self.ssh.mkdir()
        self.keys.mkdir()
        (self.keys / "known").write_text(f"{ADDRESS},{JUMP_HOST} {create_key(self.ssh / 'host')}")
        (self.ssh / "key.pub").write_text(create_key(self.keys / "key"))
        (self.ssh / "config").write_text(SERVER)
        (folder / "etc/hosts").write_text(f"127.0.0.1 {os.uname().nodename}\n")
        users = "useradd --create-home --home-dir /run/u -s /bin/bash u"
        users += f"; echo u:{PASSWORD} | chpasswd; chmod 755 /run/u"
        users += "; for user in reader disabled; do useradd -p x -d / -s /bin/bash $user; done"
        users += "; useradd -p x -d /nonexistent -s /usr/sbin/nologin service"
        start = "mkdir -p /run/sshd; exec /usr/sbin/sshd -f /etc/ssh/config"
        done = self.run("sh", "-ec", f"{users}; {start}")
        assert done.returncode == 0, done.stderr
        eventually((folder / "run/sshd.pid").exists, "sshd listens")
        self.set_login(NOISY_LOGIN)

    def set_login(self, commands: str) -> None:
        """Let each user's shell run these commands at a login."""
        (self.folder / "run/u/.bashrc").write_text(commands)

    def allow_sudo(self, tag: str, defaults: str = "") -> None:
        """Allow the user u sudo, with or without a password."""
        path = self.folder / "etc/sudoers"
        path.write_text(f"{defaults}\nu ALL=(ALL) {tag} ALL\n")
        path.chmod(0o440)

    @property
    def leftovers(self) -> list[Path]:
        return [path for path in (self.folder / "run").glob("imagegen.*") if path.is_dir()]


@pytest.fixture(scope="module")
def ssh_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    for program in ("ssh", "sshd", "sudo", "unshare"):
        require_program(program)
    if os.geteuid():
        pytest.skip("only root can create namespaces")
    machine = Server(tmp_path_factory.mktemp("server"))
    yield machine
    machine.run("sh", "-c", "kill $(cat /run/sshd.pid)")
    machine.close()


@pytest.fixture
def ssh_config(ssh_server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Put an ``ssh`` on PATH that connects to the machine; return its configuration."""
    ssh_server.allow_sudo("NOPASSWD:")
    ssh_server.set_login(NOISY_LOGIN)
    shutil.copy(ssh_server.keys / "known", tmp_path)
    config, program = tmp_path / "config", tmp_path / "ssh"
    config.write_text(
        f"IdentityFile {ssh_server.keys}/key\nIdentitiesOnly yes\n"
        f"UserKnownHostsFile {tmp_path}/known\nGlobalKnownHostsFile /dev/null\n"
    )
    enter = f"nsenter --target={ssh_server.pid} --net"
    program.write_text(f'#!/bin/sh\nexec {enter} /usr/bin/ssh -F {config} "$@"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return config


class Typist(Screen):
    """An operator who types these answers. Without any, there is no terminal."""

    def __init__(self, *answers: str) -> None:
        super().__init__()
        self.answers = list(answers)

    def can_answer(self) -> bool:
        return bool(self.answers)

    def ask_secret(self, prompt: str) -> bytes | None:
        return self.answers.pop(0).encode() if self.answers else None


def describe_cluster(ssh: str, member: str = "") -> Cluster:
    """Return a cluster whose member is the machine. The arguments are settings in YAML."""
    members = f"[{{name: a, address: {ADDRESS}{member}}}]"
    return make_cluster(f"cluster: one\nmembers: {members}\nssh: {{{ssh}}}\n")


def open_access(
    ssh: str = "user: root", member: str = "", operator: Typist | None = None
) -> MemberAccess:
    machines = list_machines(describe_cluster(ssh, member).spec, Path("no-store"))
    return MemberAccess(machines, operator or Typist())


@contextmanager
def open_hosts(
    user: str = "root", operator: Typist | None = None, owner: str = "o'hara@laptop"
) -> Iterator[SshHosts]:
    with (
        open_access(f"user: {user}", operator=operator) as access,
        SshHosts(describe_cluster(f"user: {user}"), access, owner=owner) as hosts,
    ):
        yield hosts
