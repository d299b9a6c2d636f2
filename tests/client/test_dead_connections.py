"""etcd counts a peer that has lost power as connected for minutes."""

import pytest

from imagegen.health.probe import fetch_metrics, probe_members
from imagegen.session.session import Session
from tests.conftest import NOW


@pytest.mark.parametrize("leader", "ab")
def test_a_peer_that_sends_nothing_is_not_connected(simulated, leader):
    etcd, lost = simulated.etcd, simulated["c"].server
    etcd.lead(simulated[leader].server.member_id)
    lost.reachable = lost.connected = False
    expected = Session.from_spec(simulated.spec, simulated.pki).expected
    for etcd.seed in range(4):  # the seed decides which members have noticed the loss
        probes = probe_members(expected, who=simulated.who)
        assert not any(probe.metrics.reaches(lost.member_id) for probe in probes)


def test_a_second_measurement_that_times_out_proves_nothing(simulated, monkeypatch):
    def answer_only_once(known, caller, clock, probe):
        """Only the first measurement has a clock. A task that takes too long results in None."""
        return fetch_metrics(known, caller, clock, probe) if clock else None

    monkeypatch.setattr("imagegen.health.probe.fetch_metrics", answer_only_once)
    etcd, lost = simulated.etcd, simulated["c"].server
    lost.reachable = lost.connected = False
    expected = Session.from_spec(simulated.spec, simulated.pki).expected
    still_connected = []
    for etcd.seed in range(4):
        probes = probe_members(expected, who=simulated.who, clock=lambda: NOW)
        still_connected += [probe for probe in probes if probe.metrics.reaches(lost.member_id)]
    assert still_connected
