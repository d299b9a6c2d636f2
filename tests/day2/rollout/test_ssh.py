"""imagegen.day2.rollout.ssh: run programs over a real sshd in a network namespace."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from imagegen.day2.rollout.ssh import LOST, SshError, SshHosts
from imagegen.day2.rollout.ssh_errors import suggest_remedy
from imagegen.live.client import create_caller
from tests.conftest import make_cluster, require_program
from tests.harness.namespaces.machine import Machine
from tests.harness.namespaces.sshd import create_key
from tests.harness.waiting import eventually
from tests.helpers.quotations import not_prose

pytestmark = pytest.mark.programs

ADDRESS, PASSWORD = "192.0.2.11", "right"
SPEC = f"cluster: one\nmembers: [{{name: a, address: {ADDRESS}}}]\n"
#: Files in /etc that sshd and sudo need.
COPIED = ("group", "login.defs", "nsswitch.conf", "pam.d", "passwd", "security", "shadow")
SERVER = """\
HostKey /etc/ssh/host
AuthorizedKeysFile /etc/ssh/key.pub
UsePAM no
StrictModes no
Match User u
DisableForwarding yes
"""


class Server(Machine):
    """A machine with sshd, and the configuration of a client."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, ("etc", "run", "var/lib", "var/log"))
        self.ip(f"address add {ADDRESS}/32 dev lo")
        for name in COPIED:
            source = Path("/etc", name)
            copy = shutil.copytree if source.is_dir() else shutil.copy
            copy(source, folder / "etc" / name)
        self.ssh, self.keys = folder / "etc/ssh", folder / "keys"
        self.ssh.mkdir()
        self.keys.mkdir()
        (self.keys / "known").write_text(f"{ADDRESS} {create_key(self.ssh / 'host')}")
        (self.ssh / "key.pub").write_text(create_key(self.keys / "key"))
        (self.ssh / "config").write_text(SERVER)
        (folder / "etc/hosts").write_text(f"127.0.0.1 {os.uname().nodename}\n")
        users = f"useradd --create-home --home-dir /run/u u; echo u:{PASSWORD} | chpasswd"
        start = "mkdir -p /run/sshd; exec /usr/sbin/sshd -f /etc/ssh/config"
        done = self.run("sh", "-ec", f"{users}; {start}")
        assert done.returncode == 0, done.stderr
        eventually((folder / "run/sshd.pid").exists, "sshd listens")
        self.allow_sudo("NOPASSWD:")

    def allow_sudo(self, tag: str, defaults: str = "") -> None:
        """Allow the user u sudo, with or without a password."""
        path = self.folder / "etc/sudoers"
        path.write_text(f"{defaults}\nu ALL=(ALL) {tag} ALL\n")
        path.chmod(0o440)

    @property
    def leftovers(self) -> list[Path]:
        return [path for path in (self.folder / "run").glob("imagegen.*") if path.is_dir()]


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    for program in ("ssh", "sshd", "sudo", "unshare"):
        require_program(program)
    if os.geteuid():
        pytest.skip("only root can create namespaces")
    machine = Server(tmp_path_factory.mktemp("server"))
    yield machine
    machine.close()


