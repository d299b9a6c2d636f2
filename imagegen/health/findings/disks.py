"""Findings about the free space of the members' data directories, which only SSH shows."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from imagegen.base.wording import format_count
from imagegen.client.errors import Cause, get_cause
from imagegen.health.cluster_state import ClusterState
from imagegen.health.findings.context import Finding, warning
from imagegen.health.findings.performance import format_size
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import MachineFacts

#: Bytes for etcd's next WAL files, of which each has 64 MB.
WAL_RESERVE = 256 << 20
#: etcd needs an inode for each WAL file and each snapshot, and keeps about a dozen of them.
INODE_RESERVE = 100
_FIX_DISK = "Fix `disk-full` first."


def find_full_disks(state: ClusterState, machines: MachineFacts) -> Iterator[Finding]:
    """Warn about each member whose disk is nearly full."""
    sizes = {probe.name: probe.status.db_size for probe in state.probes if probe.status}
    for name, free in machines.free_space.items():
        yield from check_free_space(name, free, sizes.get(name, 0))
    for name, free in machines.free_inodes.items():
        yield from check_free_inodes(name, free)


def explain_by_full_disks(
    state: ClusterState, machines: MachineFacts, findings: Iterable[Finding]
) -> Iterator[Finding]:
    """Do not suspect a certificate if a connection breaks because etcd restarts on a full disk."""
    full = {name for name, free in machines.free_space.items() if free < WAL_RESERVE}
    full |= {name for name, free in machines.free_inodes.items() if free < INODE_RESERVE}
    dropping = {p.name for p in state.probes if get_cause(p.error) is Cause.DISCONNECTED}
    for finding in findings:
        if finding.kind == Kind.REFUSED and finding.where in full & dropping:
            message = "closes connections, probably because etcd restarts on its full disk"
            yield replace(finding, kind=Kind.UNREACHABLE.value, what=message, hint=_FIX_DISK)
        elif finding.kind == Kind.UNREACHABLE and finding.where in full:
            yield replace(finding, hint=f"{_FIX_DISK} {finding.hint}")
        else:
            yield finding


def check_free_space(name: str, free: int, database_size: int) -> Iterator[Finding]:
    """Warn unless the WAL can grow, and a copy of the database fits, as to defragment it."""
    if free < (needed := database_size + WAL_RESERVE):
        yield warning(
            Kind.DISK_FULL,
            name,
            f"its data directory has only {format_size(free)} free, but needs"
            f" {format_size(needed)}. etcd stops when the disk is full",
            "Enlarge the disk, or delete other files on it. Do not delete etcd's files.",
        )


def check_free_inodes(name: str, free: int) -> Iterator[Finding]:
    """Warn unless etcd can create its next files."""
    if free < INODE_RESERVE:
        yield warning(
            Kind.DISK_FULL,
            name,
            f"its data directory has only {format_count(free, 'free inode')}. etcd stops when it"
            " cannot create a file",
            "Delete other files on that disk: see `df --inodes`. Do not delete etcd's files.",
        )
