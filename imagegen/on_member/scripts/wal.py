"""Find entries in a member's WAL that the next etcd release could not read, or would misread.

At each start etcd reads its WAL from the last snapshot on. Only a newer snapshot removes an entry
from this range, and a cluster with few writes may not take a snapshot for years.

Up to 3.5, members write requests of the old v2 API into the WAL. etcd 3.4 writes one for each
health check, and 3.6 panics when it reads them. etcd 3.7.0 to 3.7.3 panic at any v2 request; newer
releases accept the same ones as 3.6.

etcd 3.4 records its position in the WAL only when a key is written, or with a snapshot. So 3.5
applies old membership changes a second time. Its newer releases then mark members that joined
later as removed in the database (CleanupZombieMembersIfNeeded). 3.5 ignores these marks, but 3.6
does not: the first member that runs 3.6 rejects the marked ones, which then exit permanently.
"""

from __future__ import annotations

import mmap
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from imagegen.on_member.common.contract import UpgradeConfig
from imagegen.on_member.common.data import list_wal_files
from imagegen.on_member.common.paths import list_matching
from imagegen.on_member.common.protobuf import read_fields
from imagegen.on_member.common.system import parse_version

#: v2 requests that 3.6 and 3.7.4 still accept: a member's attributes, and the cluster's version.
ACCEPTED = re.compile(rb"/0/(members/[0-9a-f]+/attributes|version)")
#: The first release that rejects every v2 request, and the first later one that does not.
REJECT_ALL = (3, 7, 0), (3, 7, 4)
ENTRY, SNAPSHOT = 2, 5  # record types in the WAL
NORMAL = 0  # type of an entry that is not a membership change


def find_unreadable(config: UpgradeConfig, release: str) -> str:
    """Return the first entry since the last snapshot that a release cannot read, or "".

    Raises:
        ValueError: the WAL cannot be checked.
    """
    try:
        last = find_last_snapshot(config)
        for path in list_wal_files(config):
            for kind, data in read_records(path):
                entry = read_fields(data) if kind == ENTRY else {}
                if entry.get(3, 0) > last:
                    problem = check_entry(entry, parse_version(release))
                    if problem:
                        return problem
    except (OSError, TypeError, AttributeError, LookupError) as problem:
        raise ValueError(repr(problem)) from None
    return ""


def check_entry(entry: dict[int, Any], release: tuple[int, ...]) -> str:
    """Describe an entry of the previous minor version if this release cannot read it."""
    if entry.get(1, 0) != NORMAL:
        return "a membership change" if release[1] == 5 else ""
    method, key = parse_v2_request(entry.get(4, b""))
    rejects_all = REJECT_ALL[0] <= release < REJECT_ALL[1]
    is_accepted = method == b"PUT" and ACCEPTED.match(key) and not rejects_all
    if not method or release[1] < 6 or is_accepted:
        return ""
    return f"{method.decode()} {key.decode()}"


def find_marked_members(config: UpgradeConfig) -> dict[str, str]:
    """Return names and IDs of the members that this member's database marks as removed."""
    members = {config["member"]: config["member_id"]}
    members |= {member["name"]: member["member_id"] for member in config["others"]}
    with (
        Path(config["data_dir"], "member/snap/db").open("rb") as file,
        mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as database,
    ):
        # The database stores a value directly after its key.
        return {
            name: member_id
            for name, member_id in members.items()
            if database.find(f"{member_id}removed".encode()) >= 0
        }


def parse_v2_request(data: bytes) -> tuple[bytes, bytes]:
    """Return method and key of a v2 request; both are empty for any other request."""
    request = read_fields(data)
    method = request.get(2)
    if method and not method.isalpha():
        request = read_fields(method)  # a v3 request can contain a v2 request
    return (request[2], request.get(3, b"")) if method else (b"", b"")


def find_last_snapshot(config: UpgradeConfig) -> int:
    """Return the index of the last complete snapshot: etcd reads only the entries after it."""
    recorded = {
        read_fields(data).get(1, 0)
        for path in list_wal_files(config)
        for kind, data in read_records(path)
        if kind == SNAPSHOT
    }
    return max(list_snapshots(config) & recorded, default=0)


def list_snapshots(config: UpgradeConfig) -> set[int]:
    """Return the index of each snapshot file."""
    files = list_matching(Path(config["data_dir"], "member/snap"), "*.snap")
    return {int(path.stem.partition("-")[2], 16) for path in files}


def read_records(path: Path) -> Iterator[tuple[int, bytes]]:
    """Yield type and data of each record in a WAL file."""
    for record, _ in split_records(path.read_bytes()):
        yield record.get(1, 0), record.get(3, b"")


def split_records(log: bytes) -> Iterator[tuple[dict[int, Any], int]]:
    """Yield the fields of each record, and the position after it (etcd, server/storage/wal)."""
    position = 0
    while head := int.from_bytes(log[position : position + 8], "little"):
        padding = head >> 56 & 7 if head >> 63 else 0
        end = position + 8 + (head & ((1 << 56) - 1))
        if end > len(log):
            return  # etcd is still writing this record
        yield read_fields(log[position + 8 : end]), end + padding
        position = end + padding
