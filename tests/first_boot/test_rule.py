"""Test the rule for starting with an empty data directory, in every order of events.

Without any one of its conditions, the model finds an error.
"""

import pytest

from imagegen.on_member.common.start_errors import RefusedError
from imagegen.on_member.firstboot.rule import is_accepted, list_missing
from tests.first_boot.model import Data, Empty, LostError, Model, State

#: Original members a, b and c have formed a cluster of five and acknowledged a write (bit 5).
#: Member d answered "no data" and lost power before its etcd started; e is late.
TWO_NEVER_STARTED = State(
    (Data(1, 0b100111, 0b111),) * 3 + (Empty(0b10111), Empty(0b01111)), acknowledged=True
)
#: All five have started. Members c and d have the others' publications in their WAL, but have not
#: learnt that they are committed; a, b and e acknowledged a write.
TWO_BEHIND = State(
    (*(Data(2, 0b111111, 0b11111),) * 2, *(Data(1, 0b11111),) * 2, Data(2, 0b111111, 0b11111)),
    acknowledged=True,
)


def grown(**conditions: bool) -> tuple[Model, State]:
    """Return a cluster of three that two members have joined, while its third one never started."""
    model = Model(founders=3, successors=(3, 4), **conditions)
    log = 0b11011 | model.write
    for successor in (3, 4):
        log |= model.added(successor) | model.promoted(successor)
    member = Data(1, log, log & ~model.write)
    state = State((member, member, Empty(0b11011), member, member), acknowledged=True)
    return model, state


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("model", "events"),
    [
        pytest.param(Model(founders=2), 99, id="two"),
        pytest.param(Model(founders=3), 99, id="three"),
        pytest.param(Model(founders=4), 99, id="four"),
        pytest.param(Model(founders=3, successors=(2,)), 99, id="three, one replaced"),
        pytest.param(Model(founders=2, successors=(2,)), 99, id="two, one joins"),
        pytest.param(Model(founders=3, successors=(3,)), 11, id="three, one joins"),
        pytest.param(Model(founders=5), 10, id="five"),
        pytest.param(Model(founders=1, successors=(1,), with_vote=True), 99, id="a second vote"),
    ],
)
def test_no_acknowledged_write_is_lost_and_no_member_waits_forever(model, events):
    """Explore every order of events; 99 events cover all states."""
    states = model.explore(events=events)
    assert len(states) > 5
    assert not [state for state in states if model.waits_forever(state)]


@pytest.mark.parametrize("state", [TWO_NEVER_STARTED, TWO_BEHIND], ids=["away", "behind"])
def test_a_majority_of_the_others_is_not_enough(state):
    """Show that the rule of 0.1.0 loses a write if two of five members return with empty disks."""
    with pytest.raises(LostError):
        Model(founders=5, majority=True).explore(state, events=6)
    model = Model(founders=5)
    assert not any(map(model.waits_forever, model.explore(state, events=6)))


@pytest.mark.parametrize(
    "condition",
    [
        # After a restart, etcd first lists no member as started.
        "settled",
        # A quorum answers, the process restarts, and then its list is read.
        "one_connection",
        # This is not a condition of the rule, but an assumption.
        "published",
    ],
)
def test_each_condition_is_necessary(condition):
    with pytest.raises(LostError):
        Model(founders=3, **{condition: False}).explore()


def test_only_the_second_of_two_may_start_without_a_quorum():
    """Show that a third member could have an acknowledged write that the other one lacks."""
    Model(founders=1, successors=(1, 2), with_vote=True).explore()
    with pytest.raises(LostError):
        Model(founders=1, successors=(1, 2), with_vote=True, only_two=False).explore()


def test_refused_members_have_to_answer():
    """Show that otherwise a new member and the cluster could wait for each other."""
    model = Model(founders=3, refused_answer=False)
    assert any(map(model.waits_forever, model.explore()))


def test_old_seeds_need_a_deadline():
    """Show why bootstrap_until exists: an old seed lists too few members of a larger cluster."""
    model, state = grown(date=False)
    with pytest.raises(LostError):
        model.explore(state, events=6)
    for conditions in ({"date": True}, {"date": False, "seeds_anew": True}):
        model, state = grown(**conditions)
        model.explore(state, events=6)


@pytest.mark.parametrize(
    ("answer", "is_missing"),
    [
        ({"empty": True}, False),
        ({"members": [{"id": 1}], "settled": True}, False),
        ({"members": [{"id": 1}], "settled": False}, True),
        ({"members": [{"id": 2}], "settled": True}, True),
    ],
    ids=["no data", "stable", "not stable", "without this member"],
)
def test_only_a_stable_list_with_this_member_is_an_answer(answer, is_missing):
    """While etcd replays its WAL, it lists members that have started as not started."""
    config = {"member_id": "1", "others": [{"name": "b"}]}
    assert list_missing(config, {"b": answer}) == ["b"] * is_missing


def test_a_removed_member_is_refused_only_by_a_quorum():
    config, others = {"member_id": "1", "member": "a"}, [{"id": 2}]
    assert not is_accepted(config, "b", {"members": others, "quorum": False})
    with pytest.raises(RefusedError, match="was removed"):
        is_accepted(config, "b", {"members": others, "quorum": True})
