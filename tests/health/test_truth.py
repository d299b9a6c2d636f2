"""Status reports are never wrong: compare them with the real state of simulated clusters.

Members may not answer, or answer incompletely. Then the report must not claim anything.
"""

import os
import re
from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from imagegen.etcd.destructive_advice import Evidence
from imagegen.health import probe as probe_module
from imagegen.health.probe import probe_members
from imagegen.health.report import StatusReport, create_report
from tests.conftest import NOW, make_cluster
from tests.harness.simulation.client import caller_for
from tests.harness.simulation.etcd import Simulated
from tests.health.builders import FOREIGN_ID, SPEC, build_cluster

COUNT = int(os.environ.get("IMAGEGEN_SCHEDULES", "600"))


def create_random_state(seed: int) -> Simulated:
    """Create a cluster after up to six random faults in its members or in the network."""
    random = Random(seed)
    cluster = Simulated(make_cluster(SPEC), seed=seed)
    cluster.put(10)
    for _ in range(random.randrange(7)):
        server = random.choice(cluster.servers)
        match random.randrange(11):
            case 0 | 1:
                server.running = False
            case 2 | 3:
                server.reachable = False
            case 4 | 5:
                server.connected = False
            case 6:
                alarm = random.choice(["NOSPACE", "CORRUPT"])
                is_anonymous = alarm == "CORRUPT" and random.random() < 0.5
                cluster.raise_alarm(0 if is_anonymous else server.member_id, alarm)
            case 7:
                cluster.roots = set()
            case 8:
                server.foreign, server.running = FOREIGN_ID, True
            case 9:
                server.rejects = True
            case 10:
                server.missing = random.randrange(3)
        cluster.settle()
        cluster.pass_time(random.choice([0.1, 3, 30]))
    return cluster


def check(cluster: Simulated, report: StatusReport) -> str:
    """Check that the report is true, and return what it says about the quorum."""
    state, facts = report.state, report.state.facts
    assert not facts.quorum.is_good or cluster.has_quorum
    assert not facts.quorum.is_bad or cluster.was_leaderless
    voting = {server.member_id for server in cluster.voting}
    for member in state.members:
        evidence = state.collect_evidence(member)
        if Evidence.GONE in evidence:
            assert member.member_id not in voting
        if Evidence.OTHERS_SERVE in evidence:
            assert len(voting - {member.member_id}) > len(state.voters[1:]) // 2
    if facts.alarms.is_good and state.serving:
        assert not cluster.state.alarms
    if report.healthy:
        assert voting == {member.member_id for member in cluster.state.voters}
        assert not cluster.state.alarms
        assert len({server.missing for server in cluster.voting}) == 1
    for finding in report.findings:
        assert "--new-cluster" not in finding.hint
        if match := re.search(r"member replace SPEC (\w+)", finding.hint):
            members = {server.name: server.member_id for server in cluster.servers}
            for member_id in members.values() if match[1] == "NAME" else [members[match[1]]]:
                assert len(voting - {member_id}) >= 2, f"{finding}: the others have no quorum"
    return str(facts.quorum.known)


@pytest.mark.slow
@pytest.mark.parametrize("start", range(0, COUNT, 200))
def test_reports_are_true(start: int) -> None:
    """Good, bad and unknown quorums must all occur, so that each is tested."""
    answers: Counter[str] = Counter()
    expected = build_cluster()
    for seed in range(start, start + 200):
        cluster = create_random_state(seed)
        cluster.was_leaderless = not cluster.leader
        report = create_report(expected, probe_members(expected, who=caller_for(cluster)), at=NOW)
        try:
            answers[check(cluster, report)] += 1
        except AssertionError as error:
            findings = "\n".join(map(str, report.findings))
            error.add_note(f"state {seed}: {[vars(s) for s in cluster.servers]}\n{findings}")
            raise
    assert min(answers[answer] for answer in ("good", "bad", "unknown")) > 5, answers


#: Depending on the seed, the leader, another member, both or none noticed that c is gone.
SEEDS = range(6)


@pytest.mark.parametrize(
    ("connected", "counts", "seed", "lost"),
    [
        *((True, True, seed, False) for seed in SEEDS),
        *((False, True, seed, True) for seed in SEEDS),
        (False, False, 0, False),
        (False, False, 2, False),
    ],
)
def test_a_member_is_lost_if_the_others_receive_no_data(
    connected, counts, seed, lost, monkeypatch
) -> None:
    """This machine cannot reach c. Other members confirm its loss only if they have metrics."""
    cluster = Simulated(make_cluster(SPEC), seed=seed)
    server = cluster.server("c")
    server.reachable, server.connected = False, connected
    cluster.pass_time(5)
    if not counts:
        parse = probe_module.parse_metrics
        monkeypatch.setattr(
            probe_module, "parse_metrics", lambda *a: replace(parse(*a), received={})
        )
    state = create_report(
        build_cluster(), probe_members(build_cluster(), who=caller_for(cluster)), at=NOW
    ).state
    [member] = [member for member in state.members if member.member_id == server.member_id]
    assert state.is_lost(member) is lost
