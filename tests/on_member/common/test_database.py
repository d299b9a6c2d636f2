"""Read databases. tests/real_etcd/test_rescue.py compares the results with real etcd."""

import random
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from imagegen.on_member.common.database import Contents
from tests.helpers.database import PAGE_SIZE, format_version, make_database


@pytest.fixture
def read(tmp_path: Path) -> Callable[[bytes], Contents]:
    def read_bytes(data: bytes) -> Contents:
        (tmp_path / "db").write_bytes(data)
        with (tmp_path / "db").open("rb") as file:
            return Contents(file)

    return read_bytes


def compacted_at(scheduled: int, finished: int) -> list[tuple[bytes, bytes]]:
    return [
        (b"finishedCompactRev", finished.to_bytes(8)),
        (b"scheduledCompactRev", scheduled.to_bytes(8)),
    ]


#: After a compaction at 6: one old key, which changes, and a new one, which is deleted.
HISTORY = [format_version(*entry) for entry in ((5, "a", 3), (7, "a", 4), (8, "b", 1), (9, "b", 0))]


def test_keys_are_counted_once(read):
    contents = read(make_database(HISTORY, "ba", compacted_at(6, 6)))
    assert (contents.revision, contents.keys, contents.members) == (9, 1, ["a", "b"])


def test_the_number_of_keys_is_not_known_during_a_compaction(read):
    """The compaction has already deleted the first version of the key."""
    assert read(make_database(HISTORY, meta=compacted_at(8, 2))).keys is None


def test_a_compaction_can_be_newer_than_all_keys(read):
    contents = read(make_database(HISTORY[:1], meta=compacted_at(20, 20)))
    assert (contents.revision, contents.key_revision, contents.keys) == (20, 5, 1)


@pytest.mark.parametrize("page", [0, 2, 3, 4, 5])
def test_a_zeroed_page_is_damage(read, page):
    data = bytearray(make_database(HISTORY))
    data[page * PAGE_SIZE : (page + 1) * PAGE_SIZE] = bytes(PAGE_SIZE)
    with pytest.raises(ValueError, match=r"damaged|header is invalid"):
        read(bytes(data))


def test_any_damage_is_a_value_error(read):
    chance, intact = random.Random(1), make_database(HISTORY, meta=compacted_at(6, 6))
    for _ in range(1500):
        data = bytearray(intact)
        for _ in range(chance.randint(1, 4)):
            data[chance.randrange(6) * PAGE_SIZE + chance.randrange(260)] = chance.choice(
                (0, 1, 3, 255)
            )
        with suppress(ValueError):
            contents = read(bytes(data[: chance.choice((len(data), len(data), 9000, 0))]))
            assert contents.revision >= 0
