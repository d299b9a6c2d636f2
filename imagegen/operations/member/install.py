"""Run install.sh on machines that exist, and follow their first boot."""

import json
import posixpath
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path

from imagegen.base.problems import ImagegenError, Problem, Severity, raise_errors
from imagegen.builder.existing_machines import check_existing_machines, list_existing_members
from imagegen.builder.prepare import read_for_members
from imagegen.builder.stale_seeds import check_draft
from imagegen.documents import guest
from imagegen.documents.contents import Sources, compose_etcd_settings
from imagegen.documents.install_script import INSTALLED, render_install_script
from imagegen.documents.output_names import SCRIPT
from imagegen.rollout.events import Progress
from imagegen.rollout.hosts import LOST
from imagegen.rollout.plan import ScriptFolder
from imagegen.rollout.runner import HEALTH_TIMEOUT, Rollout
from imagegen.rollout.script_result import run_for_result
from imagegen.session.session import Session, open_session
from imagegen.specification.secrets import Secrets
from imagegen.ssh.ssh_errors import NotUpError
from imagegen.store.received import Certainty, Delivery

#: Succeeds while first boot is running.
_IS_RUNNING = f"systemctl is-active --quiet {posixpath.basename(guest.FIRSTBOOT_UNIT)}"
_CONTINUE = "Fix the cause, then run this command again"


def install_members(rollout: Rollout, *, wait: float) -> None:
    """Check all machines, ask, install, and wait this many seconds until the members are healthy.

    A dry run ends after the checks.
    """
    session = rollout.session
    installation = _Installation(rollout, session, _select_members(session))
    installation.check_machines()
    if rollout.options.dry_run:
        return
    if installation.pending:
        rollout.observer.confirm()
    step = partial(installation.advance, follows=wait > 0)
    rollout.deliver_to_new_machines(list(installation.sources), step, wait=wait)


def _select_members(session: Session) -> Sequence[str]:
    existing = list_existing_members(session)
    names = session.options.members or existing
    others = [name for name in names if name not in existing]
    if others or not names:
        selection = "".join(f" --member {name}" for name in others)
        raise ImagegenError(
            "was not built for machines that exist",
            where=", ".join(others) or session.spec.cluster,
            hint=f"Run `imagegen build SPEC --target existing{selection} --force`, or pass that"
            " target to `imagegen member add`",
            kind="not-existing",
        )
    raise_errors(check_existing_machines(session, names))
    return names


