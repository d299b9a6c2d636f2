"""Findings about settings that would do harm at the next start of etcd, which only SSH shows."""

from __future__ import annotations

from collections.abc import Iterator

from imagegen.cluster.cluster import Cluster
from imagegen.etcd.quota import QUOTA
from imagegen.live.cluster_state import ClusterState
from imagegen.live.findings.context import Finding, warning
from imagegen.live.machine_check import MachineFacts
from imagegen.on_member.common.hazards import DIRECTORIES, find_hazards


def find_unsafe_settings(
    cluster: Cluster, view: ClusterState, machines: MachineFacts
) -> Iterator[Finding]:
    """Warn about each member whose /etc/default/etcd makes a restart unsafe."""
    for probe in view.probes:
        if not (saved := machines.settings.get(probe.name)):
            continue
        present, size = dict(saved), 0
        if probe.member:  # etcd does not report its directories
            wanted = cluster.settings(probe.member)
            present |= {name: wanted.get(name, "") for name in DIRECTORIES}
        if probe.status and probe.metrics.quota:
            present[QUOTA], size = str(probe.metrics.quota), probe.status.db_size
        for finding, hint in find_hazards(saved, present, size):
            yield warning("unsafe-setting", probe.name, finding, hint)
