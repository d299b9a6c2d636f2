"""Findings from the results of first boot, which only SSH shows."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from imagegen.documents import guest
from imagegen.etcd.ids import format_id
from imagegen.health.cluster_state import ClusterState
from imagegen.health.findings.context import Finding, error, note, warning
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import FirstBootResult, MachineFacts

ASK_FIRST_BOOT = "`imagegen status SPEC --ssh` shows what the machine reports. "
_READ_LOG = "On the member, read /var/log/cloud-init-output.log."


def list_unfinished(state: ClusterState, machines: MachineFacts) -> dict[str, FirstBootResult]:
    """Return the results that explain why a member's etcd does not answer clients."""
    return {
        probe.name: result
        for probe in state.probes
        if not probe.status
        if (result := machines.first_boots.get(probe.name)) and result.state != "healthy"
        if probe.peer.waiting or not probe.peer.certificates or result.step == "authentication"
    }


def explain_by_first_boot(
    state: ClusterState, machines: MachineFacts, findings: Iterable[Finding]
) -> Iterator[Finding]:
    """Yield the findings, with the member's own reason instead of each guess about its silence."""
    unfinished = list_unfinished(state, machines)
    for finding in findings:
        if finding.kind in (Kind.UNREACHABLE, Kind.FIRST_BOOT) and finding.where in unfinished:
            yield _report_result(state, finding.where, unfinished[finding.where])
        elif finding.where in machines.stamps:  # SSH has already been used
            yield replace(finding, hint=finding.hint.replace(ASK_FIRST_BOOT, ""))
        else:
            yield finding


def _report_result(state: ClusterState, name: str, result: FirstBootResult) -> Finding:
    hint = result.hint or "On the member, run `journalctl --unit=imagegen-firstboot`."
    if result.step == "site":
        hint = f"First boot waits at most 15 minutes for your commands. {_READ_LOG}"
    if result.cluster_id != format_id(state.cluster_id):
        hint = f"This machine has the seed of another cluster ({result.cluster_id})."
        hint += " If that is a mistake, see `imagegen docs seeds a-wrong-seed`."
    kind = Kind.REFUSED_START if result.state == "refused" else Kind.FIRST_BOOT
    return error(kind, name, f"first boot: {result.state}: {result.reason}", hint)


def find_site_problems(machines: MachineFacts) -> Iterator[Finding]:
    """Report the errors of the site's cloud-config, and a scrub that still waits for it."""
    hint = f"{_READ_LOG} Repeat what has failed, then empty `site_errors` in {guest.RESULT}."
    for name, result in machines.first_boots.items():
        for problem in result.site_errors:
            yield warning(Kind.SITE_ERROR, name, f"at first boot, {problem}", hint)
        if result.step == "scrub" and result.state != "healthy":
            message = f"cloud-init's copies of the private keys still exist: {result.reason}"
            yield note(
                Kind.FIRST_BOOT, name, message, "First boot waits at most 5 minutes for that."
            )
