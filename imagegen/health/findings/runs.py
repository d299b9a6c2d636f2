"""Findings about runs over SSH that have not finished, and about their symptoms."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace

from imagegen.base.problems import ImagegenError
from imagegen.health.findings.context import Finding, FindingContext, error, note, warning
from imagegen.health.findings.restore import (
    describe_restore,
    find_unexpected_clusters,
    is_caused_by_restore,
)
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import MachineFacts
from imagegen.pki.model import Pki
from imagegen.store.runs import RESTORE_COMMAND, ROTATION, Run, UnfinishedRuns, read_runs

_CERTIFICATES = (
    Kind.SERVER_CERTIFICATE,
    Kind.PEER_CERTIFICATE,
    Kind.CERTIFICATE_EXPIRY,
    Kind.REVOCATION_LIST,
)
_DOWN = (Kind.UNREACHABLE, Kind.CUT_OFF, Kind.LAG, Kind.LINK)
#: The kinds of findings that each command causes until it has changed all members.
_SYMPTOMS = {
    "certs renew": _CERTIFICATES,
    "certs rotate-ca": _CERTIFICATES,
    "certs revoke": (Kind.REVOCATION_LIST,),
    "upgrade": (Kind.VERSIONS,),
}


def confirm_runs(
    context: FindingContext, machines: MachineFacts, unfinished: UnfinishedRuns
) -> UnfinishedRuns:
    """Return the runs without the work that the members show as done."""
    for run in unfinished.runs:
        if run.task.command == RESTORE_COMMAND:
            done = [probe.name for probe in context.state.own_probes]
        elif "--restart" in run.task.arguments:  # a script restarts only if the operator asks
            done = []
        else:
            done = [
                name
                for name, stamp in machines.stamps.items()
                if stamp.is_done and stamp.command == run.task.summary
                if stamp.time >= run.started  # an earlier repair has left the same stamp
                if stamp.id in context.expected.stamps.list_ids(name)[-1:]
            ]
        unfinished = unfinished.confirm(run, done)
    return unfinished


def explain_by_runs(
    context: FindingContext, machines: MachineFacts, findings: Iterable[Finding]
) -> Iterator[Finding]:
    """Yield a finding for each unfinished run, then the others, with hints that know the runs."""
    expected, unfinished = context.expected, UnfinishedRuns()
    try:
        unfinished = read_runs(expected.store_path, expected.record)
    except ImagegenError as failure:
        yield from (
            warning(Kind.UNFINISHED_RUN, item.where, item.what, item.hint)
            for item in failure.problems
        )
    unfinished = confirm_runs(context, machines, unfinished)
    for run in unfinished.runs:
        where = f"imagegen {run.task.command}"
        if run is unfinished.restore:
            unexpected = list(find_unexpected_clusters(context, run))
            yield from unexpected or [
                error(Kind.UNFINISHED_RUN, where, *describe_restore(context, run))
            ]
        else:
            hint = f"Unless it is still running, continue it: {run.task}"
            hint = _explain_blocked_run(context, run) or hint
            yield warning(Kind.UNFINISHED_RUN, where, _describe_progress(run), hint)
    if all(run.task != ROTATION for run in unfinished.runs):
        yield from _find_paused_rotation(expected.stored.pki)
    for finding in findings:
        if not (unfinished.restore and is_caused_by_restore(context, finding, unfinished.restore)):
            hints = (_explain(finding, run, context) for run in reversed(unfinished.runs))
            yield replace(finding, hint=next(filter(None, hints), finding.hint))


def _find_paused_rotation(pki: Pki) -> Iterator[Finding]:
    """Report a rotation between two steps. Only that of the clients' CA has a reason to wait."""
    if not pki.rotation:
        return
    name, message = pki.rotation.name, f"its rotation is at step {pki.rotation.step} of 3"
    if name == pki.ca.name:
        hint = "To see what clients need now, run `imagegen certs rotate-ca SPEC --dry-run`"
        yield note(Kind.CA_ROTATION, name, message, hint)
    else:
        hint = f"Unless it is still running, continue it: {ROTATION}"
        yield warning(Kind.UNFINISHED_RUN, name, message, hint)


def _explain_blocked_run(context: FindingContext, run: Run) -> str:
    """Return what must come before a run while a member is down, or else an empty text."""
    state = context.state
    # An etcd that waits for its peers does not block the run, which may be its repair.
    silent = (probe for probe in state.probes if not (probe.status or state.has_not_joined(probe)))
    down = [probe.name for probe in silent if probe.name in run.members]
    if not down or not state.serving:
        return ""
    hint = f"The run cannot finish while {down[0]} is down, so first start or replace that member."
    if run.task.command == "upgrade" and len({v.branch for v in context.versions.values()}) > 1:
        hint += (
            f" To replace it, pin etcd {min(context.versions.values())} in the spec until it has"
            " joined, and then pin the new release again."
        )
    return f"{hint} Then continue the run: {run.task}"


def _describe_progress(run: Run) -> str:
    progress = f"has finished on {', '.join(run.finished)}, but not" if run.finished else ""
    return (
        f"a run that began at {run.started} {progress or 'has not finished'} on "
        f"{', '.join(run.remaining)}"
    )


def _explain(finding: Finding, run: Run, context: FindingContext) -> str:
    """Return the hint for a finding that a run has caused, or else an empty text."""
    places = {*re.split(r"[,: ]+", finding.where)}
    authorities = (authority.name for authority in context.expected.stored.pki.authorities)
    is_affected = places & {*run.remaining, context.expected.cluster.name, *authorities}
    if finding.kind in _SYMPTOMS.get(run.task.command, ()) and is_affected:
        hint = _explain_blocked_run(context, run) or f"Continue it first: {run.task}"
        return f"The unfinished run causes this. {hint}"
    if finding.kind in _DOWN and places & run.begun.keys():
        return (
            "This member was being changed when the run stopped, and may still be starting. Once"
            f" the member is back, continue the run: {run.task}. If it stays down: {finding.hint}"
        )
    return ""
