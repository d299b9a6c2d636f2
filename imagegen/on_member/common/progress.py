"""Record the progress of first boot, and print it on the console."""

from __future__ import annotations

import fcntl
import json
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from imagegen.on_member.common.contract import EtcdConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import exists, link, write_file
from imagegen.on_member.common.paths import locate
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
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        self._count_seconds()
        identity: Final = ("instance_id", "cluster", "cluster_id", "member", "member_id")
        result = {
            **{key: self.config[key] for key in identity},
            "started_at": before.get("started_at", now),
            "updated_at": now,
            "step": self.step,
            **changes,
            "site_errors": self.site_errors or before.get("site_errors", []),
            "seconds": {**before.get("seconds", {}), **self.seconds},
        }
        write_file(self.path, json.dumps(result, indent=2) + "\n")

    def _count_seconds(self) -> None:
        """Add up the time of a step over all boots, because a repeated step is quick."""
        spent = self.spent_before.get(self.step, 0) + time.monotonic() - self.began
        self.seconds[self.step] = round(spent, 1)

    def say(self, state: str, reason: str, hint: str = "") -> None:
        """Print a state with its reason and hint, and keep it above the login prompt."""
        line = f"{self.config['member']}: {state}: {reason}"
        if hint:
            line += f" ({hint})"
        tell(line, self.config["console"])
        # An upgrade reports to its operator. agetty reads issue.d only beside /etc/issue.
        if self.step != "fetch" and exists(locate(self.config, "etc/issue")):
            # A login prompt clears the screen. The text is in /run, so it ends with this boot.
            issue = locate(self.config, "run/imagegen-state")
            with suppress(OSError, FailedError):
                write_file(issue, f"imagegen: {line}\n".replace("\\", "\\\\"))  # agetty's escape
                link(locate(self.config, "etc/issue.d/imagegen.issue"), str(issue))


def tell(line: str, console: str = "/dev/console") -> None:
    """Print a line in the journal, on the console, and on the screen.

    In cloud images, the console is the serial port, even if the machine does not have one.
    """
    sys.stderr.write(f"imagegen: {line}\n")
    # Do not block: a serial console without a reader must not delay the boot.
    flags = os.O_WRONLY | os.O_APPEND | os.O_NOCTTY | os.O_NONBLOCK
    for device in (console, console.replace("console", "tty0")):
        with suppress(OSError), os.fdopen(os.open(device, flags), "wb") as file:
            file.write(f"imagegen: {line}\n".encode())


def retry(attempt: Callable[[], str], progress: Progress) -> None:
    """Call a function until it no longer returns a problem. Report each problem."""
    for pause in backoff(5, 60):
        problem = attempt()
        if not problem:
            break
        progress.report("installing", problem, "retrying")
        time.sleep(pause)
