"""Step 3 of the clients' CA stops while a forgotten client still has members."""

import re

import pytest

from imagegen.operations.certs.client_watch import RECONNECT_TIME
from tests.harness.simulation.client import SimulatedClock
from tests.harness.simulation.machine import OPERATOR_ADDRESS, SimulatedMachine
from tests.harness.simulation.operator import SSH, read_certificate, read_pki
from tests.health.rejection_lines import NO_CERTIFICATE, REVOKED, format_rejection, write_journal

ROTATE = ("certs", "rotate-ca", "cluster.yaml")
FORGOTTEN, HEALTH_CHECK, THIEF = "198.51.100.7", "198.51.100.8", "198.51.100.9"


@pytest.fixture(scope="module")
def at_step_2(_simulated, tmp_path_factory):
    cluster = _simulated.copy_to(tmp_path_factory.mktemp("rotation"))
    for option in ("--client", "--next"):
        cluster.imagegen(*ROTATE, option, *SSH)
    return cluster


@pytest.fixture
def cluster(at_step_2, tmp_path):
    return at_step_2.copy_to(tmp_path / "rotating")


def reject_after_restart(cluster, monkeypatch, *addresses: str) -> None:
    """Let a health check and a revoked client fail all the time, and others after a restart."""
    checks = [format_rejection(HEALTH_CHECK, NO_CERTIFICATE)] * 2
    for name in cluster.names:
        write_journal(cluster[name], *checks, format_rejection(THIEF, REVOKED))
    start = SimulatedMachine.start

    def start_and_reject(machine) -> None:
        start(machine)
        clients = (HEALTH_CHECK, THIEF, OPERATOR_ADDRESS, *addresses)
        # The simulated clock does not follow the real one, so these lines must stay new.
        write_journal(machine, *(format_rejection(a, NO_CERTIFICATE) for a in clients), age=-600)

    monkeypatch.setattr(SimulatedMachine, "start", start_and_reject)


def take_step_3(cluster):
    return cluster.try_imagegen(*ROTATE, "--next", "--ssh", typed="y\ny\n")


def test_the_step_stops_once_and_the_printed_command_finishes_it(cluster, simulated, monkeypatch):
    old = read_certificate(read_pki(simulated).clients["app"])
    reject_after_restart(cluster, monkeypatch, FORGOTTEN)
    done = take_step_3(cluster)
    assert done.returncode == 1
    assert [item in done.stderr for item in (FORGOTTEN, HEALTH_CHECK, THIEF)] == [
        True,
        False,
        False,
    ]
    assert sum(server.accepts(old, "") for server in cluster.etcd.servers) == 2
    command = done.stderr.partition("`imagegen ")[2].partition("`")[0]
    done = cluster.try_imagegen(*command.split(), typed="y\n")
    assert (done.returncode, FORGOTTEN in done.stdout + done.stderr) == (0, True)
    assert not any(server.accepts(old, "") for server in cluster.etcd.servers)


def test_clients_that_were_rejected_before_do_not_stop_it(cluster, monkeypatch):
    reject_after_restart(cluster, monkeypatch)
    done = take_step_3(cluster)
    assert (done.returncode, done.stderr.count("warning")) == (0, 1)
    assert HEALTH_CHECK in done.stderr.partition("as before this run")[2]


def test_with_yes_it_only_warns(cluster, monkeypatch):
    reject_after_restart(cluster, monkeypatch, FORGOTTEN)
    output = cluster.imagegen(*ROTATE, "--next", *SSH)
    assert FORGOTTEN in output
    assert "watching" not in output


def test_a_client_that_reconnects_during_the_wait_stops_it(cluster, monkeypatch):
    for name in cluster.names:
        write_journal(cluster[name])
    sleep = SimulatedClock.sleep

    def sleep_and_reject(clock, seconds: float) -> None:
        sleep(clock, seconds)
        for name in cluster.names if seconds == RECONNECT_TIME else ():
            write_journal(cluster[name], format_rejection(FORGOTTEN, NO_CERTIFICATE))

    monkeypatch.setattr(SimulatedClock, "sleep", sleep_and_reject)
    done = take_step_3(cluster)
    assert (done.returncode, FORGOTTEN in done.stderr) == (1, True)


def test_a_single_rejection_from_before_the_step_does_not_stop_it(cluster):
    for name in cluster.names:
        write_journal(cluster[name], format_rejection(FORGOTTEN, NO_CERTIFICATE), age=280)
    done = take_step_3(cluster)
    assert (done.returncode, FORGOTTEN in done.stdout + done.stderr) == (0, False)


def test_without_the_journal_it_warns_before_it_asks(cluster):
    declined = cluster.try_imagegen(*ROTATE, "--next", "--ssh", typed="y\nn\n")
    assert (declined.returncode, "cannot read" in declined.stdout) == (1, True)
    assert read_pki(cluster).rotation.step == 2
    done = take_step_3(cluster)
    assert (done.returncode, "cannot read" in done.stderr) == (0, True)
    assert "watching" not in done.stdout


def test_it_watches_the_first_member_whose_journal_it_can_read(cluster):
    order = cluster.try_imagegen(*ROTATE, "--next", "--ssh", typed="y\nn\n").stdout
    _, second, _ = re.search(r"at a time: (\w), (\w), (\w)", order).groups()
    write_journal(cluster[second])
    assert re.findall(r"(\w+): watching", take_step_3(cluster).stdout) == [second]
