"""Findings about a copy of the store that lacks a change of the cluster."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from imagegen.base.problems import Problem, Severity, soften_errors
from imagegen.health.findings.context import Finding, FindingContext
from imagegen.health.findings.restore import NO_QUORUM, OTHER_CLUSTER
from imagegen.health.kinds import Kind
from imagegen.health.old_store import (
    find_abandoned_cluster,
    find_members_with_replaced_cas,
    find_unknown_cluster,
)


def explain_by_old_store(
    context: FindingContext, newer_changes: Iterable[Problem], findings: Sequence[Finding]
) -> list[Finding]:
    """Return the signs of an old store, then the findings that these do not explain.

    A newer change is only a warning, because the members are healthy. After an unknown restore,
    imagegen cannot judge them.
    """
    signs = list(find_unknown_cluster(context.expected, context.state))
    signs += find_abandoned_cluster(
        context.expected, (*context.state.probes, *context.former_probes)
    )
    if signs:
        findings = [item for item in findings if item.kind not in (*OTHER_CLUSTER, *NO_QUORUM)]
    if replaced := list(find_members_with_replaced_cas(context.expected, context.state.probes)):
        names = {name for sign in replaced for name in sign.where.split(", ")}
        findings = [item for item in findings if not _is_explained(context, item, names)]
        signs += replaced
    signs += soften_errors(newer_changes)
    if any(sign.kind == Kind.OLD_STORE for sign in signs):
        findings = [_postpone(item) for item in findings]
    return [*(Finding.from_problem(sign, kind=Kind(sign.kind)) for sign in signs), *findings]


def _is_explained(context: FindingContext, finding: Finding, names: Collection[str]) -> bool:
    """Tell whether a finding follows from the replaced CAs of these machines."""
    if finding.kind in (Kind.WRONG_STORE, *NO_QUORUM):
        return not context.state.own_probes
    return {*finding.where.partition(":")[0].split(", ")} <= {*names}


def _postpone(finding: Finding) -> Finding:
    """Return a finding about a change of members or users with a hint that puts the store first."""
    if finding.kind == Kind.MEMBER_ID and finding.severity is Severity.WARNING:
        return replace(finding, hint=f"Fix `{Kind.OLD_STORE}` first.")
    if finding.kind in (Kind.LEARNER, Kind.USERS_NOT_APPLIED):
        return replace(finding, hint=f"Fix `{Kind.OLD_STORE}` first. Then {finding.hint}")
    return finding
