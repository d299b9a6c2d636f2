"""Parse a member's metrics about its disk and its peers (prometheus.io, exposition formats)."""

import math
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import field, replace
from datetime import datetime

from imagegen.base.values import frozen

_SAMPLE = re.compile(r"^([a-z_]+)(?:\{([^}]*)\})? (\S+)", re.MULTILINE)
_BOUND = re.compile(r'(?:^|,)le="([0-9.e+-]+)"')
_PEER = re.compile(r'(?:^|,)(?:Remote|From|To)="([0-9a-f]+)"')


@frozen
class MemberMetrics:
    """Measurements of a member since its etcd started."""

    #: 99th percentile of WAL fsyncs in seconds; None if there were too few. Every write waits for
    #: one.
    fsync: float | None = None
    #: 99th percentile of commits to the database in seconds; None if there were too few.
    commit: float | None = None
    #: Size limit of the database in bytes; 0 if unknown, -1 if there is none.
    quota: int = 0
    #: Version of etcd; empty if unknown.
    version: str = ""
    #: Whether there is a connection to each other member, by ID.
    peers: Mapping[int, bool] = field(default_factory=dict)
    #: Bytes received from each other member, by ID.
    received: Mapping[int, int] = field(default_factory=dict)
    #: The number of etcd's own tests of each other member, by ID.
    round_trips: Mapping[int, int] = field(default_factory=dict)
    #: The members for which all of these tests have failed.
    never_reached: frozenset[int] = frozenset()
    #: Seconds since etcd started; None if unknown.
    uptime: float | None = None

    def reaches(self, member_id: int) -> bool | None:
        """Tell whether the member is connected to another one; None without metrics about peers.

        etcd has no metric for a peer that it has not reached since its start.
        """
        return self.peers.get(member_id, False) if self.peers else None

    def without_connections(self, member_ids: Collection[int]) -> MemberMetrics:
        """Return the metrics with these members marked as not connected."""
        peers = {peer: up and peer not in member_ids for peer, up in self.peers.items()}
        return replace(self, peers=peers)


def parse_metrics(text: str, at: datetime | None = None) -> MemberMetrics:
    """Parse the text of /metrics, sent ``at`` this time. Missing metrics keep their defaults."""
    samples: defaultdict[str, list[tuple[str, float]]] = defaultdict(list)
    for name, labels, value in _SAMPLE.findall(text):
        # Ignore NaN and negative numbers. A quota of -1 means that there is none.
        with suppress(ValueError):
            if float(value) >= 0 or name == "etcd_server_quota_backend_bytes":
                samples[name].append((labels, float(value)))
    _, quota = next(iter(samples["etcd_server_quota_backend_bytes"]), ("", 0.0))
    version, _ = next(iter(samples["etcd_server_version"]), ("", 0.0))
    active = _group_by_peer(samples["etcd_network_active_peers"])
    received = _group_by_peer(samples["etcd_network_peer_received_bytes_total"])
    round_trips = _group_by_peer(samples["etcd_network_peer_round_trip_time_seconds_count"])
    durations = _group_by_peer(samples["etcd_network_peer_round_trip_time_seconds_sum"])
    _, started = next(iter(samples["process_start_time_seconds"]), ("", 0.0))
    commits = samples["etcd_disk_backend_commit_duration_seconds_bucket"]
    return MemberMetrics(
        fsync=_compute_99th_percentile(samples["etcd_disk_wal_fsync_duration_seconds_bucket"]),
        commit=_compute_99th_percentile(commits),
        quota=int(max(-1, quota)) if quota < 2**63 else 0,
        version=version.removeprefix('server_version="').removesuffix('"'),
        peers={peer: count > 0 for peer, count in active},
        received={peer: int(count) for peer, count in received if count < math.inf},
        round_trips={peer: int(count) for peer, count in round_trips if count < math.inf},
        never_reached=frozenset(peer for peer, seconds in durations if not seconds),
        uptime=at.timestamp() - started if at and started else None,
    )


def _group_by_peer(samples: list[tuple[str, float]]) -> Iterator[tuple[int, float]]:
    for labels, value in samples:
        if peer := _PEER.search(labels):
            yield int(peer[1], 16), value


def _compute_99th_percentile(buckets: list[tuple[str, float]]) -> float | None:
    """Return the upper bound of the histogram bucket with the 99th percentile."""
    total = max((count for _, count in buckets), default=0)
    bounds = ((_BOUND.search(labels), count) for labels, count in buckets)
    counts = sorted((float(bound[1]), count) for bound, count in bounds if bound)
    if total < 100 or not counts:
        return None  # too few measurements for a percentile
    return next((bound for bound, count in counts if count >= 0.99 * total), counts[-1][0])
