"""imagegen.health.cluster_state: what the answers of the members prove, and what they do not."""

from dataclasses import replace

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.client.errors import Cause, classify_refusal
from imagegen.etcd.destructive_advice import Evidence
from imagegen.health.facts import Known, bad, good, unknown
from imagegen.health.metrics import MemberMetrics
from imagegen.health.probe import MemberProbe, PeerProbe
from tests.health.builders import (
    FOREIGN_ID,
    answering,
    build_entry,
    build_state,
    build_status,
    get_ids,
    not_joined,
    silent,
)

GOOD, BAD, UNKNOWN = Known.GOOD, Known.BAD, Known.UNKNOWN
NO_LEADER = bad("it has no leader")
DENIED = classify_refusal(
    "permission denied", url="", code=7, user="client", right="read permission"
)


def lose_leader(name: str) -> MemberProbe:
    """Return the probe of a member that cannot reach the others."""
    return answering(name, status=build_status(name, leader=0), quorum_read=NO_LEADER)


def waiting(name: str) -> MemberProbe:
    """Return the probe of a member whose etcd has not started."""
    return replace(silent(name), peer=PeerProbe(cluster_id=1, waiting=True))


@pytest.mark.parametrize(
    ("probes", "quorum"),
    {
        "all members serve": ([answering("a"), answering("b"), answering("c")], GOOD),
        "one serves, the others are unreachable": (
            [answering("a"), silent("b", Cause.UNREACHABLE), silent("c", Cause.SILENT)],
            GOOD,
        ),
        # A firewall that rejects this machine looks the same.
        "all refuse the connection": ([silent("a"), silent("b"), silent("c")], UNKNOWN),
        # It may be disconnected from two serving members that only this machine cannot reach.
        "one has no leader, the others refuse the connection": (
            [lose_leader("a"), silent("b"), silent("c")],
            UNKNOWN,
        ),
        "one has no leader, the others are unreachable": (
            [lose_leader("a"), silent("b", Cause.UNREACHABLE), silent("c", Cause.UNREACHABLE)],
            UNKNOWN,
        ),
        "all are unreachable": ([silent(name, Cause.UNREACHABLE) for name in "abc"], UNKNOWN),
        "all reject the client certificate": (
            [silent(name, Cause.CLIENT_CERTIFICATE) for name in "abc"],
            UNKNOWN,
        ),
        "all close the connection": ([silent(name, Cause.DISCONNECTED) for name in "abc"], UNKNOWN),
        "other programs answer": (
            [silent(name, Cause.INVALID_RESPONSE) for name in "abc"],
            UNKNOWN,
        ),
        "none has a leader": ([lose_leader("a"), lose_leader("b"), lose_leader("c")], BAD),
        "two are in their first boot": (
            [waiting("a"), waiting("b"), silent("c", Cause.SILENT)],
            BAD,
        ),
        "reading failed for another reason": (
            [replace(answering(name), quorum_read=unknown("cut off")) for name in "abc"],
            UNKNOWN,
        ),
    }.values(),
)
def test_quorum(probes: list[MemberProbe], quorum: Known) -> None:
    """Report it as lost only if too few members can take part."""
    fact = build_state(*probes).facts.quorum
    assert fact.known is quorum
    assert fact.why


def test_quorum_does_not_depend_on_permissions_and_alarms() -> None:
    """etcd contacts the others before it checks permissions, and serves reads despite alarms."""
    alarm = f"memberID:{get_ids()['b']} alarm:NOSPACE "
    probes = [
        answering(
            name,
            status=build_status(name, errors=(alarm,)),
            authentication_error=DENIED,
            quorum_read=good("it had one"),
        )
        for name in "abc"
    ]
    state = build_state(*probes)
    facts = state.facts
    assert facts.quorum.is_good
    assert facts.alarms.is_bad
    assert facts.alarms.why == "NOSPACE raised by b"
    assert facts.authentication.is_bad
    assert "permission denied for user client" in facts.authentication.why
    assert [state.get_facts(probe).alarms.known for probe in probes] == [GOOD, BAD, GOOD]


