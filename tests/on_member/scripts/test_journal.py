"""Which line of etcd's log explains its exit."""

import pytest

from imagegen.on_member.scripts import journal


@pytest.mark.parametrize(
    ("log", "reason"),
    [
        ("", "etcd logged no message"),
        ("first\n[1]\n{}\nlast", "last"),
        ("panic: old\npanic: new\ngoroutine 1", "panic: new"),
        (
            '{"level": "fatal", "msg": "write", "error": "no space left"}\nbye',
            "write: no space left (free up data disk space)",
        ),
    ],
)
def test_the_last_fatal_message_or_else_the_last_line(monkeypatch, log, reason):
    monkeypatch.setattr(journal, "run_program", lambda *_: (0, log))
    assert journal.explain_exit("1") == reason
