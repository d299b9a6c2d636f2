"""Find members that cannot connect to each other, although etcd counts them as connected.

If packets are dropped, etcd keeps a peer active for minutes. But it also tests each peer with
requests of its own, and counts the round trips: every 30 seconds, or every five while the test
fails (etcd, rafthttp/probing_status.go). So a broken link shows after one to three minutes.
"""

from functools import partial

from imagegen.client.client import Caller
from imagegen.health.cluster_state import ClusterState
from imagegen.health.faults import Link
from imagegen.health.metrics import MemberMetrics
from imagegen.health.probe import fetch_metrics
from imagegen.session.expected import ExpectedCluster

#: Seconds between two round trips in the metrics, on a working link and on a broken one.
WORKING_INTERVAL, BROKEN_INTERVAL = 30.0, 5.0
#: etcd tests two connections to each peer.
CONNECTIONS = 2
#: Round trips on each connection while a member starts, before the other one notices it.
MARGIN = 3
#: A working link can also have round trips in one short interval, but not in two in a row.
MEASUREMENTS = 2


def find_failing_links(
    state: ClusterState, expected: ExpectedCluster, caller: Caller, skipped: frozenset[Link]
) -> set[Link]:
    """Return further links that fail now. Wait only if some have failed before."""
    probes = {probe.member_id: probe for probe in state.own_probes}
    links = {
        (source, target)
        for source in probes
        for target in probes
        if _has_failed(probes[source].metrics, target, probes[target].metrics)
    } - skipped
    if not links:
        return links

    def fetch_counts() -> dict[Link, int]:
        sources = [probes[source] for source in {source for source, _ in links}]
        tasks = [partial(fetch_metrics, expected, caller, None, probe) for probe in sources]
        return {
            (probe.member_id, target): count
            for probe in filter(None, caller.clock.run_concurrently(tasks, within=caller.timeout))
            for target, count in probe.metrics.round_trips.items()
        }

    before = fetch_counts()
    for _ in range(MEASUREMENTS):
        if links:
            caller.clock.sleep(1.1 * BROKEN_INTERVAL)
            after = fetch_counts()
            links = {
                link
                for link in links & before.keys() & after.keys()
                if after[link] - before[link] >= CONNECTIONS
            }
            before = after
    return links


def _has_failed(source: MemberMetrics, target_id: int, target: MemberMetrics) -> bool:
    """Tell whether a difference in round trips is too large to result from a later start."""
    if source.uptime is None or target.uptime is None:
        return False
    together = min(source.uptime, target.uptime)
    usual = (source.uptime - together) / BROKEN_INTERVAL + together / WORKING_INTERVAL + MARGIN
    count = source.round_trips.get(target_id, 0)
    return count > CONNECTIONS * usual or target_id in source.never_reached
