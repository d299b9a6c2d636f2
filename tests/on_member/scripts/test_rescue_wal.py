"""Test `rescue_wal`; tests/real_etcd/test_recovery.py has the WAL of real etcd."""

from __future__ import annotations

from pathlib import Path

import pytest

from imagegen.on_member.common.protobuf import read_fields
from imagegen.on_member.scripts.rescue_wal import (
    commit_all_entries,
    update_checksum,
)
from imagegen.on_member.scripts.wal import ENTRY, read_records
from tests.on_member.scripts.wal_records import TERM, VOTE, entry, format_wal, state


def test_the_checksum_is_crc_32c() -> None:
    assert update_checksum(update_checksum(0, b"1234"), b"56789") == 0xE3069283


@pytest.mark.parametrize(
    ("log", "commit"),
    [
        (format_wal(entry(1), state(1)), 1),
        (format_wal(entry(1), entry(2), state(1)), 2),
        (format_wal(entry(1), state(1), entry(2), entry(3)), 3),
        (format_wal(entry(1), state(1), entry(2), entry(3), entry(2)), 2),
        (format_wal(entry(1), state(1), entry(2), entry(3)).replace(b"put 3", bytes(5)), 2),
        (format_wal(entry(1), state(1), entry(2)) + b"\x08" + bytes(7) + b"\xff" * 8, 2),
    ],
    ids=["committed", "before", "after", "overwritten", "torn", "unreadable"],
)
def test_the_last_intact_entry_is_committed(tmp_path: Path, log: bytes, commit: int) -> None:
    path = tmp_path / "0.wal"
    path.write_bytes(log + bytes(512))
    commit_all_entries(path)
    *_, (kind, data) = read_records(path)
    assert (kind, read_fields(data)) == state(commit)


def test_the_term_is_not_older_than_the_last_entry(tmp_path: Path) -> None:
    path = tmp_path / "0.wal"
    path.write_bytes(format_wal(entry(1), state(1), (ENTRY, {2: TERM + 1, 3: 2})))
    commit_all_entries(path)
    *_, (_, data) = read_records(path)
    assert read_fields(data) == {1: TERM + 1, 2: VOTE, 3: 2}
