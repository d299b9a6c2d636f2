"""Which way MemberAccess takes to a port. test_member_access.py has a real sshd."""

from contextlib import nullcontext
from threading import Event
from unittest.mock import MagicMock, Mock

import pytest

from imagegen.ssh import member_access
from imagegen.ssh.machines import MemberMachine
from imagegen.ssh.member_access import MemberAccess
from imagegen.ssh.ssh_connection import NoForwardingError
from imagegen.ssh.ssh_errors import NotUpError, SshError
from imagegen.ssh.ssh_login import SshLogin
from tests.harness.waiting import eventually


class Network:
    """The machines a and b. At first their ports are blocked, and their logins work."""

    def __init__(self):
        self.direct, self.operator = MagicMock(side_effect=TimeoutError), Mock()
        state = {"is_open": True, "has_failed": False, "is_logging_in": False, "jump": None}
        self.logins = {name: MagicMock(**state) for name in "ab"}
        machines = [
            MemberMachine(
                name=name, login=SshLogin(host=name), endpoints=((name, 2379),), own_host="inner"
            )
            for name in "ab"
        ]
        self.access = MemberAccess(machines, self.operator)

    def fail_login(self, name, error):
        self.logins[name].configure_mock(is_open=False, has_failed=True)
        self.logins[name].explain_failure.return_value = error("cannot log in", where=name)


@pytest.fixture
def network(monkeypatch):
    network = Network()
    monkeypatch.setattr(SshLogin, "settings", {})
    monkeypatch.setattr(member_access, "HEAD_START", 60)  # a busy machine delays the threads
    monkeypatch.setattr(member_access, "dial_directly", network.direct)
    monkeypatch.setattr(member_access, "SshConnection", lambda name, *_, **__: network.logins[name])
    with network.access:
        yield network


def test_reachable_ports_need_no_login(network):
    network.direct.side_effect = None
    network.access.prepare()
    assert network.access.dial(("a", 2379), 1) is network.direct.return_value
    network.logins["a"].open_in_background.assert_not_called()


def test_a_blocked_port_is_reached_from_its_own_machine_or_else_from_another(network):
    network.access.prepare()
    network.access.dial(("a", 2379), 1)
    network.fail_login("a", SshError)
    network.access.dial(("a", 2379), 1)
    network.logins["a"].dial.assert_called_once_with(("inner", 2379), 1)
    network.logins["b"].dial.assert_called_once_with(("a", 2379), 1)


def test_a_direct_check_that_hangs_does_not_delay_the_logins(network, monkeypatch):
    has_logged_in, waits = Event(), []

    def hang(*_):
        waits.append(has_logged_in.wait(20))
        raise TimeoutError

    monkeypatch.setattr(member_access, "HEAD_START", 0.01)
    network.direct.side_effect = hang
    network.logins["a"].open_in_background.side_effect = has_logged_in.set
    network.access.prepare()
    eventually(lambda: len(waits) == 2, "both checks end")
    assert all(waits)


def test_only_the_first_request_waits_for_the_logins(network):
    for _ in range(3):
        network.access.prepare()
    network.logins["a"].wait.assert_called_once()


@pytest.mark.parametrize(
    ("names", "error", "warned"),
    [("a", SshError, "a"), ("a", NotUpError, ""), ("ab", NotUpError, "ab")],
)
def test_a_failed_login_is_one_warning_unless_only_that_machine_is_down(
    network, names, error, warned
):
    for name in names:
        network.fail_login(name, error)
    for _ in range(2):
        network.access.prepare()
    assert [call.args[0].where for call in network.operator.warn.call_args_list] == list(warned)


@pytest.mark.parametrize(
    ("names", "is_running", "fails"), [("ab", True, True), ("a", True, False), ("ab", False, False)]
)
def test_sshd_is_blamed_only_if_it_blocks_every_way_to_a_running_etcd(
    network, names, is_running, fails
):
    for login in map(network.logins.get, names):
        login.allows_forwarding.return_value, login.succeeds.return_value = False, is_running
        login.dial.side_effect = NoForwardingError
    with pytest.raises(SshError, match="port 2379 is unreachable") if fails else nullcontext():
        network.access.prepare()


def test_forwarding_is_not_tested_on_a_machine_without_a_login(network):
    network.fail_login("a", SshError)
    network.access.prepare()
    network.logins["a"].allows_forwarding.assert_not_called()
    network.logins["b"].allows_forwarding.assert_called_once()


def test_only_the_outputs_of_successful_commands_are_returned(network):
    network.logins["a"].run.return_value, network.logins["b"].run.return_value = "", None
    assert network.access.run_on_members("ab", ["true"]) == {"a": ""}
    network.fail_login("a", SshError)
    assert network.access.run_on_members("ab", ["true"]) == {}
