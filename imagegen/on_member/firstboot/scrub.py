"""Delete cloud-init's copies of the private keys (`after_boot: scrub`)."""

from __future__ import annotations

import os
from pathlib import Path

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import locate
from imagegen.on_member.common.progress import Progress
from imagegen.on_member.firstboot.cloud_init import wait_for_cloud_init

# Files in which cloud-init stores user-data (its paths.py), also in a seed directory.
COPIES = ("user-data", "user-data.txt", "user-data.txt.i", "cloud-config.txt", "obj.pkl")


def scrub(config: FirstBootConfig, progress: Progress) -> bool:
    """Disable cloud-init, then delete its copies of the private keys.

    Return whether a copy remains, because the seed is a folder that is mounted read-only.
    """
    lock = locate(config, "etc/cloud/cloud-init.disabled")
    # A running cloud-init could write some of the copies again. The site has already had its time.
    wait_for_cloud_init(progress, 300, locate(config, "run/cloud-init/result.json"))
    write_file(lock, "imagegen removed the private keys. To use a new seed, delete this file.\n")
    remains = False
    for tree in ("var/lib/cloud", "run/cloud-init"):
        for folder, _, names in os.walk(locate(config, tree)):
            for path in (Path(folder, name) for name in names):
                # Names are checked too, because a copy may be compressed.
                if path.is_file() and (path.name in COPIES or b"PRIVATE KEY" in path.read_bytes()):
                    if os.access(folder, os.W_OK):
                        path.unlink()
                    else:
                        remains = True
    return remains
