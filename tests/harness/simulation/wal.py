"""Write the parts of etcd's WAL that imagegen's programs read (etcd, server/storage/wal)."""

from imagegen.on_member.scripts.rescue_wal import encode_fields
from imagegen.on_member.scripts.wal import ENTRY

_METADATA = 1


def encode_wal(member_id: int, cluster_id: int, *requests: bytes) -> bytes:
    """Return a WAL file of this member, with an entry for each request."""
    records = [{1: _METADATA, 2: 0, 3: encode_fields({1: member_id, 2: cluster_id})}]
    for index, request in enumerate(requests, 1):
        records.append({1: ENTRY, 2: 0, 3: encode_fields({1: 0, 2: 1, 3: index, 4: request})})
    encoded = map(encode_fields, records)
    return b"".join(len(record).to_bytes(8, "little") + record for record in encoded)
