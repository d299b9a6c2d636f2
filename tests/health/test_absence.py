"""imagegen.health.absence: whether the other members commit writes without one."""

from itertools import chain, combinations

import pytest

from imagegen.health.absence import judge_absence
from imagegen.health.cluster_state import ClusterState
from tests.health.builders import build_view

ALL_LINKS = frozenset(combinations((1, 2, 3), 2))


def list_needed(state: ClusterState, *, is_removal: bool = False) -> list[int]:
    ids = (member.member_id for member in state.members)
    return [n for n in ids if judge_absence(state, n, is_removal=is_removal).problems]


@pytest.mark.parametrize(
    ("state", "not_paused", "not_removed"),
    [
        (build_view(1), [], [1]),
        (build_view(1, crashing=[1]), [], [1]),
        (build_view(2), [], []),
        (build_view(2, crashing=[2]), [], [1]),
        (build_view(3), [], []),
        (build_view(3, [(2, 3)]), [1], [1]),
        (build_view(3, [(1, 2)], cut_off=[2]), [3], [1, 3]),
        (build_view(3, [(1, 2)], cut_off=[2], stalled=frozenset({2})), [1, 3], [1, 3]),
        (build_view(3, [(2, 3)], are_accepted=True), [], []),
        (build_view(3, dead=[3], are_accepted=True), [1, 2], [1, 2]),
        (build_view(3, narrow_links=ALL_LINKS), [1, 2, 3], [1, 2, 3]),
        (build_view(3, narrow_links=ALL_LINKS, are_writes_stuck=True), [], []),
        (build_view(3, [(2, 3)], hidden=[1]), [1], [1, 2, 3]),
        (build_view(3, hidden=[3]), [], [1, 2]),
        (build_view(3, dead=[3]), [1, 2], [1, 2]),
        (build_view(3, dead=[3], crashing=[1, 2]), [1, 2], [1, 2]),
        (build_view(3, crashing=[2]), [1, 3], [1, 3]),
        (build_view(3, crashing=[1, 2]), [3], [3]),
        (build_view(3, crashing=[1, 2, 3]), [], []),
        (build_view(3, [(1, 2), (1, 3), (2, 3)]), [], []),
        (build_view(3, leader=0, cut_off=[1, 2, 3]), [], [1, 2, 3]),
        (build_view(5, [(2, 3)]), [], []),
        (build_view(5, [(1, 2)], cut_off=[2]), [], []),
        (build_view(5, [(2, 3)], crashing=[4]), [], []),
        (build_view(5, [(2, 3)], dead=[4, 5]), [1, 2, 3], [1, 2, 3]),
    ],
)
def test_which_members_have_to_stay(state, not_paused, not_removed):
    assert (list_needed(state), list_needed(state, is_removal=True)) == (not_paused, not_removed)


@pytest.mark.parametrize("size", [3, 4, 5])
@pytest.mark.parametrize("is_removal", [False, True])
def test_every_set_of_broken_links(size, is_removal):
    """Refuse exactly if writes commit now and then stop. Otherwise the chosen leader commits."""
    ids = set(range(1, size + 1))
    pairs = list(combinations(sorted(ids), 2))
    for links in chain.from_iterable(combinations(pairs, n) for n in range(len(pairs) + 1)):

        def commits(leader, among, voters, links=links):
            return 2 * sum(tuple(sorted((leader, n))) not in links for n in among) > voters

        state = build_view(size, links)
        for away in ids if any(commits(n, ids, size) for n in ids) else ():
            absence, others = judge_absence(state, away, is_removal=is_removal), ids - {away}
            able = [n for n in others if commits(n, others, size - is_removal)]
            assert bool(absence.problems) == (not able)
            assert absence.leader in (able or [state.leader])


def test_the_leader_is_steady_and_reaches_all_members():
    assert judge_absence(build_view(5, [(2, 3)]), 1).leader == 4
    assert judge_absence(build_view(5, crashing=[2]), 1).leader == 3
    assert judge_absence(build_view(5, [(1, 2)]), 1).leader == 3  # m1 has to return
    assert judge_absence(build_view(5, [(1, 2)], cut_off=[2]), 3).leader == 4


def test_the_replacement_of_a_dead_member_needs_no_handover():
    assert judge_absence(build_view(3, dead=[3], crashing=[1]), 3, is_removal=True).leader == 1


def test_a_leader_that_cannot_commit_is_not_asked_for_a_handover():
    state = build_view(3, narrow_links=ALL_LINKS, are_writes_stuck=True)
    assert judge_absence(state, 1).leader == 1


def test_a_member_without_a_vote_may_always_leave():
    assert not judge_absence(build_view(3, hidden=[2, 3]), 4, is_removal=True).problems
