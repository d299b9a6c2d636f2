"""`status` names the cause in a cluster that half works."""

import json

import pytest

from tests.harness.simulation.machine import SimulatedMachine
from tests.harness.simulation.operator import STATUS
from tests.helpers.kinds import list_kinds


def list_findings(cluster, *options: str, status: int) -> dict[str, dict[str, str]]:
    """Return the errors and warnings by their kind."""
    done = cluster.try_imagegen(*STATUS, "--json", *options)
    assert done.returncode == status, done.stdout
    return {finding["kind"]: finding for finding in json.loads(done.stdout)["problems"]}


def get_ids(cluster, names: str) -> frozenset[int]:
    return frozenset(cluster[name].server.member_id for name in names)


def test_stuck_writes_are_found_without_a_write(simulated):
    simulated.etcd.backlog, before = 1, simulated.etcd.state
    assert "MTU" in list_findings(simulated, status=1)["writes-stuck"]["hint"]
    assert simulated.etcd.state == before


def test_a_slow_cluster_with_a_backlog_is_healthy(simulated, monkeypatch):
    etcd, pass_time = simulated.etcd, simulated.etcd.pass_time

    def commit_every_six_seconds(seconds: float) -> None:
        if (etcd.time + seconds) // 6 > etcd.time // 6:
            etcd.put(1)
        pass_time(seconds)

    etcd.backlog = 100
    monkeypatch.setattr(etcd, "pass_time", commit_every_six_seconds)
    assert "writes-stuck" not in list_findings(simulated, status=0)


@pytest.mark.parametrize("fault", ["blocked", "dropped"])
def test_ssh_shows_a_new_fault_of_a_link(simulated, fault):
    setattr(simulated["b"].server, fault, get_ids(simulated, "c"))
    assert list_findings(simulated, "--ssh", status=1)["link"]["where"] == "b, c"


def test_a_firewall_for_the_ssh_user_is_not_a_broken_link(simulated):
    simulated["b"].server.dropped_for_login = get_ids(simulated, "ac")
    assert "link" not in list_findings(simulated, "--ssh", status=0)


def test_a_member_that_cannot_open_any_new_connection_fails(simulated):
    """Its open connections still work, as behind a stateful firewall."""
    simulated["b"].server.dropped = get_ids(simulated, "ac")
    assert "link" in list_findings(simulated, "--ssh", status=1)


def test_without_sudo_the_cause_of_that_is_unknown(simulated):
    server = simulated["b"].server
    server.dropped_for_login, server.has_sudo = get_ids(simulated, "ac"), False
    assert "it is unknown whether" in simulated.imagegen("status", "--ssh")


def test_an_etcd_that_has_just_stopped_is_not_a_broken_link(simulated, monkeypatch):
    def test_peers(machine, urls, *_) -> str:
        links = dict.fromkeys(urls, "open") | {simulated["c"].server.peer_url: "refused"}
        is_active = machine.server.name != "c"
        return json.dumps({"links": links, "is_active": is_active, "crashes": 0, "is_stalled": 0})

    monkeypatch.setattr(SimulatedMachine, "_test_peers", test_peers)
    assert "link" not in list_findings(simulated, "--ssh", status=0)


@pytest.mark.parametrize("output", ["", "[]", '{"links": 1}', '{"links": {}, "crashes": "x"}'])
def test_a_damaged_answer_is_not_evidence(simulated, monkeypatch, output):
    monkeypatch.setattr(SimulatedMachine, "_test_peers", lambda *_: output)
    list_findings(simulated, "--ssh", status=0)


def test_the_mtu_explains_stuck_writes(simulated):
    simulated["a"].server.narrow, simulated.etcd.backlog = get_ids(simulated, "bc"), 1
    findings = list_findings(simulated, "--ssh", status=1)
    assert "from a to b, from a to c" in findings["mtu"]["what"]
    assert findings["writes-stuck"]["hint"] == "Fix `mtu` first."
    assert "link" not in findings


def test_a_member_that_the_mtu_keeps_out_is_not_to_be_replaced(simulated):
    simulated["a"].server.narrow, simulated["c"].server.is_stuck = get_ids(simulated, "c"), True
    findings = list_findings(simulated, "--ssh", status=1)
    assert findings["unreachable"]["hint"] == "Fix `mtu` first."


def test_a_stalled_disk_is_an_error_once_the_member_does_not_serve(simulated):
    server = simulated["c"].server
    server.is_stalled = True
    assert list_findings(simulated, "--ssh", status=0)["stalled-disk"]["where"] == "c"
    server.connected = False
    findings = list_findings(simulated, "--ssh", status=1)
    assert findings["stalled-disk"]["severity"] == "error"
    assert findings["cut-off"]["hint"] == "Fix `stalled-disk` first."


def test_three_crashes_are_reported_also_while_etcd_is_down(simulated):
    simulated["c"].server.crashes = 2
    assert "crashes" not in list_findings(simulated, "--ssh", status=0)
    simulated["c"].server.crashes = 3
    assert list_findings(simulated, "--ssh", status=0)["crashes"]["where"] == "c"
    simulated.stop("c")
    assert list_findings(simulated, "--ssh", status=1)["crashes"]["where"] == "c"


@pytest.mark.parametrize("command", ["status", "diff"])
def test_a_disk_without_inodes_is_full(simulated, command):
    simulated["b"].server.free_inodes = 2
    output = simulated.imagegen(command, "cluster.yaml", "--ssh")
    assert "disk-full" in list_kinds(output)
    assert "2 free inodes" in output
