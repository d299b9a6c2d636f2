"""Record the progress of first boot, and print it on the console."""

from __future__ import annotations

import fcntl
import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from imagegen.on_member.common.console import show_state
from imagegen.on_member.common.contract import EtcdConfig
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.result import compose_result
from imagegen.on_member.common.system import backoff

ASK_EVERY = 2


class Progress:
    """The progress of this member: result.json, and one console line for each change."""

    def __init__(self, config: EtcdConfig, step: str) -> None:
        self.config = config
        self.path = Path(config["state_dir"], "result.json")
        self.finished = Path(config["finished"])
        self.path.parent.mkdir(parents=True, exist_ok=True)
        self.seconds: dict[str, float] = {}
        self.spent_before: dict[str, float] = self.read().get("seconds", {})
        self.step, self.began = step, time.monotonic()
        self.site_errors: list[str] = []
        self.reported: tuple[Any, ...] = ()

    def enter(self, step: str) -> None:
        """Begin the next step."""
        self._count_seconds()
        self.step, self.began = step, time.monotonic()

    def read(self) -> dict[str, Any]:
        """Return the result so far, or an empty one if it belongs to an earlier instance-id."""
        try:
            result: dict[str, Any] = json.loads(self.path.read_text())
        except (FileNotFoundError, ValueError):
            return {}
        return result if result.get("instance_id") == self.config["instance_id"] else {}

    def report(
        self, state: str, reason: str, hint: str = "", *, final: bool = False, **details: Any
    ) -> None:
        """Record the state, and print it if it has changed.

        ``run`` and ``start-check`` share one result. Once a member is healthy, only a refusal
        changes the result, and later boots skip ``run``. A refusal remains until a later start
        check decides otherwise or the data returns; these reports are ``final``.
        """
        current, before = (state, self.step, reason), self.reported
        try:
            with Path(self.path.parent, "lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                result = self.read()
                is_settled = result.get("state") == "refused" and self.step != "start-check"
                if not final and (is_settled or (exists(self.finished) and state != "refused")):
                    if state == "failed":
                        self.say(state, reason, hint)
                    return
                self._write(result, {"state": state, "reason": reason, "hint": hint, **details})
                if state == "healthy":
                    write_file(self.finished, f"{state}\n")
                elif final:
                    self.finished.unlink(missing_ok=True)
            before = tuple(map(result.get, ("state", "step", "reason")))
        except OSError:
            pass  # the disk may be full, and this may be the problem to report
        self.reported = current
        if current != before:
            self.say(state, reason, hint)

    def _write(self, before: dict[str, Any], changes: dict[str, Any]) -> None:
        self._count_seconds()
        fields = {
            "step": self.step,
            **changes,
            "site_errors": self.site_errors or before.get("site_errors", []),
            "seconds": {**before.get("seconds", {}), **self.seconds},
        }
        write_file(
            self.path, json.dumps(compose_result(self.config, before, fields), indent=2) + "\n"
        )

    def _count_seconds(self) -> None:
        """Add up the time of a step over all boots, because a repeated step is quick."""
        spent = self.spent_before.get(self.step, 0) + time.monotonic() - self.began
        self.seconds[self.step] = round(spent, 1)

    def say(self, state: str, reason: str, hint: str = "") -> None:
        """Print a state with its reason and hint, and keep it above the login prompt."""
        # An upgrade reports to its operator.
        show_state(self.config, state, reason, hint, stays=self.step != "fetch")


def retry(attempt: Callable[[], str], progress: Progress) -> None:
    """Call a function until it no longer returns a problem. Report each problem."""
    for pause in backoff(5, 60):
        problem = attempt()
        if not problem:
            break
        progress.report("installing", problem, "retrying")
        time.sleep(pause)