class _Installation:
    """The machines of one run. Their scripts come from the store, and exist only in memory."""

    def __init__(self, rollout: Rollout, session: Session, names: Sequence[str]) -> None:
        self._rollout, self._session = rollout, session
        saved = read_for_members(session)
        sources = partial(
            Sources, cluster=saved.cluster, pki=saved.pki, templates=session.templates
        )
        self.sources = {m.name: sources(member=m) for m in saved.cluster.members if m.name in names}
        #: The members that still need their script, and those that got it in this run.
        self.pending: list[str] = []
        self._delivered: list[str] = []
        #: By the member's name and first boot's hint.
        self._first_messages: dict[tuple[str, str], str] = {}

    def check_machines(self) -> None:
        """Lock and check every machine, and show the plan. Report all refusals at once."""
        problems: list[Problem] = []
        for name, sources in self.sources.items():
            try:
                self._rollout.hosts[name].connect(partial(self._rollout.report, name))
                # A machine that may be the wrong one does not get the keys.
                lines = self._run_script(replace(sources, secrets=Secrets.EXTERNAL), "check")
            except ImagegenError as error:
                problems += error.problems
                continue
            if INSTALLED not in lines:
                self.pending.append(name)
        raise_errors(dict.fromkeys(problems))
        if self.pending:
            self._check_store()
        for name, sources in self.sources.items():
            plan = _describe_plan(sources) if name in self.pending else INSTALLED
            self._rollout.report(name, plan, Progress.PLANNED)

    def _check_store(self) -> None:
        """Refuse a store that is older than a running cluster, or too late for a new one."""
        session = self._session
        if self._rollout.probe().own_probes:
            self._rollout.check_store(session.known_stamps)
        else:
            problems = check_draft(session, session.cluster, for_seeds=True)
            raise_errors(replace(p, severity=Severity.ERROR) for p in problems if p.kind)

    def advance(self, name: str, *, follows: bool) -> None:
        """Give a member its script if it needs it. Raise NotUpError until its etcd is running."""
        if name in self.pending:
            self._record(name, Certainty.WRITTEN)
            self._rollout.report(name, "writing the files")
            self._run_script(self.sources[name])
            self.pending.remove(name)
            self._delivered.append(name)
        if follows:
            self._check_first_boot(name)
            if name in self._delivered:
                self._record(name, Certainty.CONFIRMED)

    def _run_script(self, sources: Sources, *arguments: str) -> list[str]:
        name, lines = sources.member.name, list[str]()
        script = render_install_script(sources).encode()
        folder = ScriptFolder(path=Path(name), contents={SCRIPT: script})
        host = self._rollout.hosts[name]
        try:
            run_for_result(host, folder, lambda line, _: lines.append(line), arguments=arguments)
        except ImagegenError as error:
            raise_errors(_parse_refusals(name, lines))
            error.problems = tuple(replace(p, hint=p.hint or _CONTINUE) for p in error.problems)
            raise
        return lines

    def _record(self, name: str, certainty: Certainty) -> None:
        """Record the member's settings, because the spec may have changed since the build."""
        sources = self.sources[name]
        settings = compose_etcd_settings(sources.cluster, sources.member, sources.pki)
        with open_session(self._rollout.loaded, self._rollout.options) as session:
            received = session.get_received(sources.member).add(
                Delivery(settings=settings), certainty
            )
            session.commit(received={sources.member.member_id: received})

    def _check_first_boot(self, name: str) -> None:
        status = self._rollout.hosts[name].run(_IS_RUNNING)
        if status == LOST:
            raise NotUpError("the SSH connection was lost", where=name, hint=_CONTINUE)
        result = self._read_result(name)
        state, reason = result["state"], result["reason"]
        hint = ". ".join(filter(None, (result["hint"], _CONTINUE)))
        if "is a learner" in reason:
            self._rollout.report(name, "has joined as a learner", kind="learner")
        elif state == "healthy":
            self._rollout.wait_until_healthy(name, HEALTH_TIMEOUT)
        elif state == "refused" or (state == "failed" and status):
            raise ImagegenError(reason, where=name, hint=hint, kind=f"first-boot-{state}")
        else:
            message = f"{state}: {reason}".removeprefix("waiting: ")
            # The progress shows each message once. The first message with this hint includes it.
            first = self._first_messages.setdefault((name, result["hint"]), message)
            if result["hint"] and message == first:
                message, hint = f"{message} (hint: {result['hint']})", _CONTINUE
            raise NotUpError(message, where=name, hint=hint)

    def _read_result(self, name: str) -> dict[str, str]:
        """Return what first boot has reported, unless that is from an earlier attempt."""
        result = {"state": "waiting", "reason": "first boot has not reported yet", "hint": ""}
        content = b"".join(self._rollout.hosts[name].read_file(guest.RESULT))
        if not content:
            return result
        try:
            reported = json.loads(content)
            is_own = reported["instance_id"] == self.sources[name].member.instance_id
        except ValueError, TypeError, KeyError:
            return result | {"reason": f"{guest.RESULT} does not contain a result of first boot"}
        if is_own or name not in self._delivered:
            result |= reported
        return result


def _parse_refusals(name: str, lines: Sequence[str]) -> Iterator[Problem]:
    """Yield the obstacles that install.sh has printed, each with its hint on the next line."""
    for line, following in pairwise(lines):
        if following.startswith("hint: "):
            yield Problem(where=name, what=line, hint=following.removeprefix("hint: "))


def _describe_plan(sources: Sources) -> str:
    cluster, install = sources.cluster, sources.cluster.spec.install
    software = list(install.apt_packages)
    if install.release_version:
        software.insert(0, f"etcd {install.release_version}")
    plan = (
        f"install {', '.join(software) or 'the settings'} on {sources.member.plan.address},"
        f" with the data in {cluster.data_directory}"
    )
    if disk := cluster.spec.data_disk:
        plan += f"; format {disk.device} if it is blank"
    return plan
