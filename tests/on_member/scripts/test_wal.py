"""Test imagegen.on_member.scripts.wal: the entries in etcd's log that a release cannot read."""

from unittest.mock import Mock

import pytest

from imagegen.etcd.versions import Version, may_reject_old_log
from imagegen.on_member.common.system import parse_version
from imagegen.on_member.scripts.rescue_wal import encode_fields, encode_record
from imagegen.on_member.scripts.upgrade_wal import can_read_wal
from imagegen.on_member.scripts.wal import (
    ENTRY,
    SNAPSHOT,
    check_entry,
    find_unreadable,
    split_records,
)
from tests.on_member.scripts.wal_records import format_wal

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


@pytest.fixture
def config(tmp_path):
    """Return a member whose entry 16 is a health check."""
    for name in ("snap", "wal"):
        (tmp_path / "member" / name).mkdir(parents=True)
    request = (ENTRY, {3: 16, 4: encode_v2_request(*HEALTH_CHECK)})
    log = format_wal((SNAPSHOT, {1: 15}), request, (SNAPSHOT, {1: 16}))
    (tmp_path / "member/wal/0.wal").write_bytes(log)
    return {"data_dir": str(tmp_path), "wal_dir": ""}


@pytest.mark.parametrize(("index", "is_readable"), [(15, False), (16, True), (17, False)])
def test_only_a_recorded_snapshot_with_a_file_hides_an_entry(config, tmp_path, index, is_readable):
    (tmp_path / f"member/snap/2-{index:x}.snap").touch()
    assert find_unreadable(config, "3.6.17") == ("" if is_readable else "QGET /0/members")


def test_a_wal_that_cannot_be_checked_needs_one_snapshot(config, tmp_path):
    (tmp_path / "member/wal/1.wal").mkdir()
    assert not can_read_wal(Mock(config=config), "3.6.17")
    assert can_read_wal(Mock(config=config), "3.6.17", after_snapshot=True)


def test_only_3_5_would_repeat_a_membership_change():
    assert [bool(check_entry({1: 1}, (3, minor, 9))) for minor in (5, 6)] == [True, False]


def test_a_v2_request_is_found_inside_a_v3_request():
    outer = encode_fields({2: encode_v2_request(*HEALTH_CHECK)})
    assert check_entry({4: outer}, (3, 6, 0)) == "QGET /0/members"
    assert check_entry({4: encode_fields({4: b"a put"})}, (3, 6, 0)) == ""


@pytest.mark.parametrize("size", range(8))
def test_records_are_padded_and_an_incomplete_one_is_skipped(size):
    record, fields = encode_record(ENTRY, 7, bytes(size)), {1: ENTRY, 2: 7, 3: bytes(size)}
    assert len(record) % 8 == 0
    log = 2 * record + record[:10]
    assert list(split_records(log)) == [(fields, len(record)), (fields, 2 * len(record))]
