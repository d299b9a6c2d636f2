"""Change the members' SSH keys: add on all members, and then remove on one after another.

This precedes the rest of `apply`, and does not ask etcd. So a key can go while the cluster is
down. Its errors wait for the end of the command, so that the rest is still repaired.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from imagegen.base.callbacks import do_nothing
from imagegen.base.json_values import format_json
from imagegen.base.problems import ImagegenError, Problem, create_note, merge_repeated
from imagegen.documents.contents import MachineSources
from imagegen.documents.launcher import compose_change_config, render_launcher
from imagegen.documents.output_names import SCRIPT
from imagegen.documents.program import join_program
from imagegen.documents.templates import Templates
from imagegen.on_member.common.contract import KeyChangeConfig, KeyEdit, KeyStep
from imagegen.operations.drift.difference import APPLY
from imagegen.operations.drift.reports import MemberReports
from imagegen.operations.logins.changes import KeyAction, KeyChange
from imagegen.operations.logins.comparison import compare_ssh_keys
from imagegen.rollout.events import Progress
from imagegen.rollout.hosts import LockedError
from imagegen.rollout.plan import RunWatch, ScriptFolder
from imagegen.rollout.runner import Rollout
from imagegen.rollout.script_result import run_for_result
from imagegen.session.wanted_state import add_stamps

_LOSSES = (KeyAction.REMOVE, KeyAction.CHANGE)
_NOT_CHANGED = "ssh-keys-not-changed"


class KeyUpdate(RunWatch):
    """The part of a run that changes SSH keys. ``problems`` has what it has left undone."""

    def __init__(self, rollout: Rollout, reports: MemberReports) -> None:
        self._rollout, self._reports = rollout, reports
        self.comparison = compare_ssh_keys(rollout.session, reports)
        self.problems: list[Problem] = []
        self._has_run = False

    def precede(self) -> None:
        """Make all changes that do not need a person."""
        if not self.comparison.is_spec_old:
            ready = [name for name in self.comparison.members if self._add_keys(name)]
            self._remove_everywhere([name for name in ready if self._select(name, *_LOSSES)])
        self.problems += (*self._report_missed_members(), *self._report_refusals())
        self.problems, self._has_run = list(merge_repeated(self.problems)), True

    def describe_result(self) -> list[Problem]:
        """Return what to add to an error of the rest of the run."""
        if self._has_run and not self.problems and self.comparison.list_planned(*KeyAction):
            return [
                create_note("", "the SSH keys have changed as planned", kind="ssh-keys-changed")
            ]
        return self.problems

    def _select(self, name: str, *actions: KeyAction) -> list[KeyChange]:
        return [item for item in self.comparison.list_planned(*actions) if item.member == name]

    def _add_keys(self, name: str) -> bool:
        """Update the member's record, and add its missing keys. Return whether that has worked."""
        keys, additions = self.comparison.members[name], self._select(name, KeyAction.ADD)
        record = format_json(keys.compose_record(additions))
        report = self._reports.states[name].report["logins"]
        if not additions and report and record in report["records"].values():
            return True
        try:
            self._take_step(name, "add", additions, record)
        except LockedError:
            raise
        except ImagegenError as error:
            self._note_failure(name, error)
            return False
        if additions:
            self._rollout.report(name, "has the new SSH keys", kind="ssh-keys-added")
        return True

    def _remove_everywhere(self, names: Sequence[str]) -> None:
        """Stop at a login that fails. More of them could get the operator's address banned."""
        for index, name in enumerate(names):
            try:
                failure = self._remove_keys(name)
            except ImagegenError as error:
                self._note_failure(name, error)
                continue
            if failure:
                self._rollout.report(name, "has its old SSH keys back", Progress.FAILED, "lockout")
                self.problems.append(_report_lockout(name, names[index:], failure))
                return
            message = "the new login works, so the change of the SSH keys is kept"
            self._rollout.report(name, message, kind="ssh-keys-removed")

    def _remove_keys(self, name: str) -> str:
        """Remove keys on trial. Return why a new login has failed, or else an empty text."""
        is_kept = False
        try:
            self._take_step(name, "try", self._select(name, *_LOSSES))
            self._rollout.report(name, "trying a new login with the changed SSH keys")
            if failure := self._rollout.hosts.try_new_login(name):
                return failure
            record = self.comparison.members[name].compose_record(self._select(name, *KeyAction))
            self._take_step(name, "keep", record=format_json(record))
            is_kept = True
        finally:
            if not is_kept:
                with suppress(ImagegenError):  # the member then undoes the trial by itself
                    self._take_step(name, "undo")
        return ""

    def _take_step(
        self, name: str, step: KeyStep, changes: Sequence[KeyChange] = (), record: str = ""
    ) -> None:
        session, host = self._rollout.session, self._rollout.hosts[name]
        cluster = add_stamps(session.cluster, session.known_stamps)
        [member] = (member for member in cluster.members if member.name == name)
        config: KeyChangeConfig = {
            **compose_change_config(cluster, member, "apply"),
            "step": step,
            "edits": _compose_edits(changes),
            "record": record,
            "undo_program": join_program("ssh_key_undo") if step == "try" else "",
        }
        sources = MachineSources(cluster=cluster, member=member, templates=Templates())
        script = render_launcher(sources, "ssh_key_change", config, purpose="SSH keys")
        if step in ("add", "try"):  # the other steps must not wait for a login that may fail
            host.connect(partial(self._rollout.report, name))
        folder = ScriptFolder(path=Path(name), contents={SCRIPT: script.encode()})
        run_for_result(host, folder, do_nothing)

    def _note_failure(self, name: str, error: ImagegenError) -> None:
        cause = error.problems[0]
        what = f"the change of its SSH keys has failed: {cause.what}"
        hint = cause.hint or f"Once that is solved, run: {APPLY}"
        self._rollout.report(name, what, Progress.FAILED, _NOT_CHANGED)
        self.problems.append(replace(cause, where=name, what=what, hint=hint, kind=_NOT_CHANGED))

    def _report_missed_members(self) -> Iterator[Problem]:
        if not self.comparison.list_planned(*KeyAction):
            return
        reason = "If it has missed new keys in an earlier run,"
        if self.comparison.list_planned(KeyAction.ADD):
            reason = "It lacks the new keys, so"
        hint = f"{reason} keep the old private key. Once the member is back, run: {APPLY}"
        for name in self._reports.failures:
            message = "did not answer, so it still has its old SSH keys"
            yield Problem(where=name, what=message, hint=hint, kind=_NOT_CHANGED)

    def _report_refusals(self) -> Iterator[Problem]:
        """Yield an error for an old spec, or for each member that keeps a key that should go."""
        hint = "Take the steps that are listed with the differences"
        changes = self.comparison.changes
        if self.comparison.is_spec_old:
            keys = ", ".join(dict.fromkeys(c.key.describe() for c in changes if c.is_return))
            message = f"no SSH key was changed, because the spec would bring back {keys}"
            yield Problem(where="", what=message, hint=hint, kind="old-ssh-keys")
            return
        for name in dict.fromkeys(c.member for c in changes if c.refusal and c.action in _LOSSES):
            message = "an SSH key that the spec does not allow still works"
            yield Problem(where=name, what=message, hint=hint, kind="ssh-key-stays")
        for item in self.comparison.unknown:
            message = f"its {item.subject} {item.what}"
            yield Problem(where=item.member, what=message, hint=item.remedy, kind=_NOT_CHANGED)


def _compose_edits(changes: Sequence[KeyChange]) -> list[KeyEdit]:
    edits: dict[str, KeyEdit] = {}
    for change in changes:
        edit = edits.setdefault(
            change.path, {"account": change.account, "path": change.path, "remove": [], "add": []}
        )
        if change.action in _LOSSES:
            edit["remove"].append(change.key.line)
        edit["add"] += (line for line in change.new_lines if line not in edit["add"])
    return list(edits.values())


def _report_lockout(name: str, unchanged: Sequence[str], failure: str) -> Problem:
    return Problem(
        where=", ".join(unchanged),
        what=f"no SSH key was removed or restricted, because {name} would lock you out: {failure}",
        hint="Keep your key in the spec, with options that allow commands and port forwarding from"
        " here. If you are replacing it, let ssh use the new key too."
        f" Then run: {APPLY}",
        kind="lockout",
    )
