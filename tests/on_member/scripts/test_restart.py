"""Test imagegen.on_member.scripts.restart."""

import pytest

from imagegen.on_member.scripts import restart


@pytest.mark.parametrize(("detail", "is_waiting"), [("start", True), ("auto-restart", False)])
def test_an_etcd_that_keeps_exiting_is_not_waiting_for_the_others(detail, is_waiting, monkeypatch):
    properties = {"ActiveState": "activating", "SubState": detail}
    monkeypatch.setattr(restart, "read_etcd_property", properties.get)
    monkeypatch.setattr(restart, "has_any_quorum", lambda *_: False)
    assert restart.is_etcd_waiting({"peer_url": ""}, {}) is is_waiting
