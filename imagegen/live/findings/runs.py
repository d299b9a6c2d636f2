"""Findings about runs over SSH that have not finished, and about their symptoms."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace

from imagegen.base.problems import ImagegenError
from imagegen.live.findings.context import Finding, FindingContext, warning
from imagegen.store.runs import Run, read_runs

KIND = "unfinished-run"
_CERTIFICATES = ("server-certificate", "peer-certificate", "certificate-expiry", "revocation-list")
_DOWN = ("unreachable", "cut-off", "lag", "link")
#: The kinds of findings that each command causes until it has changed all members.
_SYMPTOMS = {
    "certs renew": _CERTIFICATES,
    "certs rotate-ca": _CERTIFICATES,
    "certs revoke": ("revocation-list",),
    "upgrade": ("versions",),
    "snapshot restore": (
        *("foreign-cluster", "wrong-token", "second-cluster", "member-id", "accidental-cluster"),
        *("no-quorum", "quorum-unknown", *_DOWN),
    ),
}


def explain_by_runs(context: FindingContext, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Yield a finding for each unfinished run, then the others, with hints that know the runs."""
    known = context.known
    try:
        runs = read_runs(known.store_path, known.record).runs
    except ImagegenError as error:
        runs = ()
        yield from (warning(KIND, item.where, item.what, item.hint) for item in error.problems)
    for run in runs:
        finished = (
            f"has finished on {', '.join(run.finished)}, but not"
            if run.finished
            else "has not finished"
        )
        message = f"a run that began at {run.started} {finished} on {', '.join(run.remaining)}"
        hint = f"Unless it is still running, continue it: {run.task}"
        yield warning(KIND, f"imagegen {run.task.command}", message, hint)
    for finding in findings:
        hints = (_explain(finding, run, context) for run in reversed(runs))
        yield replace(finding, hint=next(filter(None, hints), finding.hint))


def _explain(finding: Finding, run: Run, context: FindingContext) -> str:
    """Return the hint for a finding that a run has caused, or else an empty text."""
    places = {*re.split(r"[,: ]+", finding.where)}
    authorities = (authority.name for authority in context.known.stored.pki.authorities)
    is_restore = run.task.command == "snapshot restore"  # it also affects finished members
    is_affected = is_restore or places & {*run.remaining, context.known.cluster.name, *authorities}
    if finding.kind in _SYMPTOMS.get(run.task.command, ()) and is_affected:
        return f"First continue the unfinished run, which explains this: {run.task}"
    if finding.kind in _DOWN and places & run.begun.keys():
        return (
            "The unfinished run was changing this member, so it may still be starting. When it is "
            f"back, continue: {run.task}. If it does not come back: {finding.hint}"
        )
    return ""
