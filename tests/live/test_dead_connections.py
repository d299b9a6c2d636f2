"""etcd counts a peer that has lost power as connected for minutes."""

import pytest

from imagegen.live.expected import ExpectedCluster
from imagegen.live.probe import probe_members


@pytest.mark.parametrize("leader", "ab")
def test_a_peer_that_sends_nothing_is_not_connected(simulated, leader):
    etcd, lost = simulated.etcd, simulated["c"].server
    etcd.lead(simulated[leader].server.member_id)
    lost.reachable = lost.connected = False
    expected = ExpectedCluster.load(simulated.spec, simulated.pki)
    for etcd.seed in range(4):  # the seed decides which members have noticed the loss
        probes = probe_members(expected, who=simulated.who)
        assert not any(probe.metrics.reaches(lost.member_id) for probe in probes)
