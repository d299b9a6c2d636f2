"""Let the site's own cloud-config prepare the machine before etcd is installed."""

from __future__ import annotations

import json
import time
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.files import exists, locate
from imagegen.on_member.common.progress import ASK_EVERY, Progress
from imagegen.on_member.common.system import run_program

#: Succeeds while cloud-init has work left, or a reboot is on its way. The process for `power_state`
#: outlives cloud-init's units. The order follows that of the events, so that none is missed.
IS_SITE_BUSY = (
    "grep -qsx cloud-init /proc/*/comm || test -e /run/systemd/shutdown/scheduled"
    " || systemctl list-jobs | grep -E 'cloud-final|shutdown'"
)


def wait_for_site(config: FirstBootConfig, progress: Progress) -> None:
    """Wait until cloud-init has finished, and report its errors.

    The wait has a limit, because a command of the site may itself be waiting for etcd.
    """
    deadline = time.monotonic() + config["site_seconds"]
    # Once etcd may start, systemd runs cloud-init's last stage only after etcd is ready.
    while not (exists(Path(config["gate"])) or exists(locate(config, "run/imagegen-site-ready"))):
        if run_program("/bin/sh", "-c", IS_SITE_BUSY)[0]:
            break
        if time.monotonic() > deadline:
            progress.say("waiting", "cloud-init has not finished; continuing")
            break
        progress.report("waiting", "cloud-init has not finished")
        time.sleep(ASK_EVERY)
    with suppress(OSError, ValueError):
        result = json.loads(locate(config, "run/cloud-init/result.json").read_text())
        for problem in result["v1"]["errors"]:
            progress.say("waiting", f"cloud-init failed: {problem}; continuing")
