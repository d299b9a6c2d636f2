"""Every command obeys the verdict on a member's absence, and no repair is blocked."""

import json
from datetime import UTC, datetime

import pytest

from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import APPLY, QUOTA, RENEW, SSH, STATUS
from tests.health.builders import SPEC
from tests.helpers.command import append
from tests.helpers.kinds import list_kinds

RESTART, REBOOT = (*APPLY, *SSH, "--restart"), ("reboot", "cluster.yaml", *SSH)
COMMANDS = {
    "apply": RESTART,
    "certs": ("certs", "rotate-ca", "cluster.yaml", "--peer", *SSH),
    "reboot": (*REBOOT, "--member", "a"),
    "reclaim": ("reclaim", "cluster.yaml", "--ssh"),
    "remove": ("member", "remove", "cluster.yaml", "a", "--ssh"),
    "upgrade": ("upgrade", "cluster.yaml", *SSH),
}


def count_starts(cluster) -> list[int]:
    return [server.starts for server in cluster.etcd.servers]


def cut_link(cluster, first: str, second: str) -> None:
    for source, target in ((first, second), (second, first)):
        cluster[source].server.dropped |= {cluster[target].server.member_id}


def refuse(cluster, *command: str) -> str:
    """Run a command that must not pause a member, remove one, or move the leader."""
    etcd = cluster.etcd
    before = count_starts(cluster), etcd.leader, etcd.listed
    output = cluster.imagegen(*command, status=1)
    assert (count_starts(cluster), etcd.leader, etcd.listed) == before
    assert not etcd.defragmented
    return output


@pytest.fixture
def unlinked(simulated):
    """Return a cluster whose followers b and c have just lost their link."""
    cut_link(simulated, "b", "c")
    return simulated


@pytest.mark.parametrize("command", sorted(COMMANDS.keys() - {"apply", "certs"}))
def test_the_member_that_both_others_need_stays(unlinked, command):
    output = refuse(unlinked, *COMMANDS[command])
    assert "without a, writes would stop: b cannot reach c" in output
    assert "IMAGEGEN_FORCE=1" in output
    assert "was being changed" not in unlinked.imagegen(*STATUS, "--ssh", status=1)


@pytest.mark.parametrize("command", sorted(COMMANDS.keys() - {"certs"}))
def test_the_operator_can_accept_the_outage(unlinked, command, monkeypatch):
    monkeypatch.setenv("IMAGEGEN_FORCE", "1")
    unlinked.imagegen(*COMMANDS[command])


def test_the_override_does_not_permit_a_removal_without_a_quorum(simulated, monkeypatch):
    monkeypatch.setenv("IMAGEGEN_FORCE", "1")
    simulated.stop("c")
    assert "quorum-at-risk" in list_kinds(refuse(simulated, *COMMANDS["remove"]))


@pytest.mark.parametrize("command", [APPLY, RENEW])
def test_a_change_without_a_restart_is_allowed(simulated, command):
    before = count_starts(simulated)
    cut_link(simulated, "b", "c")
    simulated.imagegen(*command, *SSH)
    assert count_starts(simulated) == before


@pytest.mark.parametrize("command", [RESTART, REBOOT])
def test_one_end_of_the_link_may_restart(unlinked, command):
    unlinked.imagegen(*command, "--member", "b")
    assert count_starts(unlinked) == [0, 1, 0]


@pytest.mark.parametrize("command", ["apply", "certs"])
def test_both_ends_of_the_link_restart_because_that_may_repair_it(unlinked, command):
    assert "without a, writes would stop" in unlinked.imagegen(*COMMANDS[command], status=1)
    assert count_starts(unlinked) == [0, 1, 1]


def test_a_run_explains_why_the_crashing_member_goes_first(simulated):
    simulated["c"].server.crashes = 4
    assert "c: goes first, because b must stay" in simulated.imagegen(*RESTART)


def test_only_the_crashing_member_may_reboot(simulated):
    simulated["c"].server.crashes = 4
    assert "c has crashed 4 times" in refuse(simulated, *COMMANDS["reboot"])
    simulated.imagegen(*REBOOT, "--member", "c")


