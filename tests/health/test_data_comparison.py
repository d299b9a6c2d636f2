"""imagegen.health.data_comparison: what log positions and hashes prove about the members' data."""

import pytest
from hypothesis import given
from hypothesis import strategies as some

from imagegen.health.data_comparison import DataComparison, KeyHash, LogPosition


def compare(
    positions: dict[int, tuple[int, int]], hashes: dict[int, tuple[int, int, int]]
) -> DataComparison:
    """Compare members 1 to 3, with positions (index, revision) and hashes (revision, compacted)."""
    return DataComparison(
        member_ids=(1, 2, 3),
        positions={
            number: LogPosition(raft_index=index, revision=revision)
            for number, (index, revision) in positions.items()
        },
        hashes={
            number: KeyHash(revision=revision, compact_revision=compacted, value=value)
            for number, (revision, compacted, value) in hashes.items()
        },
    )


@given(entries=some.lists(some.booleans(), min_size=1), data=some.data())
def test_members_with_the_same_log_never_seem_different(
    entries: list[bool], data: some.DataObject
) -> None:
    """Each entry raises the revision by one or not at all, and members apply them at any speed."""
    indexes = some.integers(0, len(entries))
    first, second = (
        LogPosition(raft_index=index, revision=1 + sum(entries[:index]))
        for index in (data.draw(indexes), data.draw(indexes))
    )
    assert first.allows_same_data(second)
    assert second.allows_same_data(first)


@pytest.mark.parametrize(
    ("other", "same"),
    [((40, 30), True), ((40, 31), False), ((40, 29), False), ((42, 33), False), ((42, 29), False)],
)
def test_positions_that_one_log_cannot_have(other: tuple[int, int], same: bool) -> None:
    index, revision = other
    position = LogPosition(raft_index=40, revision=30)
    assert position.allows_same_data(LogPosition(raft_index=index, revision=revision)) is same


def test_groups_with_the_same_data() -> None:
    same, different = (90, 5, 0xAA), (90, 5, 0xBB)
    comparison = compare({}, {1: different, 2: same, 3: same})
    assert comparison.groups == ((2, 3), (1,))
    assert comparison.is_different
    assert comparison.is_complete
    assert compare({}, {1: same, 2: same, 3: same}).is_same


def test_hashes_after_different_compactions_prove_nothing() -> None:
    comparison = compare({}, {1: (90, 5, 0xAA), 2: (90, 6, 0xBB), 3: (91, 5, 0xCC)})
    assert comparison.have_same_data(1, 2) is None
    assert not (comparison.is_different)
    assert not (comparison.is_same)
    assert not (comparison.is_complete)


def test_a_difference_in_the_log_counts_more_than_equal_hashes() -> None:
    """The hash of an older revision does not contain the difference."""
    positions = {1: (40, 30), 2: (40, 30), 3: (40, 28)}
    comparison = compare(positions, dict.fromkeys((1, 2, 3), (28, 5, 0xAA)))
    assert comparison.groups == ((1, 2), (3,))


def test_positions_alone_do_not_prove_that_data_is_the_same() -> None:
    comparison = compare(dict.fromkeys((1, 2, 3), (40, 30)), {})
    assert not (comparison.is_different)
    assert not (comparison.is_same)
