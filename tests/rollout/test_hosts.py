"""imagegen.rollout.hosts: run programs over a real sshd in a network namespace."""

import fcntl
import os
import subprocess
from pathlib import Path

import pytest

from imagegen.rollout.hosts import LOST, describe_owner
from imagegen.rollout.plan import ScriptFolder
from imagegen.ssh.ssh_errors import NotUpError, SshError
from imagegen.ssh.sudo import SudoPassword
from tests.conftest import NOW
from tests.harness.namespaces.ssh_server import ADDRESS, PASSWORD, Typist, open_access, open_hosts
from tests.harness.namespaces.sshd import create_key
from tests.helpers.quotations import not_prose

pytestmark = pytest.mark.programs


def write_script(folder: Path, text: str) -> ScriptFolder:
    return ScriptFolder(
        path=folder, contents={"apply.sh": text.encode(), "peer-key.pem": b"secret\n"}
    )


@pytest.mark.parametrize("user", ["root", "u"])
def test_a_script_runs_as_root_and_leaves_nothing(ssh_server, ssh_config, tmp_path, user):
    folder = write_script(tmp_path, "id -u; cat *-key.pem; echo $1; exit 3")
    lines: list[str] = []
    with open_hosts(user) as hosts:
        hosts["a"].connect()
        assert hosts["a"].run_script(folder, ("sh", "apply.sh", "it's"), lines.append) == 3
    assert lines == ["0", "secret", "it's"]
    assert not ssh_server.leftovers


@pytest.mark.parametrize(
    "login",
    [
        "printf 'no newline'; printf 'none here' >&2",
        "trap 'echo after; echo after >&2; exit 0' EXIT",
        'echo "$BASH_EXECUTION_STRING"; head -c 200000 /dev/zero >&2',
    ],
    ids=["no final newline", "after the command", "the command itself"],
)
def test_the_output_of_a_login_is_not_data(ssh_server, ssh_config, tmp_path, login):
    ssh_server.set_login(login)
    (file := tmp_path / "file").write_bytes(os.urandom(300_000))
    lines: list[str] = []
    with open_hosts("u") as hosts:
        (host := hosts["a"]).connect()
        assert host.run("echo first; printf last >&2; exit 3", say=lines.append) == 3
        host.upload(file, "/run/copy")
        assert b"".join(host.read_file("/run/copy")) == file.read_bytes()
        assert not list(host.read_file("/run/missing"))
    assert lines == ["first", "last"]
    with open_access("user: u") as access:
        assert access.run_on_members(["a"], ("printf", "data")) == {"a": "data"}
        assert access.run_on_members(["a"], ("false",)) == {}


def test_a_warning_of_sudo_is_not_data(ssh_server, ssh_config):
    hosts_file, lines = ssh_server.folder / "etc/hosts", []
    names = hosts_file.read_text()
    ssh_server.allow_sudo("NOPASSWD:", "Defaults fqdn")
    hosts_file.write_text("")
    try:
        assert not_prose("unable to resolve host") in ssh_server.run("sudo", "true").stderr
        with open_hosts("u") as hosts:
            hosts["a"].connect()
            assert hosts["a"].run("echo data", say=lines.append) == 0
    finally:
        hosts_file.write_text(names)
    assert lines == ["data"]


def test_sudo_needs_to_allow_only_the_shell(ssh_server, ssh_config):
    (ssh_server.folder / "etc/sudoers").write_text("u ALL=(root) NOPASSWD: /usr/bin/sh -c *\n")
    with open_hosts("u") as hosts:
        hosts["a"].connect()
        assert b"".join(hosts["a"].read_file("/etc/shadow")).startswith(b"root:")


def test_sudo_with_noexec_is_named(ssh_server, ssh_config):
    ssh_server.allow_sudo("NOPASSWD: NOEXEC:")
    with open_hosts("u") as hosts, pytest.raises(SshError) as caught:
        hosts["a"].connect()
    assert "!noexec" in caught.value.problems[0].hint


def test_a_file_arrives_whole_if_sudo_logs_it(ssh_server, ssh_config):
    """sudo drops the output that a slow reader has not taken when the program ends."""
    ssh_server.allow_sudo("NOPASSWD:", "Defaults log_input, log_output, !compress_io")
    (ssh_server.folder / "run/large").write_bytes(content := os.urandom(8_000_000))
    with open_hosts("u") as hosts:
        hosts["a"].connect()
        for _ in range(5):
            assert b"".join(hosts["a"].read_file("/run/large")) == content


