"""Prepare the copy of a WAL for a rescue, and mark all its entries as committed.

A follower saves an entry before the client gets its answer, but records the commit only with its
next entry. `etcd --force-new-cluster` discards entries without that record. After a power cut it
would lose the last acknowledged writes. Keeping them may also keep writes that were never
acknowledged, which clients must expect anyway.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

from imagegen.on_member.common.protobuf import read_fields
from imagegen.on_member.scripts.wal import ENTRY, SNAPSHOT, split_records

#: Types of records: the IDs of member and cluster; raft's term, vote and commit index; and the
#: checksum of the previous files.
METADATA, HARD_STATE, CHECKSUM = 1, 3, 4
CASTAGNOLI = 0x82F63B78
#: The fields of a record, and the position after it.
Record = tuple["dict[int, Any]", int]


def list_records(log: bytes) -> list[Record]:
    """Return the records of a WAL file up to the first one that is incomplete."""
    records: list[Record] = []
    with suppress(LookupError):  # a power cut has damaged the last record
        for item in split_records(log):
            records.append(item)
    return records


def list_final_records(log: bytes) -> list[Record]:
    """Return the records of the newest file. Those after its last state may be torn."""
    records = list_records(log)
    states = [number for number, (record, _) in enumerate(records) if record.get(1) == HARD_STATE]
    return records[: states[-1]] + take_intact_records(records[states[-1] :]) if states else records


def has_unread_data(path: Path) -> bool:
    """Tell whether the newest file has more than zeros after its last intact record."""
    log = path.read_bytes()
    records = list_final_records(log)
    return len(log.rstrip(b"\0")) > (records[-1][1] if records else 0)


def find_last_entry(paths: Sequence[Path]) -> tuple[int, int]:
    """Return the term and the index by which raft would compare this WAL with another one."""
    snapshot = 0, 0  # a member that has received one may not have an entry after it
    for path in reversed(paths):
        for record, _ in reversed(list_final_records(path.read_bytes())):
            fields = read_fields(record.get(3, b"")) if record.get(1) in (ENTRY, SNAPSHOT) else {}
            if record.get(1) == ENTRY:
                return max(snapshot, (fields.get(2, 0), fields.get(3, 0)))
            snapshot = max(snapshot, (fields.get(2, 0), fields.get(1, 0)))
    return snapshot


def join_without_snapshots(paths: Sequence[Path], target: Path) -> bool:
    """Write one WAL that etcd applies from its beginning, without a database.

    Return False if the files lack a part of the history. They do once etcd has deleted the oldest,
    and on a member that has started from a snapshot.
    """
    checksum = last_index = 0
    with target.open("wb") as joined:
        for path in paths:
            for record, _ in take_intact_records(list_records(path.read_bytes())):
                kind, data = record.get(1, 0), record.get(3, b"")
                fields = read_fields(data) if kind in (ENTRY, SNAPSHOT) else {}
                if kind == ENTRY and fields.get(3, 0) > last_index + 1:
                    return False
                # Only `snapshot restore` makes a snapshot in term 1, before the first election.
                if kind == SNAPSHOT and (fields.get(2) == 1 or fields.get(1, 0) > last_index):
                    return False
                last_index = fields.get(3, 0) if kind == ENTRY else last_index
                is_repeated = kind in (METADATA, CHECKSUM) and path != paths[0]
                if not is_repeated and not (kind == SNAPSHOT and fields.get(1)):
                    checksum = update_checksum(checksum, data)
                    joined.write(encode_record(kind, checksum, data))
    return last_index > 0


def commit_all_entries(path: Path) -> None:
    """Append a record to the newest WAL file that commits its last intact entry."""
    records = list_final_records(path.read_bytes())
    states = [record for record, _ in records if record.get(1) == HARD_STATE]
    if not states:
        return
    state = read_fields(states[-1].get(3, b""))
    entries = (record.get(3, b"") for record, _ in reversed(records) if record.get(1) == ENTRY)
    last = read_fields(next(entries, b""))
    if last.get(3, 0) <= state.get(3, 0):
        return
    term = max(state.get(1, 0), last.get(2, 0))
    data = encode_fields({1: term, 2: state.get(2, 0), 3: last[3]})
    previous, end = records[-1]
    with path.open("r+b") as file:
        file.seek(end)
        file.write(encode_record(HARD_STATE, update_checksum(previous.get(2, 0), data), data))
        file.truncate()


def encode_record(kind: int, checksum: int, data: bytes) -> bytes:
    """Return a record with its length."""
    record = encode_fields({1: kind, 2: checksum, 3: data})
    # Records have a multiple of 8 bytes. The highest byte of the length has the number to fill.
    padding = -len(record) % 8
    head = len(record) | ((128 | padding) << 56 if padding else 0)
    return head.to_bytes(8, "little") + record + bytes(padding)


def take_intact_records(records: list[Record]) -> list[Record]:
    """Return the first record, and those after it until one has a wrong checksum."""
    intact = records[:1]
    for record, end in records[1:]:
        data = record.get(3, b"")
        expected = intact[-1][0].get(2, 0)
        if not isinstance(data, bytes) or record.get(2, 0) != update_checksum(expected, data):
            break
        intact.append((record, end))
    return intact


def update_checksum(checksum: int, data: bytes) -> int:
    """Continue a CRC-32C with more data. Each record's checksum covers all earlier ones."""
    table, checksum = compute_checksum_table(), checksum ^ 0xFFFFFFFF
    for byte in data:
        checksum = table[(checksum ^ byte) & 255] ^ checksum >> 8
    return checksum ^ 0xFFFFFFFF


@cache
def compute_checksum_table() -> list[int]:
    """Return the CRC-32C of each byte."""
    table = list(range(256))
    for _ in range(8):
        table = [value >> 1 ^ (CASTAGNOLI if value & 1 else 0) for value in table]
    return table


def encode_fields(fields: dict[int, Any]) -> bytes:
    """Encode integers and bytes by their field numbers as a protobuf message."""
    return b"".join(
        encode_number(number << 3) + encode_number(value)
        if isinstance(value, int)
        else encode_number(number << 3 | 2) + encode_number(len(value)) + value
        for number, value in fields.items()
    )


def encode_number(number: int) -> bytes:
    """Encode an integer with seven bits in each byte, the lowest first."""
    return (
        bytes([number])
        if number < 128
        else bytes([number & 127 | 128]) + encode_number(number >> 7)
    )
