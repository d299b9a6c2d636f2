"""What SshHost makes of a member's answers. test_ssh.py has a real sshd."""

import os
import shlex
import shutil
from contextlib import closing
from unittest.mock import Mock

import pytest

from imagegen.rollout.hosts import LOST, LockedError, SshHost
from imagegen.ssh.operator import MutingOperator
from imagegen.ssh.ssh_errors import SshError
from imagegen.ssh.sudo import SudoPassword
from tests.harness.namespaces.ssh_server import Typist, describe_cluster

OWNER = f"ann@laptop (process {os.getpid()})"
#: Prints what a script prints between the marks of the command in $0.
FRAME = """
    token=$(echo "$0" | sed -n 's/.*imagegen-begin "\\([0-9a-f]*\\)".*/\\1/p')
    printf 'no newline'; echo "imagegen-begin $token"; ({}); echo "imagegen-end $token $?"; echo bye
"""
answer = FRAME.format
READY = answer("echo imagegen-ready boot-1; exec cat")
BUSY = "echo 'imagegen-busy {}'"
NEEDS_PASSWORD = "echo 'sudo: a password is required' >&2; echo bye >&2"
REFUSING_SUDO = """shift; echo "Sorry, user ann is not allowed to execute '$*' as root on a." >&2"""
#: The program runs with its lock files in the current directory.
NOEXEC_SUDO = """sh -c "$(echo "$4" | sed s,/run/,,g)" """


def open_host(*scripts, typed=()):
    """Return a host at which these scripts answer, one for each command."""
    connection = Mock(login=Mock(settings={}, known_host="a"))
    connection.compose_command.side_effect = [("sh", "-c", script) for script in scripts]
    connection.succeeds = lambda _, data: data == b"right\n"
    [member] = describe_cluster("").members
    return closing(SshHost(member, connection, OWNER, SudoPassword(Typist(*typed))))


def test_programs_run_only_under_the_lock():
    lines = []
    with open_host(READY, answer("cat; exit 3"), answer("true"), "kill -9 $$") as host:
        assert host.run("program") == LOST
        host.connect()
        host.connect()
        assert host.run("program", b"in\x1bput", lines.append) == 3
        assert [host.run("program"), host.run("program")] == [0, LOST]
    assert (host.boot_id, lines) == ("boot-1", ["input"])


@pytest.mark.parametrize(
    "holder",
    [OWNER.replace("ann", "bob"), f"ann@laptop (process {os.getppid()})", "unknown"],
    ids=["another user", "another run", "unknown"],
)
def test_the_lock_of_another_run_is_an_error(holder):
    with open_host(answer(BUSY.format(holder))) as host, pytest.raises(LockedError) as caught:
        host.connect()
    assert caught.value.owner == holder


@pytest.mark.parametrize("holder", [OWNER, "ann@laptop (process 99999999)"], ids=["own", "ended"])
def test_the_lock_of_an_interrupted_run_is_awaited(holder):
    with open_host(answer(BUSY.format(holder)), READY) as host:
        host.connect()
    assert host.boot_id


def test_sudo_gets_the_password_that_it_has_accepted():
    lines = []
    with open_host(NEEDS_PASSWORD, READY, answer("head -n 1"), typed=("wrong", "right")) as host:
        host.connect()
        host.run("program", say=lines.append)
    assert lines == ["right"]


def test_tcsh_is_named():
    with open_host("""echo "Unmatched '''." >&2""") as host, pytest.raises(SshError) as caught:
        host.connect()
    assert "tcsh" in caught.value.problems[0].hint


def test_a_muted_operator_is_not_asked_for_a_password():
    connection = Mock(login=Mock(settings={}), succeeds=lambda _, data: data == b"right\n")
    operator = MutingOperator(Typist("right"))
    operator.is_muted = True
    assert not operator.can_answer()
    assert SudoPassword(operator).find_for(connection) is None
    operator.is_muted = False
    assert SudoPassword(operator).find_for(connection) == b"right"


def test_a_third_password_is_not_tried():
    with (
        open_host(NEEDS_PASSWORD, typed=("wrong", "wrong", "right")) as host,
        pytest.raises(SshError, match="password is incorrect"),
    ):
        host.connect()


def test_files_are_copied_and_a_failure_has_its_reason(tmp_path):
    (file := tmp_path / "file").write_text("data")
    scripts = ("grep -q data", "echo 4; printf back", "echo disk full; exit 1")
    with open_host(READY, *map(answer, scripts)) as host:
        host.connect()
        host.upload(file, "/file")
        assert list(host.read_file("/file")) == [b"back"]
        with pytest.raises(SshError, match="disk full"):
            host.upload(file, "/file")


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        (answer("echo 9; printf secret"), "arrived incomplete: 6 of 9 bytes"),
        (answer("echo 9; printf secret; kill -9 $$"), "arrived incomplete: 6 of 9 bytes"),
        (answer("echo 6; printf 'sec(hi)ret'"), "printed 4 bytes"),
        (answer("echo 9; printf secret; echo cat: I/O error >&2; false"), "cannot read .*I/O"),
        ("echo secret; echo 'sudo: a password is required' >&2; false", "password is required"),
    ],
    ids=["cut", "lost", "interleaved", "unreadable", "refused"],
)
def test_the_error_for_a_file_has_the_reason_but_not_the_content(script, reason):
    with open_host(READY, script) as host:
        host.connect()
        with pytest.raises(SshError, match=reason) as caught:
            list(host.read_file("/file"))
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("echo 'sudo: a password is required' >&2; false", "password is required"),
        (f"{{ {answer('echo result')} }} | sed /imagegen-end/,\\$d", "incomplete"),
    ],
    ids=["refused", "cut"],
)
def test_the_status_of_a_login_is_not_that_of_the_program(script, reason):
    with open_host(READY, script) as host:
        host.connect()
        with pytest.raises(SshError, match=reason):
            host.run("test -e /file")


@pytest.mark.parametrize(
    ("sudo", "reason", "remedy"),
    [
        (None, "sudo: not found", "Install sudo"),
        (REFUSING_SUDO, "Sorry, user ann is not allowed to execute '.*' as root", "Allow USER"),
        (NOEXEC_SUDO, "flock: Permission denied", "!noexec"),
    ],
    ids=["missing", "refusing", "noexec"],
)
def test_a_fault_of_sudo_is_not_a_lock(tmp_path, sudo, reason, remedy):
    for program in ("sh", "sed"):
        (tmp_path / program).symlink_to(shutil.which(program))
    (tmp_path / "flock").touch()  # it is not executable
    if sudo:
        (tmp_path / "sudo").write_text(f"#!/bin/sh\n{sudo}")
        (tmp_path / "sudo").chmod(0o755)
    folder = shlex.quote(str(tmp_path))
    with (
        open_host(f'cd {folder}; PATH={folder}; eval "$0"') as host,
        pytest.raises(SshError, match=reason) as caught,
    ):
        host.connect()
    assert remedy in caught.value.problems[0].hint
    assert "another user" not in caught.value.problems[0].hint
