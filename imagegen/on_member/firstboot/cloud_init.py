"""Wait for cloud-init, but only for a limited time: a command of the site may never end."""

from __future__ import annotations

import time
from pathlib import Path

from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.processes import run_program
from imagegen.on_member.common.progress import ASK_EVERY, Progress

#: Succeeds while cloud-init has work left, or a reboot is on its way. The process for `power_state`
#: outlives cloud-init's units. The order follows that of the events, so that none is missed.
IS_SITE_BUSY = (
    "grep -qsx cloud-init /proc/*/comm || test -e /run/systemd/shutdown/scheduled"
    " || systemctl list-jobs | grep -E 'cloud-final|shutdown'"
)


def wait_for_cloud_init(progress: Progress, seconds: float, *signals: Path) -> None:
    """Wait until cloud-init has finished, or one of the files in ``signals`` exists."""
    deadline = time.monotonic() + seconds
    while not any(map(exists, signals)) and not run_program("/bin/sh", "-c", IS_SITE_BUSY)[0]:
        if time.monotonic() > deadline:
            add_site_error(progress, "cloud-init has not finished")
            break
        progress.report("waiting", "cloud-init has not finished")
        time.sleep(ASK_EVERY)


def add_site_error(progress: Progress, problem: str) -> None:
    """Print an error, and add it to the next report."""
    progress.say("waiting", f"{problem}; continuing")
    progress.site_errors.append(problem)
