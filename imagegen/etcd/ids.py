"""Cluster and member IDs, computed as etcd computes them."""

import hashlib
from collections.abc import Sequence


def compute_member_id(peer_urls: Sequence[str], token: str) -> int:
    """Return the ID that etcd gives a member when the cluster bootstraps.

    It is the first eight bytes of the SHA-1 digest of the sorted peer URLs and the token, as in
    etcd's ``membership.NewMember`` (3.4 to 3.7). The member's name does not matter.
    """
    digest = hashlib.sha1(usedforsecurity=False)
    digest.update("".join(sorted(peer_urls)).encode())
    digest.update(token.encode())
    return int.from_bytes(digest.digest()[:8], "big")


def compute_cluster_id(member_ids: Sequence[int]) -> int:
    """Return the ID that etcd gives a cluster bootstrapped with these members."""
    digest = hashlib.sha1(usedforsecurity=False)
    for member_id in sorted(member_ids):
        digest.update(member_id.to_bytes(8, "big"))
    return int.from_bytes(digest.digest()[:8], "big")


def format_id(number: int) -> str:
    """Format an ID as etcdctl does: hexadecimal, without leading zeros."""
    return f"{number:x}"
