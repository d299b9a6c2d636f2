"""The identity of a cluster: its IDs, its token, and the history of its members."""

import hashlib
import re
from collections.abc import Mapping
from dataclasses import field
from datetime import datetime
from typing import ClassVar

from imagegen.base.values import frozen


@frozen
class RecordedMember:
    """A member as recorded in the store."""

    name: str
    peer_url: str
    member_id: int


@frozen
class JoinedMember:
    """A member that joined a running cluster, with data from the cluster's response.

    ``members`` are all members at that time, including the new one: etcd requires this list at its
    first start. ``replaced_count`` is the number of earlier members with this name, and
    ``earlier_ids`` are their IDs.
    """

    member_id: int
    members: tuple[RecordedMember, ...]
    replaced_count: int
    promoted: bool = False
    earlier_ids: tuple[int, ...] = ()


@frozen
class SnapshotRestored:
    """The cluster was bootstrapped from a snapshot. This is the first event in its record."""

    KIND: ClassVar = "restored"

    at: datetime
    sha256: str
    size: int
    bump_revision: int
    #: After a restore in place, the instance-ids with which the machines were created.
    machines: tuple[str, ...] | None = None


@frozen
class MemberAdopted:
    """A member that was running when imagegen took its cluster over. Messages call it "old".

    imagegen has not built its machine, and changes nothing on it. Its name need not be valid in a
    spec.
    """

    KIND: ClassVar = "member-adopted"

    at: datetime
    name: str
    member_id: int
    peer_url: str
    client_url: str


@frozen
class Identity:
    """The identity of a cluster. It is created once and saved in the store.

    ``store_id`` is random: it distinguishes disks of an old cluster from those of a new one
    with the same name. ``created`` is also the date of all files in the seeds.
    ``bootstrap`` are the members that the cluster started with; if empty, those of the spec.
    ``joined`` has the members that joined later, by name. ``restored`` is the snapshot that the
    cluster was restored from, if any. ``planned`` are the names of members that are in the spec but
    have not been added to the cluster yet.

    If imagegen has adopted the cluster, ``adopted_id`` is its cluster ID, which cannot be computed,
    and ``adopted`` has the members from that time that are still in the cluster, by name.

    ``stamps`` has the stamps that each member may have. Seeds and scripts leave the last one.
    ``with_default_dhcp_id`` are the members whose machines may have a DHCP lease under the image's
    own identifier. Their seeds do not set another one. ``with_renamed_nics`` are the members whose
    seeds continue to rename their NICs, although those of new machines do not.
    """

    store_id: str
    token: str
    created: datetime
    bootstrap: tuple[RecordedMember, ...] = ()
    joined: Mapping[str, JoinedMember] = field(default_factory=dict)
    restored: SnapshotRestored | None = None
    planned: frozenset[str] = frozenset()
    adopted_id: int | None = None
    adopted: Mapping[str, MemberAdopted] = field(default_factory=dict)
    stamps: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    with_default_dhcp_id: frozenset[str] = frozenset()
    with_renamed_nics: frozenset[str] = frozenset()
    #: Whether the store shows that the cluster has run.
    has_run: bool = False


def compute_instance_id(
    store_id: str, cluster: str, member: str, generation: int, replaced_count: int = 0
) -> str:
    """Return the instance-id of a member's machine.

    cloud-init runs first boot again if the instance-id changes (docs.cloud-init.io,
    explanation/first_boot). So it depends only on the member, its ``generation`` in the spec and
    the number of replaced members with this name, but not on content or time. The two numbers stay
    separate, so no two installations of a member ever share an ID.
    """
    installation = f"{generation}r{replaced_count}" if replaced_count else f"{generation}"
    return _format_instance_id(store_id, cluster, member, installation)


def _format_instance_id(store_id: str, cluster: str, member: str, installation: str) -> str:
    digest = hashlib.sha256(f"{store_id}\0{cluster}\0{member}\0{installation}".encode())
    return f"{member}-{digest.hexdigest()[:16]}-g{installation}"


def read_generation(instance_id: str) -> int | None:
    """Return the member's ``generation`` in an instance-id, or None for any other text."""
    match = re.search(r"-g(\d+)(?:r\d+)?$", instance_id)
    return int(match[1]) if match else None


def is_instance_id_of(store_id: str, cluster: str, member: str, instance_id: str) -> bool:
    """Return whether an instance-id belongs to any installation of this member."""
    installation = instance_id.rpartition("-g")[2]
    return instance_id == _format_instance_id(store_id, cluster, member, installation)
