"""The faults of a cluster that half works. Its members may serve reads despite all of them."""

from collections.abc import Mapping
from dataclasses import field

from imagegen.base.values import frozen

#: The IDs of the member that connects, and of the member that it connects to.
type Link = tuple[int, int]


@frozen
class Faults:
    """What :func:`imagegen.health.fault_check.check_faults` has found, by member ID."""

    #: The links that do not work at all, and those that lose only large packets.
    lost_links: frozenset[Link] = frozenset()
    narrow_links: frozenset[Link] = frozenset()
    #: The serving members whose login reaches no peer, and may not act as etcd's user.
    untested: frozenset[int] = frozenset()
    #: The number of crashes of each member that keeps crashing.
    crashes: Mapping[int, int] = field(default_factory=dict)
    #: The members whose etcd hangs in a request to its disk.
    stalled: frozenset[int] = frozenset()
    #: Whether the leader has log entries that it cannot commit.
    are_writes_stuck: bool = False
    #: Whether the operator accepts an outage because of these faults.
    are_accepted: bool = False

    @property
    def links(self) -> frozenset[Link]:
        """Return the links with either fault."""
        return self.lost_links | self.narrow_links

    @property
    def affect_members(self) -> bool:
        """Tell whether any member is known to have a fault."""
        return bool(self.links or self.crashes or self.stalled)


def list_unlinked(links: frozenset[Link], member_id: int) -> set[int]:
    """Return the members that share one of these failing links with a member, in any direction."""
    return {end for link in links if member_id in link for end in link} - {member_id}
