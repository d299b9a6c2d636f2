"""Wait for the file systems that the site's own cloud-config names for etcd's data."""

from __future__ import annotations

import time

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.processes import run_program
from imagegen.on_member.common.progress import ASK_EVERY, Progress


def wait_for_mounts(config: FirstBootConfig, progress: Progress) -> None:
    """Mount each file system as soon as its disk appears."""
    for point in config["mounts"]:
        # Path.is_mount does not recognise a bind mount.
        while run_program("mountpoint", point)[0]:
            progress.report("waiting", f"{point} is not mounted", "check its disk and /etc/fstab")
            run_program("mount", point)
            time.sleep(ASK_EVERY)
