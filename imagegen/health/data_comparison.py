"""Compare the data of members, by their positions in the raft log and by hashes of their keys.

Members restored from different backups can take part in one cluster and keep different data.
Raft does not notice this.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from itertools import combinations

from imagegen.base.values import frozen


@frozen
class LogPosition:
    """The last raft entry that a member has applied, and the revision of its data after it."""

    raft_index: int
    revision: int

    def allows_same_data(self, other: LogPosition) -> bool:
        """Tell whether both members can have the same data.

        The same entries lead to the same revision, and each raises it by at most one.
        """
        first, last = sorted((self, other), key=lambda position: position.raft_index)
        return 0 <= last.revision - first.revision <= last.raft_index - first.raft_index


@frozen
class KeyHash:
    """The hash of a member's keys up to a revision.

    A compaction removes old revisions, so hashes are comparable only after the same compaction.
    """

    revision: int
    compact_revision: int
    value: int


@dataclass(frozen=True, kw_only=True)
class DataComparison:
    """What is known about the data of these members, by member ID."""

    member_ids: tuple[int, ...]
    positions: Mapping[int, LogPosition]
    hashes: Mapping[int, KeyHash]

    def have_same_data(self, one: int, other: int) -> bool | None:
        """Tell whether two members have the same data; None if unknown."""
        positions = self.positions.get(one), self.positions.get(other)
        if positions[0] and positions[1] and not positions[0].allows_same_data(positions[1]):
            return False
        hashes = [self.hashes[number] for number in (one, other) if number in self.hashes]
        revisions = {(item.revision, item.compact_revision) for item in hashes}
        if len(hashes) == 2 and len(revisions) == 1:
            return hashes[0].value == hashes[1].value
        return None

    @cached_property
    def _results(self) -> frozenset[bool | None]:
        return frozenset(self.have_same_data(*pair) for pair in combinations(self.member_ids, 2))

    @property
    def is_different(self) -> bool:
        """Tell whether two members certainly have different data."""
        return False in self._results

    @property
    def is_complete(self) -> bool:
        """Tell whether the data of each pair of members could be compared."""
        return None not in self._results

    @property
    def is_same(self) -> bool:
        """Tell whether all members certainly have the same data."""
        return self._results <= {True}

    @cached_property
    def groups(self) -> tuple[tuple[int, ...], ...]:
        """Return the members in groups that certainly have the same data, the largest first."""
        groups: list[list[int]] = []
        for member_id in self.member_ids:
            matching = (group for group in groups if self.have_same_data(group[0], member_id))
            if group := next(matching, None):
                group.append(member_id)
            else:
                groups.append([member_id])
        return tuple(sorted(map(tuple, groups), key=len, reverse=True))
