"""Hints from etcd's log and from systemd's jobs, instead of the guesses of a check without SSH."""

import re

from imagegen.health.diagnosis import Diagnosis
from imagegen.health.findings.connectivity import IF_LOST, OTHER_CLUSTER_GUESS
from imagegen.health.findings.context import HIDDEN_DATA, Finding
from imagegen.health.kinds import Kind

#: Without --no-block, the command would not return before there is a quorum.
START_ETCD = "sudo systemctl start --no-block etcd"
_WAITS_FOR_TIME = "systemd-time-wait-sync.service"
_STOPPING = (
    "systemd is still stopping etcd, and kills it if that takes too long. On the member,"
    " `systemctl list-jobs` shows that. Wait for it, and check again."
)


def explain_unit(finding: Finding, diagnosis: Diagnosis, *, is_running: bool) -> str:
    """Return the hint for a member whose etcd systemd does not report as ready."""
    error = "" if is_running else diagnosis.find_exit_error()
    if finding.kind == Kind.FIRST_BOOT and error:
        return _describe_exit(error)
    if finding.kind != Kind.UNREACHABLE:
        return finding.hint
    if diagnosis.is_stopping:
        return _STOPPING
    if units := diagnosis.list_awaited_units():
        return _describe_wait(units)
    log = "".join(f"\n  {line}" for line in diagnosis.summarize_log())
    if not log:
        return finding.hint
    if is_running:
        rest = finding.hint.replace(OTHER_CLUSTER_GUESS, "")
        return f"etcd is not ready. Its log ends with:{log}\n{rest}"
    step = f"If it was stopped by mistake, run `{START_ETCD}`."
    if re.search("used to contain data|exec-condition", log) and not diagnosis.has_idle_data:
        step = f"Its start check has refused, and its data was not found. {HIDDEN_DATA}"
    elif error:
        _guesses, *replacement = finding.hint.partition(IF_LOST)
        return _describe_exit(error) + "".join(replacement)
    return f"etcd is not running. Its log ends with:{log}\n{step} {finding.hint}"


def _describe_exit(error: str) -> str:
    return (
        f"etcd has exited with this error:\n  {error}\nOn the member, `journalctl --unit=etcd` has"
        f" the whole log. Fix the cause, and run `{START_ETCD}`."
    )


def _describe_wait(units: list[str]) -> str:
    hint = (
        f"systemd has not started etcd yet, and is still waiting for {', '.join(units)}. On the"
        " member, `systemctl list-jobs` shows that."
    )
    if _WAITS_FOR_TIME in units:
        hint += (
            " No time server has answered. If the member's clock is right, run"
            f" `sudo systemctl stop {_WAITS_FOR_TIME}`."
        )
    return hint
