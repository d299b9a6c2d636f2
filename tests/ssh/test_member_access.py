"""imagegen.ssh: reach ports over a real sshd.

The tests' network guard makes the member unreachable without ssh.
"""

import signal
import subprocess
import sys
import tempfile
from contextlib import nullcontext
from functools import partial

import pytest

from imagegen.ssh import ssh_connection
from imagegen.ssh.ssh_errors import NotUpError, SshError, suggest_remedy
from imagegen.ssh.ssh_login import SshLogin
from tests.conftest import ROOT
from tests.harness.namespaces.ssh_server import ADDRESS, JUMP_HOST, open_access, open_hosts
from tests.harness.namespaces.sshd import create_key
from tests.harness.waiting import eventually

pytestmark = pytest.mark.programs


@pytest.fixture
def web(ssh_server, ssh_config, tmp_path):
    """Serve a file of 20 MB at the client port."""
    (tmp_path / "large").write_bytes(bytes(20_000_000))
    command = ("python3", "-m", "http.server", "2379", "--bind", ADDRESS, "-d", str(tmp_path))
    with ssh_server.while_running(*command):
        eventually(lambda: ":2379" in ssh_server.run("ss", "-ltn").stdout, "the port is open")
        yield


def download(access) -> int:
    """Return the length of the file. Reading ends only if the tunnel passes on the server's end."""
    access.prepare()
    with access.dial((ADDRESS, 2379), 60) as connection, connection.makefile("rb") as answer:
        connection.sendall(b"GET /large HTTP/1.0\r\n\r\n")
        return len(answer.read().partition(b"\r\n\r\n")[2])


@pytest.mark.parametrize("jump", ["", f", jump_host: root@{JUMP_HOST}"])
def test_a_port_needs_neither_root_nor_the_lock(web, jump):
    with open_hosts() as other_run, open_access(f"user: reader{jump}") as access:
        other_run["a"].connect()
        assert download(access) == 20_000_000
        with pytest.raises(ConnectionRefusedError):
            access.dial((ADDRESS, 2380), 60)


def test_the_jump_host_reaches_a_member_that_denies_the_login(web, capsys):
    with open_access(f"user: unknown, jump_host: root@{JUMP_HOST}") as access:
        assert download(access) == download(access) == 20_000_000
    assert capsys.readouterr().err.count("warning[login]: a: ") == 1


def test_a_member_has_its_own_address_for_ssh(web, ssh_config):
    aliases = f"Host {ADDRESS}\nPort 9\nHost public_a\nHostName {JUMP_HOST}\n"
    ssh_config.write_text(ssh_config.read_text() + aliases)
    with open_access(member=", ssh_address: public_a") as access:
        assert download(access)


def test_a_lost_login_is_renewed(web):
    with open_access() as access:
        assert download(access)
        connection = access.get_connection("a")
        connection.close()
        eventually(lambda: (access.prepare(), connection.is_open)[1], "it logs in again")
        assert download(access)


def test_an_sshd_without_forwarding_is_named(web):
    with open_access("user: u") as access, pytest.raises(SshError) as caught:
        access.prepare()
    assert caught.value.problems[0].kind == "no-forwarding"


def test_a_stopped_etcd_does_not_need_forwarding(ssh_config):
    with open_access("user: u") as access:
        access.prepare()
        assert access.get_connection("a").is_open


@pytest.mark.parametrize(
    ("ssh", "failure"),
    [
        ("user: root", ""),
        (f"user: root, jump_host: service@{JUMP_HOST}", ""),
        ("user: service", "a new login cannot run commands"),
    ],
)
def test_a_new_login_at_a_member_must_run_commands(web, ssh, failure):
    with open_access(ssh) as access:
        access.prepare()
        assert access.try_new_login("a") == failure


def test_a_long_temporary_directory(web, tmp_path, monkeypatch):
    (folder := tmp_path / ("%long" * 20)).mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    with open_access() as access:
        assert download(access)


@pytest.mark.parametrize(
    ("jump_host", "hint"),
    [
        ("root@127.0.0.1", "ssh-keygen -R 127.0.0.1"),
        (f"unknown@{JUMP_HOST}", f"ssh -l unknown {JUMP_HOST}"),
        (f"{JUMP_HOST}:9", f"ssh -p 9 {JUMP_HOST}"),
        ("misspelt.invalid", "name"),
    ],
    ids=["changed key", "denied", "closed port", "unknown name"],
)
def test_a_failed_jump_host_is_named_at_once(ssh_config, tmp_path, jump_host, hint):
    with (tmp_path / "known").open("a") as known_hosts:
        known_hosts.write(f"127.0.0.1 {create_key(tmp_path / 'other')}")
    with open_access(f"jump_host: '{jump_host}'") as access, pytest.raises(SshError) as caught:
        access.get_connection("a").open()
    [problem] = caught.value.problems
    assert not isinstance(caught.value, NotUpError)
    assert problem.where.startswith("jump host ")
    assert "kex_exchange_identification" not in problem.what
    assert hint in problem.hint


