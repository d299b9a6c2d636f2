"""Write WAL files with valid checksums."""

from imagegen.on_member.scripts.rescue_wal import (
    HARD_STATE,
    encode_fields,
    update_checksum,
)
from imagegen.on_member.scripts.wal import ENTRY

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
