"""When a login is repeated, and how it fails. test_member_access.py has a real sshd."""

import os
from contextlib import closing
from unittest.mock import Mock

import pytest

from imagegen.ssh import ssh_connection
from imagegen.ssh.ssh_connection import NoForwardingError, SshConnection
from imagegen.ssh.ssh_errors import NotUpError, SshError
from imagegen.ssh.ssh_login import SshLogin
from imagegen.ssh.tunnel import TunnelRefusedError
from tests.harness.namespaces.ssh_server import Typist

#: A login fails with $FAILURE unless it may ask. Commands run on this machine.
SSH = """#!/bin/sh
control=${1#-S}
case $* in
-G*) ;;
*-Oexit*) rm -f "$control" ;;
*ControlMaster=yes*)
  echo >>"$control.logins"
  case $* in *BatchMode*) [ -z "$FAILURE" ] || { echo "$FAILURE"; exit 255; } ;; esac
  touch "$control"
  while [ -e "$control" ]; do sleep 0.02; done ;;
*) for command; do :; done; exec sh -c "$command" ;;
esac
"""


@pytest.fixture
def operator():
    return Typist()


@pytest.fixture
def connection(operator, tmp_path, monkeypatch):
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    with closing(SshConnection("a", SshLogin(host="a"), tmp_path / "a", operator)) as connection:
        yield connection


def count_logins(folder):
    return len((folder / "a.logins").read_text())


def test_commands_share_one_login(connection, tmp_path):
    connection.open()
    connection.open_in_background()
    connection.open()
    assert connection.run(["cat"], b"input") == "input"
    assert (connection.succeeds(["true"]), connection.succeeds(["false"])) == (True, False)
    assert (connection.has_failed, count_logins(tmp_path)) == (False, 1)


@pytest.mark.parametrize(
    ("reason", "error", "logins"),
    [("Connection refused", NotUpError, 2), ("Permission denied", SshError, 1)],
)
def test_only_a_machine_that_may_be_booting_is_tried_again(
    connection, tmp_path, monkeypatch, reason, error, logins
):
    monkeypatch.setenv("FAILURE", f"a banner\n{reason}\nDisconnected from a")
    for _ in range(2):
        with pytest.raises(SshError, match=reason) as caught:
            connection.open()
    assert (caught.type, count_logins(tmp_path)) == (error, logins)


def test_a_user_who_was_accepted_is_tried_again_after_a_reboot(connection, monkeypatch):
    connection.open()
    connection.close()
    monkeypatch.setenv("FAILURE", "Permission denied")
    with pytest.raises(SshError):
        connection.open()
    monkeypatch.delenv("FAILURE")
    connection.open()
    assert connection.is_open


def test_the_operator_may_accept_an_unknown_host_key_but_not_a_changed_one(
    connection, operator, monkeypatch
):
    operator.answers = ["yes"]
    monkeypatch.setenv("FAILURE", "HOST IDENTIFICATION HAS CHANGED\nHost key verification failed")
    with pytest.raises(SshError, match="host key has changed"):
        connection.open()
    monkeypatch.setenv("FAILURE", "Host key verification failed")
    connection.open()
    assert connection.is_open


@pytest.mark.parametrize(
    ("reason", "error"),
    [
        ("administratively prohibited", NoForwardingError),
        ("connect failed: Connection refused", ConnectionRefusedError),
        ("connect failed: No route to host", OSError),
    ],
)
def test_a_tunnel_fails_for_the_last_reason_in_the_log(
    connection, tmp_path, monkeypatch, reason, error
):
    connection.open()
    (tmp_path / "a.log").write_text(f"open failed: an earlier one\nopen failed: {reason}\n")
    monkeypatch.setattr(ssh_connection, "open_tunnel", Mock(side_effect=TunnelRefusedError))
    with pytest.raises(error) as caught:
        connection.dial(("a", 2379), 1)
    assert caught.type is error
    assert connection.allows_forwarding(("a", 2379), 1) is (error is not NoForwardingError)


def test_a_jump_host_is_blamed_for_its_own_failure(connection, operator, tmp_path, monkeypatch):
    behind = SshConnection("b", SshLogin(host="b"), tmp_path / "b", operator, jump=connection)
    monkeypatch.setenv("FAILURE", "Connection refused")
    with closing(behind):
        behind.open_in_background()
        connection.wait()
        assert (connection.has_failed, behind.has_failed) == (True, False)
        assert behind.explain_failure().problems[0].where == "a"
        monkeypatch.setenv("FAILURE", "")
        connection.open()
        monkeypatch.setenv("FAILURE", "Session open refused by peer")
        with pytest.raises(SshError, match="a cannot connect to it"):
            behind.open()
