"""imagegen.on_member.rescue_wal; tests/real_etcd/test_recovery.py has the WAL of real etcd."""

from __future__ import annotations

from pathlib import Path

import pytest

from imagegen.on_member.rescue_wal import (
    HARD_STATE,
    commit_all_entries,
    encode_fields,
    update_checksum,
)
from imagegen.on_member.wal import ENTRY, read_fields, read_records

TERM, VOTE = 2, 2**63 + 5


def format_wal(*records: tuple[int, dict[int, int | bytes]]) -> bytes:
    log, checksum = b"", 0
    for kind, fields in records:
        data = encode_fields(fields)
        checksum = update_checksum(checksum, data)
        record = encode_fields({1: kind, 2: checksum, 3: data})
        log += len(record).to_bytes(8, "little") + record
    return log


def entry(index: int) -> tuple[int, dict[int, int | bytes]]:
    return ENTRY, {2: TERM, 3: index, 4: b"put %d" % index}


def state(commit: int) -> tuple[int, dict[int, int | bytes]]:
    return HARD_STATE, {1: TERM, 2: VOTE, 3: commit}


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