@pytest.fixture
def client(server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Put an ``ssh`` on PATH that connects to the machine; return its configuration."""
    shutil.copy(server.keys / "known", tmp_path)
    config, program = tmp_path / "config", tmp_path / "ssh"
    config.write_text(
        f"IdentityFile {server.keys}/key\nIdentitiesOnly yes\n"
        f"UserKnownHostsFile {tmp_path}/known\nGlobalKnownHostsFile /dev/null\n"
    )
    enter = f"nsenter --target={server.pid} --net"
    program.write_text(f'#!/bin/sh\nexec {enter} /usr/bin/ssh -F {config} "$@"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return config


def open_hosts(user: str = "root", *, interactive: bool = False) -> SshHosts:
    cluster = make_cluster(f"{SPEC}ssh: {{user: {user}}}\n")
    return SshHosts(cluster, owner="o'hara@laptop", interactive=interactive)


def write_script(folder: Path, text: str) -> Path:
    (folder / "apply.sh").write_text(text)
    (folder / "peer-key.pem").write_text("secret\n")
    return folder


@pytest.mark.parametrize("user", ["root", "u"])
def test_a_script_runs_as_root_and_leaves_nothing(server, client, tmp_path, user):
    folder = write_script(tmp_path, "id -u; cat *-key.pem; echo $1; exit 3")
    lines: list[str] = []
    with open_hosts(user) as hosts:
        hosts["a"].connect()
        assert hosts["a"].run_script(folder, ("sh", "apply.sh", "it's"), lines.append) == 3
    assert lines == ["0", "secret", "it's"]
    assert not server.leftovers


def test_only_one_run_at_a_time(client):
    with open_hosts() as first:
        first["a"].connect()
        with open_hosts() as second, pytest.raises(SshError, match="locked by o'hara@laptop"):
            second["a"].connect()
    with open_hosts() as third:
        third["a"].connect()


def test_a_script_survives_its_connection(server, client, tmp_path):
    """Until it has ended, no other run can lock the member."""
    go, done = (server.folder / "run" / name for name in ("go", "done"))
    wait = "until [ -e /run/go ]; do sleep 0.2; done"
    folder = write_script(tmp_path, f"echo started; {wait}; echo on; touch /run/done")
    with open_hosts() as hosts:
        host = hosts["a"]
        host.connect()

        def kill(line: str) -> None:
            assert host._process
            host._process.kill()
            host._process.wait()  # otherwise a new connection may seem unnecessary

        assert host.run_script(folder, ("sh", "apply.sh"), kill) == LOST
        messages: list[str] = []

        def finish_script(message: str) -> None:
            messages.append(message)
            go.touch()

        host.connect(finish_script)
        assert messages == ["waiting for an interrupted run's script to finish"]
        assert done.exists()
        assert not server.leftovers


def test_a_wrong_host_key_is_rejected(server, client, tmp_path):
    (client.parent / "known").write_text(f"{ADDRESS} {create_key(tmp_path / 'other')}")
    with open_hosts() as hosts, pytest.raises(SshError, match="Host key") as caught:
        hosts["a"].connect()
    assert f"ssh-keygen -R {ADDRESS}" in caught.value.problems[0].hint


@pytest.mark.parametrize(
    ("setting", "name"), [("Port 2222", f"'[{ADDRESS}]:2222'"), ("HostKeyAlias etcd-a", "etcd-a")]
)
def test_a_host_key_is_removed_by_its_name_in_known_hosts(client, setting, name):
    client.write_text(f"{client.read_text()}{setting}\n")
    assert f"ssh-keygen -R {name}`" in suggest_remedy(
        "HOST IDENTIFICATION HAS CHANGED", (), ADDRESS
    )


def test_an_error_names_the_jump_host(client):
    client.write_text(f"{client.read_text()}Host {ADDRESS}\nProxyJump u@127.0.0.1:9\n")
    with open_hosts() as hosts, pytest.raises(SshError) as caught:
        hosts["a"].connect()
    assert "jump host u@" in caught.value.problems[0].hint


def test_a_login_that_hangs_has_a_time_limit(server, client, monkeypatch):
    monkeypatch.setattr("imagegen.day2.rollout.ssh.LOGIN_TIMEOUT", 3)
    hook = server.folder / "etc/ssh/sshrc"
    hook.write_text("while [ -e /etc/ssh/sshrc ]; do sleep 0.2; done\n")
    try:
        with open_hosts() as hosts, pytest.raises(SshError, match="did not complete within 3 s"):
            hosts["a"].connect()
    finally:
        hook.unlink()


def test_the_lock_of_an_own_run_that_has_ended_is_awaited(client):
    """The member holds the lock for a while if the operator's machine has lost its network."""
    ended = subprocess.Popen(["true"])
    ended.wait()
    cluster, messages = make_cluster(f"{SPEC}ssh: {{user: root}}\n"), []
    lost, again = (
        SshHosts(cluster, owner=f"me@laptop (process {pid}) since now", interactive=False)
        for pid in (ended.pid, os.getpid())
    )
    with lost, again:
        lost["a"].connect()
        again["a"].connect(lambda message: (messages.append(message), lost["a"].close()))
    assert "your interrupted run" in messages[0]


def test_sudo_that_asks_for_a_password(server, client):
    server.allow_sudo("")
    with (
        open_hosts("u") as hosts,
        pytest.raises(SshError, match=not_prose("password is required")) as caught,
    ):
        hosts["a"].connect()
    server.allow_sudo("NOPASSWD:")
    assert "sudo without a password" in caught.value.problems[0].hint


def test_ssh_asks_for_a_password_once(server, client, tmp_path, monkeypatch):
    client.write_text(client.read_text() + "PubkeyAuthentication no\n")
    asked, program = tmp_path / "asked", tmp_path / "ask"
    program.write_text(f'#!/bin/sh\necho "$1" >>{asked}\necho {PASSWORD}\n')
    program.chmod(0o755)
    monkeypatch.setenv("SSH_ASKPASS", str(program))
    monkeypatch.setenv("SSH_ASKPASS_REQUIRE", "force")
    with open_hosts("u", interactive=True) as hosts:
        hosts["a"].connect()
        assert hosts["a"].run("true") == 0
    assert len(asked.read_text().splitlines()) == 1
    program.write_text("#!/bin/sh\necho wrong\n")
    with open_hosts("u", interactive=True) as hosts, pytest.raises(SshError, match="denied"):
        hosts["a"].connect()
    with open_hosts("u") as hosts, pytest.raises(SshError, match="denied"):
        hosts["a"].connect()


def test_unreachable_ports_are_forwarded(server, client, tmp_path):
    """The tests' own network guard makes the member unreachable without ssh."""
    web = ("python3", "-m", "http.server", "2379", "--bind", ADDRESS)
    with server.while_running(*web), open_hosts() as hosts:
        hosts.forward_ports()
        caller = hosts.route(create_caller)(tmp_path)

        def answers() -> bool:
            with caller.dial((ADDRESS, 2379), 5) as connection:
                connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
                return connection.recv(4) == b"HTTP"

        eventually(answers, "the port answers")


def test_sudo_that_requires_a_terminal(server, client):
    server.allow_sudo("NOPASSWD:", "Defaults requiretty")
    with open_hosts("u") as hosts, pytest.raises(SshError, match="tty") as caught:
        hosts["a"].connect()
    server.allow_sudo("NOPASSWD:")
    assert "Defaults:u !requiretty" in caught.value.problems[0].hint


def test_an_sshd_without_forwarding_is_named(server, client):
    with open_hosts("u") as hosts:
        hosts.forward_ports()  # a closed port is not evidence
    web = ("python3", "-m", "http.server", "2379", "--bind", ADDRESS)
    with server.while_running(*web):
        eventually(lambda: ":2379" in server.run("ss", "-ltn").stdout, "the port is open")
        with open_hosts("u") as hosts, pytest.raises(SshError, match="not allow port forwarding"):
            hosts.forward_ports()
        with open_hosts() as hosts:
            hosts.forward_ports()


@pytest.mark.parametrize(
    "output",
    ["Permission denied (publickey).", 'Please login as the user "debian" rather than "root".'],
)
def test_a_wrong_user_is_told_the_setting_and_the_default_users(client, output):
    hint = suggest_remedy(output, (), ADDRESS)
    assert all(word in hint for word in ("ssh.user", "debian", "ubuntu"))
