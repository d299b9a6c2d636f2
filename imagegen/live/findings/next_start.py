"""Findings about settings that would do harm at the next start of etcd, which only SSH shows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from imagegen.etcd.quota import QUOTA
from imagegen.live.cluster_state import ClusterState
from imagegen.live.expected import ExpectedCluster
from imagegen.live.findings.context import Finding, warning
from imagegen.live.machine_check import MachineFacts
from imagegen.on_member.common.hazards import DIRECTORIES, find_hazards
from imagegen.store.received import Item, Received


def find_unsafe_settings(
    known: ExpectedCluster, view: ClusterState, machines: MachineFacts
) -> Iterator[Finding]:
    """Warn about each member whose /etc/default/etcd makes a restart unsafe."""
    for probe in view.probes:
        if not (saved := machines.settings.get(probe.name)):
            continue
        present, size, unknown = dict(saved), 0, list(DIRECTORIES)
        diagnosis = machines.diagnoses.get(probe.name)
        if probe.status and diagnosis and diagnosis.last_directory:
            present["ETCD_DATA_DIR"] = diagnosis.last_directory
            unknown.remove("ETCD_DATA_DIR")
        if probe.status and probe.metrics.quota:
            present[QUOTA], size = str(probe.metrics.quota), probe.status.db_size
        for finding, hint in find_hazards(saved, present, size):
            yield warning("unsafe-setting", probe.name, finding, hint)
        if received := known.received.find(probe.member_id):
            yield from _find_edited_directories(received, saved, unknown)


def _find_edited_directories(
    received: Received, saved: Mapping[str, str], names: Iterable[str]
) -> Iterator[Finding]:
    """Report directories that no seed has set. It is unknown whether etcd already uses them."""
    if "ETCD_NAME" not in received.settings:  # the store does not know this member's seed
        return
    for name in names:
        if (
            saved.get(name, "").rstrip("/")
            not in received.settings.get(name, Item()).possible_values
        ):
            message = f"{name} was changed on the member, so etcd may restart without its data"
            hint = "Before it restarts, compare it with the running etcd: imagegen diff SPEC --ssh"
            yield warning("unsafe-setting", received.name, message, hint)
