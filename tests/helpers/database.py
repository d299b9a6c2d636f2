"""Write small etcd databases and snapshots. tests/real_etcd compares the reader with real ones."""

import json
from collections.abc import Iterable, Sequence
from hashlib import sha256

from imagegen.on_member.common.database import (
    BRANCH,
    BUCKET,
    HEADER,
    IS_BRANCH,
    IS_LEAF,
    LEAF,
    MAGIC,
    META,
)
from imagegen.on_member.scripts.rescue_wal import encode_fields

PAGE_SIZE = 4096
Items = Sequence[tuple[bytes, bytes]]


def format_leaf(number: int, items: Items) -> bytes:
    elements, data = b"", b""
    for index, (key, value) in enumerate(items):
        elements += LEAF.pack(16 * (len(items) - index) + len(data), len(key), len(value))
        data += key + value
    return HEADER.pack(number, IS_LEAF, len(items), 0) + elements + data


def format_version(
    revision: int, key: str, version: int = 1, value: str = ""
) -> tuple[bytes, bytes]:
    """Return an entry of the history. Version 0 is a deletion."""
    position = revision.to_bytes(8) + b"_" + bytes(8) + (b"" if version else b"t")
    fields = {1: key.encode(), 4: version, 5: value.encode()}
    return position, encode_fields({number: item for number, item in fields.items() if item})


def _format_member(name: str) -> bytes:
    """Return a member's entry. A digit stands for a member whose name etcd has not saved."""
    entry = {"peerURLs": [f"https://192.0.2.{name}:2380"]} if name.isdigit() else {"name": name}
    return json.dumps(entry).encode()


def make_database(
    history: Items,
    members: str = "abc",
    meta: Items = (),
    *,
    size: int = 6 * PAGE_SIZE,
    users: Iterable[str] = (),
) -> bytes:
    """Return a database whose history is in a branch with two leaves. Its header has this size."""
    names = [(name.encode(), _format_member(name)) for name in sorted(members)]
    halves = [half for half in (history[:1], history[1:]) if half]
    buckets = [
        (b"key", BUCKET.pack(3) if halves else BUCKET.pack(0) + format_leaf(0, ())),
        (b"members", BUCKET.pack(0) + format_leaf(0, names)),
        (b"meta", BUCKET.pack(0) + format_leaf(0, meta)),
    ]
    children = b"".join(BRANCH.pack(4 + index) for index in range(len(halves)))
    if entries := [(name.encode(), b"") for name in sorted(users)]:
        buckets[:0] = [
            (b"auth", BUCKET.pack(0) + format_leaf(0, [(b"authEnabled", b"\1")])),
            (b"authUsers", BUCKET.pack(0) + format_leaf(0, entries)),
        ]
    pages = [
        *(
            HEADER.pack(number, 4, 0, 0) + META.pack(MAGIC, PAGE_SIZE, 2, size // PAGE_SIZE, number)
            for number in (0, 1)
        ),
        format_leaf(2, buckets),
        HEADER.pack(3, IS_BRANCH, len(halves), 0) + children,
        *(format_leaf(4 + index, half) for index, half in enumerate(halves)),
    ]
    return b"".join(page.ljust(PAGE_SIZE, b"\0") for page in pages)


def add_digest(database: bytes) -> bytes:
    return database + sha256(database).digest()


def make_snapshot(*keys: str, members: str = "abc") -> bytes:
    """Return the snapshot of a new cluster to which these keys were written."""
    history = [format_version(revision, key) for revision, key in enumerate(keys, 2)]
    return add_digest(make_database(history, members))


def make_patroni_snapshot() -> bytes:
    """Return a snapshot with one node of Patroni."""
    node = '{"conn_url":"postgres://a/postgres","api_url":"http://a:8008/patroni"}'
    return add_digest(make_database([format_version(2, "/service/db/members/a", value=node)]))
