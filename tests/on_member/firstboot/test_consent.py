"""Which answers let an empty member start, and its hints. tests/first_boot has real members."""

from queue import SimpleQueue
from unittest.mock import Mock

import pytest

from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.common.start_errors import RefusedError
from imagegen.on_member.firstboot import consent
from imagegen.on_member.firstboot.consent import Answers
from tests.on_member.firstboot.surroundings import StillWaiting, read_result, write


@pytest.mark.parametrize("state", ["new", "existing"])
@pytest.mark.parametrize(
    ("note", "is_blocked"),
    [
        ("no answer within 10 s", True),
        ("No route to host", True),
        ("Connection refused", True),
        ("tls: certificate has expired", False),
        ("belongs to cluster 1, not 2", False),
    ],
)
def test_the_hint_names_a_firewall_if_the_error_fits(tmp_path, state, note, is_blocked):
    config = {
        **{"root": str(tmp_path), "others": [{"name": "b", "member_id": "b"}]},
        **{"initial_cluster_state": state, "bootstrap_until": "2999-01-01T00:00:00Z"},
        **{"client_url": "https://[fd00::1]:3379", "peer_listen": ["fd00::1", 3380]},
    }
    answers = Answers(config)
    answers.add("b", {}, note)
    _, hint = answers.describe()
    assert ("firewall must allow ports 3379 and 3380" in hint) is is_blocked
    assert ("without b" in hint) is (state == "new")


EMPTY = {"empty": True}


def make_list(config, *, started=(), quorum=False, settled=True):
    """Return the answer of an etcd that lists all members of the seed."""
    ids = {"c-1": config["member_id"]} | {m["name"]: m["member_id"] for m in config["others"]}
    members = [{"id": int(ids[name], 16), "clientURLs": ["u"] * (name in started)} for name in ids]
    return {"members": members, "settled": settled, "quorum": quorum}


@pytest.fixture
def port(monkeypatch):
    port = Mock(open=lambda: "")
    monkeypatch.setattr(consent, "PeerPort", lambda _: port)
    return port


@pytest.fixture
def may_start(config, progress, port, monkeypatch):
    """Return a function that tells whether etcd may start after these answers, in their order."""

    def may_start(*answers):
        queued = [(name, answer, f"note {at}") for at, (name, answer) in enumerate(answers)]
        queue, thread = Mock(get=Mock(side_effect=[*queued, StillWaiting])), Mock()
        monkeypatch.setattr(consent, "SimpleQueue", lambda: queue)
        monkeypatch.setattr(consent, "Thread", thread)
        monkeypatch.setattr(consent, "Witness", lambda *_: Mock())
        try:
            consent.ask_others(config, progress)
        except StillWaiting:
            return False
        asked = [call.kwargs["args"][0] for call in thread.call_args_list if call.kwargs["daemon"]]
        assert set(asked) == {member["name"] for member in config["others"]}
        return True

    return may_start


def test_a_new_cluster_needs_an_answer_from_each_member(config, may_start, port):
    assert not may_start(("c-2", EMPTY))
    assert not read_result(config)  # c-3 has not been tried yet
    assert not may_start(("c-2", EMPTY), ("c-3", make_list(config, settled=False)))
    assert read_result(config)["reason"] == "waiting for c-3; c-2: note 0; c-3: note 1"
    assert may_start(("c-2", EMPTY), ("c-3", make_list(config)))
    port.linger.assert_called_once_with(1)


def test_an_answer_stays_valid_when_its_member_restarts(config, may_start):
    replaying = make_list(config, settled=False)
    assert may_start(("c-2", EMPTY), ("c-2", {}), ("c-2", replaying), ("c-3", EMPTY))


@pytest.mark.parametrize("state", ["new", "existing"])
def test_after_the_deadline_only_a_quorum_admits_a_member(config, may_start, clock, state):
    config.update(initial_cluster_state=state, bootstrap_until=clock.format_time(-1))
    assert not may_start(("c-2", EMPTY), ("c-3", EMPTY))
    assert (config["bootstrap_until"] in read_result(config)["reason"]) is (state == "new")
    assert may_start(("c-2", make_list(config, quorum=True)))


def test_the_second_of_two_members_needs_no_quorum(config, may_start, port):
    of_three = make_list(config)
    config.update(initial_cluster_state="existing", others=config["others"][:1])
    assert not may_start(("c-2", of_three))
    assert not may_start(("c-2", make_list(config, settled=False)))
    assert may_start(("c-2", make_list(config)))
    port.open = lambda: "port in use"
    assert not may_start(("c-2", make_list(config)))


def test_etcd_does_not_start_while_its_port_is_in_use(config, may_start, port):
    port.open = lambda: "port in use"
    assert not may_start(("c-2", EMPTY), ("c-3", EMPTY), ("c-2", make_list(config, quorum=True)))
    assert "port in use" in read_result(config)["reason"]


def test_a_member_that_ran_or_was_removed_is_refused(config, may_start):
    with pytest.raises(RefusedError, match="ran before"):
        may_start(("c-2", make_list(config, started=["c-1"])))
    with pytest.raises(RefusedError, match="removed"):
        may_start(("c-2", make_list(config, quorum=True) | {"members": []}))


def test_a_strange_answer_does_not_end_the_questions(clock):
    faults = [NotYetError, AttributeError, KeyError, TypeError, ValueError]
    queue = SimpleQueue()
    with pytest.raises(StillWaiting):
        consent.keep_asking("b", Mock(side_effect=[*faults, (EMPTY, ""), StillWaiting]), queue)
    assert [queue.get_nowait()[1] for _ in range(6)] == [{}] * 5 + [EMPTY]


@pytest.mark.parametrize(
    ("name", "started", "state", "status"),
    [
        ("c-3", [], "new", 0),
        ("c-3", ["c-3"], "new", 1),
        ("c-3", [], "existing", 1),
        ("c-2", [], "new", 1),
        ("stranger", [], "new", 1),
    ],
)
def test_the_operator_can_skip_only_a_member_without_data(
    config, clock, name, started, state, status
):
    answers = Answers(config | {"initial_cluster_state": state})
    answers.add("c-2", make_list(config, started=started), "running")
    clock.events = [lambda: None, answers.answer_operator]
    assert consent.skip_member(config, name) == status
    assert answers.missing == (["c-3"] if status else [])
    assert len(clock.pauses) == 2


def test_a_request_counts_only_for_the_process_that_is_waiting(config, clock, capsys):
    write(config, f"{consent.OPERATOR}/c-3")
    answers = Answers(config)
    answers.answer_operator()
    assert answers.missing == ["c-2", "c-3"]
    assert "without c-2" in answers.describe()[1]

    assert consent.skip_member(config, "c-3") == 1
    assert "not waiting" in capsys.readouterr().out
    assert clock.elapsed > 1.5 * consent.ANSWER_TIMEOUT  # a question can delay the answer
