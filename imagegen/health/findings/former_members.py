"""Findings about machines of former members that have returned with their data."""

from collections.abc import Iterator, Sequence
from urllib.parse import urlsplit

from imagegen.etcd.destructive_advice import RESCUE, SAVE
from imagegen.etcd.ids import format_id
from imagegen.health.findings.context import Finding, FindingContext, error, warning
from imagegen.health.kinds import Kind
from imagegen.health.probe import MemberProbe

SHUT_DOWN = "shut down these machines, and prevent them from starting again"


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report former members that are running. With a quorum they are a second cluster."""
    state = context.state
    # A current member may still have its old address in addition.
    running = [
        probe
        for probe in context.former_probes
        if state.is_foreign(probe) or probe.member_id not in state.statuses
    ]
    serving = [probe for probe in running if probe.quorum_read.is_good]
    if serving:
        message = (
            "former members are running as a second cluster with ID "
            f"{format_id(serving[0].cluster_id)}. Clients with the old endpoints write to it, and "
            "those writes never reach this cluster"
        )
        save = SAVE.format(name=urlsplit(serving[0].client_url).hostname)
        hint = (
            "Give all clients the current endpoints. Save the second cluster's data: "
            f"`{save}`. Then {SHUT_DOWN}."
        )
        yield error(Kind.SECOND_CLUSTER, _join_names(running), message, hint)
    elif running:
        message = (
            "etcd is running on former members, which could form a second cluster if more of them "
            "start"
        )
        rescue = RESCUE.format(name=running[0].name if len(running) == 1 else "NAME")
        hint = (
            f"They may have writes that this cluster lacks, so save their data: `{rescue}`. "
            f"Then {SHUT_DOWN}."
        )
        yield warning(Kind.SECOND_CLUSTER, _join_names(running), message, hint)


def _join_names(probes: Sequence[MemberProbe]) -> str:
    return ", ".join(f"{probe.name} ({urlsplit(probe.client_url).hostname})" for probe in probes)
