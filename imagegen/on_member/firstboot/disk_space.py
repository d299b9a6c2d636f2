"""Compare the free space of etcd's disk with its quota."""

from __future__ import annotations

import re
import shutil
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.paths import locate


def describe_small_disk(config: FirstBootConfig) -> str:
    """Return a warning if the disk would be full before the database reaches etcd's quota."""
    with suppress(OSError):
        settings = locate(config, "etc/default/etcd").read_text()
        match = re.search(r"\nETCD_QUOTA_BACKEND_BYTES=([1-9]\d*)", settings)
        quota = int(match[1]) if match else 2 << 30
        database = Path(config["data_dir"], "member/snap/db")
        free = shutil.disk_usage(database).free
        if free + database.stat().st_size < quota:
            return f"the disk is too small for etcd's quota: {free >> 20} MiB free; enlarge it"
    return ""
