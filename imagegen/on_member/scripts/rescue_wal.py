"""Mark all entries in the copy of a WAL as committed.

A follower saves an entry before the client gets its answer, but records the commit only with its
next entry. `etcd --force-new-cluster` discards entries without that record. After a power cut it
would lose the last acknowledged writes. Keeping them may also keep writes that were never
acknowledged, which clients must expect anyway.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

from imagegen.on_member.scripts.wal import ENTRY, read_fields, split_records

#: The type of a record with raft's term, vote and commit index.
HARD_STATE = 3
CASTAGNOLI = 0x82F63B78


def commit_all_entries(path: Path) -> None:
    """Append a record to the newest WAL file that commits its last intact entry."""
    records: list[tuple[dict[int, Any], int]] = []
    with suppress(LookupError):  # a power cut has damaged the last record
        for item in split_records(path.read_bytes()):
            records.append(item)
    states = [number for number, (record, _) in enumerate(records) if record.get(1) == HARD_STATE]
    if not states:
        return
    records = records[: states[-1]] + take_intact_records(records[states[-1] :])
    state = read_fields(records[states[-1]][0].get(3, b""))
    entries = (record.get(3, b"") for record, _ in reversed(records) if record.get(1) == ENTRY)
    last = read_fields(next(entries, b""))
    if last.get(3, 0) <= state.get(3, 0):
        return
    term = max(state.get(1, 0), last.get(2, 0))
    data = encode_fields({1: term, 2: state.get(2, 0), 3: last[3]})
    previous, end = records[-1]
    record = encode_fields({1: HARD_STATE, 2: update_checksum(previous.get(2, 0), data), 3: data})
    # Records have a multiple of 8 bytes. The highest byte of the length has the number to fill.
    padding = -len(record) % 8
    head = len(record) | ((128 | padding) << 56 if padding else 0)
    with path.open("r+b") as file:
        file.seek(end)
        file.write(head.to_bytes(8, "little") + record + bytes(padding))
        file.truncate()


def take_intact_records(
    records: list[tuple[dict[int, Any], int]],
) -> list[tuple[dict[int, Any], int]]:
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
    checksum ^= 0xFFFFFFFF
    for byte in data:
        checksum ^= byte
        for _ in range(8):
            checksum = checksum >> 1 ^ (CASTAGNOLI if checksum & 1 else 0)
    return checksum ^ 0xFFFFFFFF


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