@pytest.mark.parametrize(
    ("probe", "reached", "tls"),
    [
        (answering("a"), GOOD, GOOD),
        (silent("a", Cause.UNREACHABLE), BAD, UNKNOWN),
        (silent("a", Cause.CLOSED), BAD, UNKNOWN),
        (silent("a", Cause.SILENT), GOOD, UNKNOWN),
        (silent("a", Cause.DISCONNECTED), GOOD, UNKNOWN),
        (silent("a", Cause.NO_TLS), GOOD, BAD),
        (silent("a", Cause.SERVER_CERTIFICATE), GOOD, BAD),
        (silent("a", Cause.CLIENT_CERTIFICATE), GOOD, BAD),
        (silent("a", Cause.INVALID_RESPONSE), GOOD, GOOD),
        (replace(silent("a"), error=ImagegenError("not done in time")), UNKNOWN, UNKNOWN),
    ],
)
def test_facts_show_how_far_a_connection_came(
    probe: MemberProbe, reached: Known, tls: Known
) -> None:
    facts = build_state(probe).get_facts(probe)
    assert (facts.reached.known, facts.tls.known) == (reached, tls)
    assert facts.to_json()["tls"] == {"known": str(tls), "why": facts.tls.why}
    if not probe.status:
        assert facts.quorum.known is facts.authentication.known is UNKNOWN


@pytest.mark.parametrize(
    ("cause", "connected", "lost"),
    [
        (Cause.CLOSED, None, False),
        (Cause.CLOSED, False, True),
        (Cause.CLOSED, True, False),
        (Cause.UNREACHABLE, None, False),
        (Cause.UNREACHABLE, False, True),
        (Cause.UNREACHABLE, True, False),
        (Cause.CLIENT_CERTIFICATE, None, False),
        (Cause.SILENT, False, False),
    ],
)
def test_a_member_is_lost_only_if_the_others_confirm_it(
    cause: Cause, connected: bool | None, lost: bool
) -> None:
    """If only this machine cannot reach it, the reason may be the network."""
    peers = {} if connected is None else {get_ids()["c"]: connected}
    others = [answering(name, metrics=MemberMetrics(peers=peers)) for name in "ab"]
    state = build_state(*others, silent("c", cause))
    assert state.is_lost(build_entry("c")) is lost
    evidence = state.collect_evidence(build_entry("c"))
    assert (Evidence.GONE in evidence) is lost
    assert Evidence.OTHERS_SERVE in evidence


def test_the_leader_of_the_newest_term_counts() -> None:
    """If the leader does not answer, nobody knows how far other members are behind."""
    old = answering(
        "c", status=build_status("c", leader=get_ids()["c"], raft_term=2, raft_index=10)
    )
    state = build_state(answering("a"), answering("b"), old)
    assert state.leader == get_ids()["a"]
    assert state.count_entries_behind(old.status) == 990
    assert build_state(silent("a"), answering("b"), old).count_entries_behind(old.status) is None


def test_changes_are_not_sent_to_a_removed_member() -> None:
    """The leader is preferred, unless it was removed."""
    state = build_state(*map(answering, "abc"))
    assert state.choose_member_url() == answering("a").client_url
    assert state.choose_member_url(excluded_id=get_ids()["a"]) != answering("a").client_url
    remaining = state.without_member(get_ids()["a"])
    assert remaining.choose_member_url() != answering("a").client_url
    assert {member.name for member in remaining.members} == {"b", "c"}
    assert (remaining.voter_count, remaining.quorum_size) == (2, 2)


def test_members_with_different_member_lists_have_not_settled() -> None:
    """Only members with a quorum count, because their lists are up to date."""
    assert build_state(*map(answering, "abc")).is_settled
    behind = answering("c", build_entry("a"), build_entry("b"))
    assert not build_state(answering("a"), answering("b"), behind).is_settled
    assert build_state(
        answering("a"), answering("b"), replace(behind, quorum_read=NO_LEADER)
    ).is_settled
    assert not build_state(lose_leader("a")).is_settled


def test_answers_of_another_cluster_are_ignored() -> None:
    """Neither its alarms nor its members count."""
    alarm = f"memberID:{get_ids()['a']} alarm:CORRUPT "
    foreign = answering(
        "c", build_entry("x"), status=build_status("c", cluster_id=FOREIGN_ID, errors=(alarm,))
    )
    state = build_state(answering("a"), answering("b"), foreign)
    assert state.is_foreign(foreign)
    assert state.facts.alarms.is_good
    assert {member.name for member in state.members} == {"a", "b", "c"}
    assert state.is_lost(build_entry("c"))


def test_a_silent_member_has_not_joined_only_if_its_etcd_answers_at_the_peer_port() -> None:
    running = not_joined("c")
    in_first_boot = replace(running, peer=replace(running.peer, waiting=True))
    state = build_state(answering("a"), answering("b"), running)
    assert state.has_not_joined(running)
    assert not state.has_not_joined(in_first_boot)
    assert not state.has_not_joined(silent("c", Cause.SILENT))
