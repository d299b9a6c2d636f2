"""Findings about a restore that has not reached all members."""

from collections.abc import Iterator

from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice
from imagegen.etcd.ids import format_id
from imagegen.health.cluster_state import ClusterState, find_name
from imagegen.health.findings.context import Finding, FindingContext, error
from imagegen.health.kinds import Kind
from imagegen.health.old_store import USE_NEWEST_COPY
from imagegen.store.former_members import find_generation, list_replaced_ids
from imagegen.store.runs import Run

#: Findings that only say, with a wrong cause, that some members are still in the old cluster.
OTHER_CLUSTER = (
    *(Kind.FOREIGN_CLUSTER, Kind.WRONG_TOKEN, Kind.SECOND_CLUSTER, Kind.ACCIDENTAL_CLUSTER),
    *(Kind.MEMBER_ID, Kind.NOT_STARTED, Kind.LINK, Kind.UNKNOWN_CLUSTER, Kind.ABANDONED_CLUSTER),
)
NO_QUORUM = (Kind.NO_QUORUM, Kind.QUORUM_UNKNOWN)


def find_unexpected_clusters(context: FindingContext, run: Run) -> Iterator[Finding]:
    """Report each running cluster that an unfinished restore neither replaces nor creates."""
    expected = context.expected
    replaced = list_replaced_ids(expected.history, expected.record, run)
    for cluster_id, probes in context.state.group_by_cluster().items():
        if cluster_id not in (format_id(expected.record.cluster_id), *replaced):
            message = (
                f"cluster {cluster_id} is running, but the store has an unfinished restore of"
                f" another cluster from {run.task.arguments[0]}. This copy of the store is"
                " probably out of date"
            )
            hint = f"Do not continue that restore. {USE_NEWEST_COPY}"
            yield error(Kind.UNKNOWN_CLUSTER, ", ".join(p.name for p in probes), message, hint)


def describe_restore(context: FindingContext, run: Run) -> tuple[str, str]:
    """Return the message and the hint for an unfinished restore."""
    restored = (
        f"{', '.join(run.finished)} {'was' if len(run.finished) == 1 else 'were'} restored, but "
    )
    message = (
        f"the restore from {run.task.arguments[0]} is incomplete:"
        f" {restored if run.finished else ''}the restore script has not run on"
        f" {', '.join(run.remaining)}"
    )
    hint = f"If the restore is no longer running, continue it with: {run.task}"
    if number := _find_unchanged_generation(context, run):
        return f"{message}. All members are still in the old cluster", (
            f"To abandon the restore and keep the current data, run `imagegen store use {number} "
            f"SPEC`. To continue the restore: {run.task}"
        )
    way_back = "To return to the earlier data, see `imagegen docs other-restores go-back`."
    replacements = (suggest_replacing_unrestored(context.state, name) for name in run.remaining)
    return message, " ".join((way_back, *filter(None, replacements), hint))


def suggest_replacing_unrestored(state: ClusterState, name: str) -> str:
    """Return how a member that a restore has missed returns if it is lost; else an empty text."""
    if any(probe.name == name and state.is_foreign(probe) for probe in state.probes):
        return ""
    entry = next((member for member in state.members if find_name(state, member) == name), None)
    if state.serving and not entry:
        advice = give_advice(Advice.REJOIN, {Evidence.UNLISTED, Evidence.NOTHING_NEWER}, name=name)
        return f"{name} can no longer be restored, so {advice}."
    if advice := give_advice(Advice.REPLACE, state.collect_evidence(entry), name=name):
        return f"If the machine of {name} is lost, {advice}."
    return ""


def _find_unchanged_generation(context: FindingContext, run: Run) -> int | None:
    """Return the store's generation of the old cluster, if every member answers with its ID."""
    ids = {probe.cluster_id for probe in context.state.probes if probe.name in run.members}
    if run.finished or len(ids) != 1 or context.state.cluster_id in ids:
        return None
    found = find_generation(context.expected.history, ids.pop())
    return found[0] if found else None


def is_caused_by_restore(context: FindingContext, finding: Finding, run: Run) -> bool:
    """Tell whether an unfinished restore explains a finding completely."""
    foreign = {probe.name for probe in context.state.probes if context.state.is_foreign(probe)}
    lacks_quorum = len({*run.finished} - foreign) <= len(run.members) // 2
    return finding.kind in OTHER_CLUSTER or (finding.kind in NO_QUORUM and lacks_quorum)
