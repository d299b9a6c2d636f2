"""Which of etcd's refusals end a change of its members."""

from contextlib import nullcontext
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.client.client import Caller
from imagegen.client.errors import DeniedError, RefusedError
from imagegen.rollout.executor import MembershipExecutor


@pytest.fixture
def etcd():
    return Mock()


@pytest.fixture
def executor(etcd, monkeypatch):
    monkeypatch.setattr(Caller, "connect", lambda *_: nullcontext(etcd))
    caller = Caller(Path(), Path(), Path(), clock=Mock(now=count().__next__))
    return MembershipExecutor(Path(), lambda _: caller, Mock())


@pytest.mark.parametrize("seconds", [6, 100])
def test_new_connections_get_some_seconds_to_settle(executor, etcd, seconds):
    etcd.promote_member.side_effect = [
        *[RefusedError("unhealthy cluster", where="a")] * seconds,
        None,
    ]
    with pytest.raises(RefusedError) if seconds > 30 else nullcontext():
        assert executor.promote("a", 7)


def test_a_missing_member_counts_as_removed_but_a_missing_user_does_not(executor, etcd):
    etcd.remove_member.side_effect = RefusedError("member not found", where="a")
    executor.remove(Mock(), 7)
    etcd.remove_member.side_effect = DeniedError("user not found", where="a")
    with pytest.raises(DeniedError):
        executor.remove(Mock(), 7)
    executor.say.assert_called_once_with("removed member 7")


def test_a_new_leader_is_awaited(executor, etcd):
    etcd.fetch_status.side_effect = [Mock(leader=number) for number in (1, 0, 2)]
    executor.move_leader(Mock(leader=1, urls={1: "a", 2: "b"}), 2)
    assert etcd.fetch_status.call_count == 3
