"""A founder admits clients only after authentication is on, or after the operator has said so."""

import json
from unittest.mock import Mock

import pytest

from imagegen.documents import guest
from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.common.paths import CLOSED, locate
from imagegen.on_member.firstboot import first_users, steps
from tests.on_member.firstboot.surroundings import read_result, write

RESTART = "systemctl restart --no-block etcd.service"


def describe_status(revision=1, users_revision=1):
    return json.dumps({"header": {"revision": revision}, "authRevision": users_revision})


@pytest.fixture
def etcdctl(config, programs, monkeypatch):
    """Let a closed etcd have a quorum, and return the replacement of its etcdctl."""
    config["first_users"] = {"operator": "system:admin"}
    programs.answer("etcdctl")
    programs.answer("systemctl show", (0, "ActiveState=active"))
    first_users.close_client_port(config)
    write(config, first_users.SOCKET)
    monkeypatch.setattr(first_users, "run_etcdctl", etcdctl := Mock())
    etcdctl.return_value = describe_status()
    return etcdctl


def list_commands(etcdctl):
    return [" ".join(call.args[1:]) for call in etcdctl.call_args_list]


def test_a_member_without_etcdctl_is_not_closed(config):
    first_users.close_client_port(config)
    assert not locate(config, CLOSED).exists()


def test_the_port_opens_after_authentication_is_on(config, progress, programs, etcdctl):
    assert "ETCD_LISTEN_CLIENT_URLS=unix://" in locate(config, CLOSED).read_text()
    steps.try_opening(config, progress)
    assert "user add --no-password -- system:admin" in list_commands(etcdctl)
    assert (list_commands(etcdctl)[-1], programs.calls[-1]) == ("auth enable", RESTART)
    assert not locate(config, CLOSED).exists()


@pytest.mark.parametrize(
    "answer",
    [
        describe_status(revision=2),
        describe_status(users_revision=first_users.LAST_AUTH_REVISION + 1),
        NotYetError("etcdserver: user name is empty"),
    ],
    ids=["has-data", "was-disabled", "is-enabled"],
)
def test_a_late_founder_changes_no_user(config, progress, programs, etcdctl, answer):
    etcdctl.side_effect = [answer]
    steps.try_opening(config, progress)
    assert (etcdctl.call_count, programs.calls[-1]) == (1, RESTART)


def test_a_founder_that_another_one_overtakes_opens_too(config, progress, programs, etcdctl):
    denied = NotYetError("etcdserver: user name is empty")
    etcdctl.side_effect = [describe_status(), denied, denied]
    steps.try_opening(config, progress)
    assert programs.calls[-1] == RESTART


def test_a_failure_keeps_the_port_closed_and_names_the_way_out(config, progress, programs, etcdctl):
    failure = NotYetError("user name not found")
    etcdctl.side_effect = [describe_status(), "", "", failure, describe_status()]
    steps.try_opening(config, progress)
    result = read_result(config)
    assert "user name not found" in result["reason"]
    assert f"rm {guest.CLOSED}" in result["hint"]
    assert RESTART not in programs.calls

    locate(config, CLOSED).unlink()
    steps.try_opening(config, progress)
    assert programs.calls[-1] == RESTART