def test_too_many_keys_are_named(ssh_config, tmp_path):
    for number in range(7):
        create_key(tmp_path / f"other-{number}")
    others = "".join(f"IdentityFile {tmp_path}/other-{number}\n" for number in range(7))
    ssh_config.write_text(others + ssh_config.read_text())
    with open_hosts() as hosts, pytest.raises(SshError) as caught:
        hosts["a"].connect()
    assert "IdentitiesOnly" in caught.value.problems[0].hint


def test_only_one_run_at_a_time(ssh_config):
    with open_hosts() as first:
        first["a"].connect()
        with open_hosts() as second, pytest.raises(SshError, match="locked by o'hara@laptop"):
            second["a"].connect()
    with open_hosts() as third:
        third["a"].connect()


def test_a_comparison_is_awaited(ssh_config):
    reader = describe_owner("night", NOW, only_reads=True)
    with open_hosts(owner=reader) as first, open_hosts() as second:
        first["a"].connect()
        second["a"].connect(lambda _: first["a"].close())
        assert second["a"].run("true") == 0


def test_a_script_survives_its_connection(ssh_server, ssh_config, tmp_path):
    """Until it has ended, no other run can lock the member."""
    go, done = (ssh_server.folder / "run" / name for name in ("go", "done"))
    wait = "until [ -e /run/go ]; do sleep 0.2; done"
    folder = write_script(tmp_path, f"echo started; {wait}; echo on; touch /run/done")
    with open_hosts() as hosts:
        host = hosts["a"]
        host.connect()

        def kill(line: str) -> None:
            host._connection.close()

        assert host.run_script(folder, ("sh", "apply.sh"), kill) == LOST
        messages: list[str] = []

        def finish_script(message: str) -> None:
            messages.append(message)
            go.touch()

        host.connect(finish_script)
        assert messages == ["waiting for an interrupted run's script to finish"]
        assert done.exists()
        assert not ssh_server.leftovers


def test_the_wait_for_a_hanging_script_ends(ssh_server, ssh_config, monkeypatch):
    monkeypatch.setattr("imagegen.rollout.hosts.SCRIPT_TIMEOUT", 1)
    with (ssh_server.folder / "run/imagegen-script.lock").open("a") as script_lock:
        fcntl.flock(script_lock, fcntl.LOCK_EX)
        with open_hosts() as hosts, pytest.raises(SshError, match="has not ended within 1 s"):
            hosts["a"].connect()


def test_a_wrong_host_key_is_rejected(ssh_server, ssh_config, tmp_path):
    (ssh_config.parent / "known").write_text(f"{ADDRESS} {create_key(tmp_path / 'other')}")
    with open_hosts() as hosts, pytest.raises(SshError, match="host key") as caught:
        hosts["a"].connect()
    assert f"ssh-keygen -R {ADDRESS}" in caught.value.problems[0].hint


def test_a_login_that_hangs_has_a_time_limit(ssh_server, ssh_config, monkeypatch):
    monkeypatch.setattr("imagegen.rollout.hosts.LOGIN_TIMEOUT", 3)
    hook = ssh_server.folder / "etc/ssh/sshrc"
    hook.write_text("while [ -e /etc/ssh/sshrc ]; do sleep 0.2; done\n")
    try:
        with open_hosts() as hosts, pytest.raises(SshError, match="did not complete within 3 s"):
            hosts["a"].connect()
    finally:
        hook.unlink()


def test_the_lock_of_an_own_run_that_has_ended_is_awaited(ssh_config):
    """The member holds the lock for a while if the operator's machine has lost its network."""
    ended = subprocess.Popen(["true"])
    ended.wait()
    messages, owner = [], "me@laptop (process {}) since now".format
    with open_hosts(owner=owner(ended.pid)) as lost, open_hosts(owner=owner(os.getpid())) as again:
        lost["a"].connect()
        again["a"].connect(lambda message: (messages.append(message), lost["a"].close()))
    assert "your interrupted run" in messages[0]


