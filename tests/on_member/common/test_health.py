"""First boot reports an alarm only if etcd's answer can mean one."""

import pytest

from imagegen.on_member.common import health


@pytest.mark.parametrize(
    ("answer", "alarm"),
    [
        (b'{"health":"false","reason":"ALARM NOSPACE"}', "NOSPACE"),
        (b'{"health":"false"}', "NOSPACE or CORRUPT"),
        (b'{"health":"false","reason":"RANGE ERROR:context deadline exceeded"}', ""),
        (b'{"health":"false","reason":"RAFT NO LEADER"}', ""),
    ],
)
def test_a_member_that_is_healthy_at_the_second_request(answer, alarm, monkeypatch):
    monkeypatch.setattr(health, "exchange", lambda *_: (503, answer, {}))
    monkeypatch.setattr(health, "get", lambda *_: {"health": "true"})
    assert health.get_alarm(None, {}) == alarm