@pytest.mark.parametrize("command", ["apply", "reclaim", "upgrade"])
def test_a_run_that_may_end_the_crashes_is_allowed(simulated, command):
    simulated["a"].server.crashes = 4
    simulated.imagegen(*COMMANDS[command])


def test_a_dead_member_is_replaced_while_another_crashes(simulated):
    simulated["a"].server.crashes = 4
    simulated.power_off("c")
    simulated.imagegen("member", "replace", "cluster.yaml", "c", "--ssh")


def test_the_leader_moves_only_before_a_restart(simulated):
    etcd, server = simulated.etcd, simulated["a"].server
    server.crashes = 4
    simulated.imagegen(*APPLY, *SSH)
    assert etcd.leader == server.member_id
    etcd.was_leaderless = False
    simulated.imagegen(*RESTART, "--member", "a")
    assert server.starts == 1
    assert not etcd.was_leaderless


@pytest.mark.slow
def test_five_members_tolerate_a_broken_link(tmp_path):
    more = "  - {name: d, address: 192.0.2.14}\n  - {name: e, address: 192.0.2.15}\n"
    cluster = SimulatedCluster(tmp_path, SPEC + more, now=datetime.now(UTC)).install_seeds()
    cut_link(cluster, "a", "b")
    cluster.imagegen(*RESTART)
    cluster.imagegen(*COMMANDS["reclaim"])
    assert count_starts(cluster) == [1] * 5
    assert len(cluster.etcd.defragmented) == 5


def test_a_refusal_names_a_stalled_disk(simulated):
    server = simulated["c"].server
    server.is_stalled, server.connected = True, False
    assert "the disk of c has stalled" in refuse(simulated, *RESTART, "--member", "b")


@pytest.mark.parametrize("command", ["apply", "reboot", "upgrade"])
def test_etcd_keeps_running_beside_a_duplicate_address(simulated, command, monkeypatch):
    twin = "{} (MAC address 52:54:00:00:00:01)".format
    monkeypatch.setattr("imagegen.on_member.scripts.away.find_twin_at", twin)
    assert "duplicate-address" in list_kinds(refuse(simulated, *COMMANDS[command]))


def test_a_restart_ends_at_its_limit_and_is_not_repeated(simulated):
    server = simulated["b"].server
    server.hangs_at_start = True
    append(simulated.path, QUOTA)
    output = simulated.imagegen(*APPLY, *SSH, status=1)
    assert "restart-timeout" in list_kinds(output)
    assert "simulated failure" in output
    assert "ETCD_QUOTA_BACKEND_BYTES" in server.locate("/etc/default/etcd").read_text()
    simulated.imagegen(*APPLY, *SSH, status=1)
    assert count_starts(simulated) == [0, 1, 0]


def test_a_member_that_could_not_connect_again_is_not_rebooted(simulated, monkeypatch):
    """Its open connections still work, as behind a stateful firewall."""
    links = {simulated[name].server.peer_url: "lost" for name in "bc"}
    answer = json.dumps({"links": links, "is_active": True, "crashes": 0, "is_stalled": False})
    monkeypatch.setattr(type(simulated["a"]), "_test_peers", lambda *_: answer)
    assert "cannot open a new connection" in refuse(simulated, *COMMANDS["reboot"])


def test_reboot_says_that_it_needs_a_running_etcd(simulated):
    simulated.stop("a")
    output = simulated.imagegen(*COMMANDS["reboot"], status=1)
    assert "needs a running etcd" in output
    assert "was being changed" not in output


@pytest.fixture
def waiting(simulated):
    """Return a cluster in which b has started, but does not join."""
    server = simulated["b"].server
    server.connected, server.is_waiting = False, True
    return simulated


def test_a_waiting_member_fails_the_run_only_at_its_end(waiting):
    output = waiting.imagegen(*RENEW, *SSH, status=1)
    assert output.count("b: etcd is waiting") == 2
    assert output.index("a: done") < output.rindex("error[no-quorum]: b")
    assert "replace that member" not in waiting.imagegen(*STATUS, "--ssh", status=1)


def test_no_other_member_restarts_while_one_is_waiting(waiting):
    waiting["b"].server.hangs_at_start = True
    assert "quorum-at-risk" in list_kinds(waiting.imagegen(*RESTART, status=1))
    assert count_starts(waiting) == [0, 1, 0]
