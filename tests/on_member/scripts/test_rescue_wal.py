"""Test `rescue_wal`; tests/real_etcd/test_recovery.py has the WAL of real etcd."""

from pathlib import Path

import pytest

from imagegen.on_member.common.protobuf import read_fields
from imagegen.on_member.scripts.rescue_wal import (
    HARD_STATE,
    commit_all_entries,
    find_last_entry,
    join_without_snapshots,
    list_records,
    update_checksum,
)
from imagegen.on_member.scripts.wal import ENTRY, SNAPSHOT, read_records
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


def write_files(folder, *logs):
    for number, records in enumerate(logs):
        (folder / f"{number}.wal").write_bytes(format_wal(*records))
    return sorted(folder.glob("*.wal"))


def read_with_checksums(log):
    return [record for record, _ in list_records(log)]


@pytest.mark.parametrize(
    ("records", "added"),
    [([state(1), entry(2)], [state(2)]), ([entry(1), state(1)], []), ([entry(1)], [])],
)
def test_a_missing_commit_continues_the_checksums(tmp_path, records, added):
    [path] = write_files(tmp_path, records)
    commit_all_entries(path)
    expected = format_wal(*records, *added)
    assert read_with_checksums(path.read_bytes()) == read_with_checksums(expected)


@pytest.mark.parametrize(
    ("logs", "position"),
    [
        ([[state(1)]], (0, 0)),
        ([[entry(6), entry(7)], [state(5)]], (TERM, 7)),
        ([[entry(7)], [entry(8), (SNAPSHOT, {1: 5, 2: TERM})]], (TERM, 8)),
        ([[entry(7), (SNAPSHOT, {1: 90, 2: 4})]], (4, 90)),
    ],
)
def test_a_log_ends_at_its_last_entry_or_a_later_snapshot(tmp_path, logs, position):
    assert find_last_entry(write_files(tmp_path, *logs)) == position


def test_a_joined_wal_has_one_header_and_only_the_empty_snapshot(tmp_path):
    header = [(4, {}), (1, {1: 7, 2: 8})]  # the earlier files' checksum, and the IDs
    first, snapshot = [*header, (SNAPSHOT, {}), entry(1)], (SNAPSHOT, {1: 1, 2: TERM})
    paths, joined = write_files(tmp_path, first, [*header, snapshot, entry(2)]), tmp_path / "joined"
    assert join_without_snapshots(paths, joined)
    expected = format_wal(*first, entry(2))
    assert read_with_checksums(joined.read_bytes()) == read_with_checksums(expected)


@pytest.mark.parametrize(
    "records",
    [[state(0)], [entry(2)], [entry(1), entry(3)], [entry(1), (SNAPSHOT, {1: 2, 2: TERM})]],
)
def test_a_history_with_a_gap_is_not_joined(tmp_path, records):
    assert not join_without_snapshots(write_files(tmp_path, records), tmp_path / "joined")


def test_a_member_that_has_not_voted_gets_no_vote(tmp_path):
    [path] = write_files(tmp_path, [(HARD_STATE, {1: TERM}), entry(1)])
    commit_all_entries(path)
    *_, (_, data) = read_records(path)
    assert read_fields(data) == {1: TERM, 2: 0, 3: 1}
