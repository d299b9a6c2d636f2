"""Test imagegen.on_member.scripts.wal: the entries in etcd's log that a release cannot read."""

from __future__ import annotations

import pytest

from imagegen.etcd.versions import Version, may_reject_old_log
from imagegen.on_member.common.system import parse_version
from imagegen.on_member.scripts.wal import check_entry

ATTRIBUTES = ("PUT", "/0/members/b71f75320dc06a6c/attributes")
VERSION = ("PUT", "/0/version")
HEALTH_CHECK = ("QGET", "/0/members")


def encode_v2_request(method: str, path: str) -> bytes:
    """Encode fields 2 and 3 of a v2 request, as etcd 3.4 and 3.5 write it."""
    return b"".join(
        bytes([number << 3 | 2, len(text)]) + text.encode()
        for number, text in ((2, method), (3, path))
    )


@pytest.mark.parametrize(
    ("release", "unreadable"),
    [
        ("3.5.36", []),
        ("3.6.17", [HEALTH_CHECK]),
        ("3.7.0", [ATTRIBUTES, VERSION, HEALTH_CHECK]),
        ("3.7.3", [ATTRIBUTES, VERSION, HEALTH_CHECK]),
        ("3.7.4", [HEALTH_CHECK]),
        ("3.8.0", [HEALTH_CHECK]),
    ],
)
def test_requests_that_need_a_snapshot_before_an_upgrade(release, unreadable):
    """etcd 3.7.4 reads what every 3.6 has read, so this upgrade needs no snapshot."""
    for request in (ATTRIBUTES, VERSION, HEALTH_CHECK):
        entry = {4: encode_v2_request(*request)}
        reason = check_entry(entry, parse_version(release))
        assert reason == (" ".join(request) if request in unreadable else "")


def test_new_machines_may_fail_with_the_log_of_older_members():
    releases = ("3.5.36", "3.6.0", "3.6.17", "3.7.3", "3.7.4", "3.8.0")
    assert [text for text in releases if may_reject_old_log(Version.parse(text))] == [
        *("3.6.0", "3.6.17", "3.7.3"),
    ]