def test_sudo_that_asks_for_a_password(ssh_server, ssh_config):
    ssh_server.allow_sudo("")
    with (
        open_hosts("u") as hosts,
        pytest.raises(SshError, match=not_prose("password is required")) as caught,
    ):
        hosts["a"].connect()
    assert "terminal" in caught.value.problems[0].hint


def test_ssh_asks_for_a_password_once(ssh_server, ssh_config, tmp_path, monkeypatch):
    ssh_config.write_text(ssh_config.read_text() + "PubkeyAuthentication no\n")
    asked, program = tmp_path / "asked", tmp_path / "ask"
    program.write_text(f'#!/bin/sh\necho "$1" >>{asked}\necho {PASSWORD}\n')
    program.chmod(0o755)
    monkeypatch.setenv("SSH_ASKPASS", str(program))
    monkeypatch.setenv("SSH_ASKPASS_REQUIRE", "force")
    with open_hosts("u", Typist("unused")) as hosts:
        hosts["a"].connect()
        assert hosts["a"].run("true") == 0
    assert len(asked.read_text().splitlines()) == 1
    program.write_text("#!/bin/sh\necho wrong\n")
    with open_hosts("u", Typist("unused")) as hosts, pytest.raises(SshError, match="denied"):
        hosts["a"].connect()
    with open_hosts("u") as hosts, pytest.raises(SshError, match="denied"):
        hosts["a"].connect()


def test_sudo_that_requires_a_terminal(ssh_server, ssh_config):
    ssh_server.allow_sudo("NOPASSWD:", "Defaults requiretty")
    with open_hosts("u") as hosts, pytest.raises(SshError, match="tty") as caught:
        hosts["a"].connect()
    assert "Defaults:u !requiretty" in caught.value.problems[0].hint


@pytest.mark.parametrize("user", ["unknown", "disabled"])
def test_a_wrong_user_is_told_the_setting_at_once(ssh_config, user):
    with open_hosts(user) as hosts, pytest.raises(SshError) as caught:
        hosts["a"].connect()
    [problem] = caught.value.problems
    assert not isinstance(caught.value, NotUpError)
    assert user in problem.what
    assert all(word in problem.hint for word in ("ssh.user", "debian", "ubuntu"))


def test_an_account_without_a_shell_is_not_blamed_on_its_missing_home(ssh_config):
    with open_hosts("service") as hosts, pytest.raises(SshError, match="not available") as caught:
        hosts["a"].connect()
    assert not isinstance(caught.value, NotUpError)
    assert "ssh.user" in caught.value.problems[0].hint


def test_forwardings_in_the_configuration_have_no_effect(ssh_server, ssh_config):
    ssh_config.write_text(f"{ssh_config.read_text()}LocalForward 12379 127.0.0.1:2379\n")
    with open_hosts() as hosts:
        hosts["a"].connect()
        assert hosts["a"].run("true") == 0
        assert ":12379" not in ssh_server.run("ss", "-ltn").stdout


def test_the_password_for_sudo_does_not_reach_the_data(ssh_server, ssh_config, tmp_path):
    """Not even if sudo stops asking for it."""
    ssh_server.allow_sudo("")
    (file := tmp_path / "file").write_bytes(os.urandom(3_000_000))
    with open_hosts("u", Typist("mistyped", PASSWORD)) as hosts:
        hosts["a"].connect()
        assert PASSWORD not in ssh_server.run("ps", "-eo", "args").stdout.replace(
            f"u:{PASSWORD}", ""
        )
        for tag in ("", "NOPASSWD:"):
            ssh_server.allow_sudo(tag)
            hosts["a"].upload(file, "/run/copy")
            assert b"".join(hosts["a"].read_file("/run/copy")) == file.read_bytes()


@pytest.mark.parametrize(
    ("typed", "found"), [([PASSWORD], PASSWORD.encode()), (["wrong", "wrong"], None)]
)
def test_further_members_do_not_ask_for_sudo_again(ssh_server, ssh_config, typed, found):
    ssh_server.allow_sudo("")
    sudo = SudoPassword(operator := Typist(*typed, "unused"))
    with open_access("user: u") as access:
        (connection := access.get_connection("a")).open()
        assert [sudo.find_for(connection) for _ in range(3)] == [found] * 3
    assert operator.answers == ["unused"]
