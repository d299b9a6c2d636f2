"""Collect the answers of the other members and the operator, for the module `rule`."""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread
from typing import Any
from urllib.parse import urlsplit

from imagegen.on_member.common.connections import ANSWER_TIMEOUT, find_member
from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.common.paths import locate
from imagegen.on_member.common.progress import ASK_EVERY, Progress
from imagegen.on_member.common.start_errors import REFUSED
from imagegen.on_member.firstboot.peer_port import PeerPort
from imagegen.on_member.firstboot.rule import (
    is_accepted,
    is_second_of_two,
    list_missing,
    may_bootstrap,
)
from imagegen.on_member.firstboot.witness import Witness

OPERATOR = "run/imagegen-without"  # directory for requests of `without`, which is lost at a reboot
#: The errors of a connection that a firewall drops or rejects.
BLOCKED = "no answer|No route|refused|denied"


def ask_others(config: FirstBootConfig, progress: Progress) -> str:
    """Ask all other members, and answer them, until etcd may start; return the reason."""
    queue: SimpleQueue[tuple[str, dict[str, Any], str]] = SimpleQueue()
    for member in config["others"]:
        witness = Witness(member, config)
        for ask in (witness.list_members, witness.ask_quorum):
            Thread(target=keep_asking, args=(member["name"], ask, queue), daemon=True).start()
    port, answers = PeerPort(config), Answers(config)
    while True:
        name, answer, note = queue.get()
        trouble = port.open()
        answers.answer_operator()
        if answers.add(name, answer, note) and not trouble:
            return f"{name} has a quorum and lists this member as not started"
        is_complete = not answers.missing and not trouble
        if is_complete and (may_bootstrap(config) or is_second_of_two(config, answers.heard)):
            break
        if queue.empty() and all(answers.notes.values()):
            reason, hint = answers.describe()
            progress.report("waiting", f"{trouble}; {reason}" if trouble else reason, hint)
    port.linger(sum("empty" in answer for answer in answers.heard.values()))
    return f"answers from {', '.join(sorted(answers.heard))}"


class Answers:
    """The answers of the other members since this process began to ask."""

    def __init__(self, config: FirstBootConfig) -> None:
        self.config = config
        self.heard: dict[str, dict[str, Any]] = {}
        self.notes = {member["name"]: "" for member in config["others"]}
        self.operator = locate(config, OPERATOR)
        # Delete requests that the operator made before this process started.
        for request in self.operator.glob("*"):
            request.unlink()

    @property
    def missing(self) -> list[str]:
        """Return the names of the members whose answer rule 2 still needs."""
        return list_missing(self.config, self.heard)

    def add(self, name: str, answer: dict[str, Any], note: str) -> bool:
        """Record an answer; return whether rule 1 accepts this member because of it."""
        self.notes[name] = note or self.notes[name]
        if answer and is_accepted(self.config, name, answer):
            return True
        if answer and name in self.missing:
            # An answer that allows etcd to start remains valid as long as this process runs.
            self.heard[name] = answer
        return False

    def describe(self) -> tuple[str, str]:
        """Describe what this member is waiting for, with each member's last answer, and a hint."""
        notes = "; ".join(f"{name}: {note}" for name, note in self.notes.items())
        hints = []
        if re.search(BLOCKED, notes):
            ports = (
                f"{urlsplit(self.config['client_url']).port} and {self.config['peer_listen'][1]}"
            )
            hints.append(f"each member's firewall must allow ports {ports}")
        if may_bootstrap(self.config):
            if self.missing:
                name = self.missing[0]
                hints.append(f"if {name} will never start, run: {sys.argv[0]} without {name}")
            return f"waiting for {', '.join(self.missing)}; {notes}", "; ".join(hints)
        reason = "waiting to be added to a running cluster"
        if self.config["initial_cluster_state"] == "new":
            reason += f" (bootstrap deadline {self.config['bootstrap_until']} has passed)"
        return f"{reason}; {notes}", "; ".join(hints)

    def answer_operator(self) -> None:
        """Handle requests of ``without NAME``, and write the answers into their files."""
        for request in self.operator.glob("*"):
            if request.stat().st_size:
                continue
            refusal = self._check_without(request.name)
            if not refusal:
                self.heard[request.name] = {"empty": True}
            request.write_text(
                f"no: {refusal}\n" if refusal else f"ok: continuing without {request.name}\n"
            )

    def _check_without(self, name: str) -> str:
        """Return why this member must wait for another member, or an empty text."""
        absent = next((member for member in self.config["others"] if member["name"] == name), None)
        if not absent:
            return f"{name} is not a peer listed in the seed"
        if not may_bootstrap(self.config):
            return "this member is waiting to be added to a running cluster"
        for witness, answer in self.heard.items():
            member = find_member(absent["member_id"], answer.get("members", ()))
            if member.get("clientURLs") or (member and witness == name):
                return f"{witness} reports that {name} has started, so its data may be needed"
        return ""


def keep_asking(
    name: str,
    ask: Callable[[], tuple[dict[str, Any], str]],
    queue: SimpleQueue[tuple[str, dict[str, Any], str]],
) -> None:
    """Ask another member repeatedly, and queue its answers or the reason why there is none."""
    while True:
        try:
            queue.put((name, *ask()))
        except NotYetError as problem:
            queue.put((name, {}, str(problem)))
        except (AttributeError, KeyError, TypeError, ValueError) as problem:
            queue.put((name, {}, f"unexpected answer: {problem!r}"))
        time.sleep(ASK_EVERY)


def skip_member(config: FirstBootConfig, name: str) -> int:
    """Ask the process that is waiting on this machine to continue without another member."""
    reason = Progress(config, "without").read().get("reason", "")
    sys.stdout.write(reason.replace("; ", "\n") + "\n")
    request = locate(config, f"{OPERATOR}/{name}")
    request.parent.mkdir(parents=True, exist_ok=True)
    request.touch()
    end = time.monotonic() + 2 * ANSWER_TIMEOUT
    while not (answer := request.read_text()) and time.monotonic() < end:
        time.sleep(0.1)
    request.unlink()
    sys.stdout.write(answer or "no: this machine is not waiting for other members\n")
    return 0 if answer.startswith("ok") else REFUSED