def test_a_member_behind_a_jump_host_may_be_booting(ssh_config):
    ssh_config.write_text(f"{ssh_config.read_text()}Host {ADDRESS}\nProxyJump {JUMP_HOST}\n")
    with open_access("port: 9") as access, pytest.raises(NotUpError, match=r"jump host .*refused"):
        access.get_connection("a").open()


def test_a_login_ends_when_imagegen_is_killed(ssh_server, ssh_config, tmp_path, monkeypatch):
    program = (
        "import os; from tests.harness.namespaces.ssh_server import open_access;"
        " access = open_access(); access.get_connection('a').open(); os.kill(os.getpid(), 9)"
    )
    assert subprocess.run((sys.executable, "-c", program), cwd=ROOT).returncode == -signal.SIGKILL
    find_ssh = ("pgrep", "--full", str(ssh_config))
    eventually(lambda: subprocess.run(find_ssh, capture_output=True).returncode, "ssh ends")


@pytest.mark.parametrize(
    ("setting", "name"), [("Port 2222", f"'[{ADDRESS}]:2222'"), ("HostKeyAlias etcd-a", "etcd-a")]
)
def test_a_host_key_is_removed_by_its_name_in_known_hosts(ssh_config, setting, name):
    ssh_config.write_text(f"{ssh_config.read_text()}{setting}\n")
    hint = suggest_remedy("HOST IDENTIFICATION HAS CHANGED", SshLogin(host=ADDRESS))
    assert f"ssh-keygen -R {name}`" in hint


@pytest.mark.parametrize("request_kind", ["tunnel", "login"])
def test_a_late_answer_does_not_end_the_shared_connection(
    web, ssh_server, request_kind, monkeypatch
):
    """A machine that is down takes longer to fail than imagegen waits."""
    chain = "add table inet t; add chain inet t in {type filter hook input priority 0;}"
    with open_access(f"port: 9, jump_host: {JUMP_HOST}") as access:
        member = access.get_connection("a")
        member.jump.open()
        impatient = ("-oConnectTimeout=1", *ssh_connection._MASTER)
        monkeypatch.setattr(ssh_connection, "_MASTER", impatient)
        ssh_server.run("nft", f"{chain}; add rule inet t in tcp dport 9 drop").check_returncode()
        request = (
            member.open if request_kind == "login" else partial(member.jump.dial, (ADDRESS, 9), 0.5)
        )
        try:
            with pytest.raises((TimeoutError, NotUpError)):
                request()
        finally:
            ssh_server.run("nft", "delete table inet t")
        eventually(lambda: "refused" in member.jump.read_tunnel_failure(), "the server answers")
        member.jump.dial((ADDRESS, 2379), 60).close()


def test_a_login_that_has_worked_is_repeated_after_a_denial(ssh_config):
    valid = ssh_config.read_text()
    with open_access() as access:
        (connection := access.get_connection("a")).open()
        connection.close()
        ssh_config.write_text(f"{valid}PubkeyAuthentication no\n")
        with pytest.raises(SshError, match="denied"):
            connection.open()
        ssh_config.write_text(valid)
        connection.open()
        assert connection.is_open


def test_a_failed_login_is_reported_even_if_the_ports_do_not_need_it(
    ssh_config, monkeypatch, capsys
):
    monkeypatch.setattr("imagegen.ssh.member_access.dial_directly", lambda *_: nullcontext())
    with open_access("user: unknown") as access:
        access.prepare()
        assert not access.run_on_members(["a"], ["true"])
        access.warn_of_failed_logins()
    assert capsys.readouterr().err.count("warning[login]: a: ") == 1


@pytest.mark.parametrize("boots", [True, False])
def test_a_machine_that_is_awaited_gets_a_warning_only_if_it_stays_down(ssh_config, capsys, boots):
    valid = ssh_config.read_text()
    ssh_config.write_text(f"Host {ADDRESS}\nPort 9\n{valid}")
    with open_access() as access:
        access.awaits_boot = True
        access.prepare()
        assert access.get_connection("a").has_failed
        assert not capsys.readouterr().err
        if boots:
            ssh_config.write_text(valid)
            access.get_connection("a").open()
        else:
            access.get_connection("a").wait()
        access.warn_of_failed_logins()
    assert ("warning[login]: a: " in capsys.readouterr().err) is not boots
