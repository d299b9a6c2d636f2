"""Findings about a cluster that half works: lost packets, stalled disks, crashes, stuck writes."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from imagegen.health.cluster_state import ClusterState
from imagegen.health.commit_check import compute_write_timeout
from imagegen.health.findings.context import Finding, FindingContext, error, warning
from imagegen.health.findings.restore import NO_QUORUM
from imagegen.health.kinds import Kind
from imagegen.health.peer_check import get_member_id

_SEE_MTU = "see `imagegen docs troubleshooting large-packets-are-lost`."
#: The findings whose hints only guess, once a fault of their member or of any member is known.
_MEMBER_SYMPTOMS = (Kind.CUT_OFF, Kind.FIRST_BOOT, Kind.UNREACHABLE)
_CLUSTER_SYMPTOMS = (*NO_QUORUM, Kind.WRITES_STUCK)


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report each fault, except for links that do not work at all."""
    yield from _find_narrow_links(context.state)
    yield from _find_faulty_members(context.state)
    yield from _find_stuck_writes(context)


def explain_by_faults(state: ClusterState, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Yield the findings. Those that a fault causes refer to it, instead of to a replacement."""
    faults, names = state.faults, _map_names(state)
    causes = {names[end]: "mtu" for link in faults.narrow_links for end in link}
    causes |= {names[member_id]: "stalled-disk" for member_id in faults.stalled}
    for finding in findings:
        if finding.kind in _MEMBER_SYMPTOMS and finding.where in causes:
            yield replace(finding, hint=f"Fix `{causes[finding.where]}` first.")
        elif finding.kind in _CLUSTER_SYMPTOMS and causes:
            yield replace(finding, hint=f"Fix `{min(causes.values())}` first.")
        else:
            yield finding


def _map_names(state: ClusterState) -> dict[int, str]:
    """Return the members' names by ID. During first boot, the cluster does not list them yet."""
    return {get_member_id(probe): probe.name for probe in state.probes}


def _find_narrow_links(state: ClusterState) -> Iterator[Finding]:
    names, links = _map_names(state), state.faults.narrow_links
    if pairs := sorted((names[source], names[target]) for source, target in links):
        members = sorted({name for pair in pairs for name in pair})
        routes = ", ".join(f"from {source} to {target}" for source, target in pairs)
        if len(pairs) == len(members) * (len(members) - 1):
            routes = "between these members"
        hint = (
            "The members' MTU is larger than the network's, or the network loses many packets."
            " Correct the network, or lower the members' MTU, also in `network.mtu` or `nics`:"
            f" {_SEE_MTU}"
        )
        message = f"TCP connects, but large packets are lost {routes}"
        yield error(Kind.MTU, ", ".join(members), message, hint)


def _find_faulty_members(state: ClusterState) -> Iterator[Finding]:
    faults = state.faults
    for member_id, name in _map_names(state).items():
        if member_id in faults.stalled:
            create = warning if member_id in state.serving else error
            hint = (
                "Check the disk and its storage, and read `sudo dmesg` on the member. A snapshot of"
                " the VM can also leave a file system frozen. A restart of etcd does not help."
            )
            yield create(Kind.STALLED_DISK, name, "etcd hangs in a request to its disk", hint)
        if count := faults.crashes.get(member_id):
            message = f"etcd has crashed {count} times, the last time in the past ten minutes"
            hint = (
                "On the member, `journalctl --unit=etcd` shows why, such as a lack of memory. If"
                " that is fixed, wait ten minutes, or restart this member."
            )
            yield warning(Kind.CRASHES, name, message, hint)


def _find_stuck_writes(context: FindingContext) -> Iterator[Finding]:
    state = context.state
    if state.faults.are_writes_stuck:
        message = (
            f"writes do not commit: the leader {state.get_name(state.leader)} has waiting entries,"
            f" and has not committed any for {compute_write_timeout(context.expected):g} s"
        )
        hint = (
            "The members' MTU may be larger than the network's, or their disks may have stalled."
            f" `imagegen status SPEC --ssh` tests both. For the MTU, {_SEE_MTU}"
        )
        yield error(Kind.WRITES_STUCK, context.expected.cluster.name, message, hint)
