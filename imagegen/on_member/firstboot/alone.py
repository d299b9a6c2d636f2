"""Decide when the only member of a cluster may start with an empty data directory."""

from __future__ import annotations

import time

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.progress import ASK_EVERY, Progress
from imagegen.on_member.firstboot.rule import may_bootstrap


def bootstrap_alone(config: FirstBootConfig, progress: Progress) -> str:
    """Let the only member bootstrap its cluster before the deadline: there are no others to ask."""
    while not may_bootstrap(config):
        # Do not refuse this member permanently, because the clock may be wrong after power-on.
        deadline, today = config["bootstrap_until"], time.strftime("%Y-%m-%d", time.gmtime())
        progress.report(
            "waiting",
            f"{config['data_dir']} is empty, and the bootstrap deadline {deadline} has passed; "
            f"the clock shows {today}",
            "if this cluster has never run, build it with a later bootstrap_until; otherwise "
            "restore its data, or build a new cluster from a snapshot",
        )
        time.sleep(ASK_EVERY)
    return "this cluster has only one member"
