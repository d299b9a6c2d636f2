"""Prepare cloud-init for boots without the seed."""

from __future__ import annotations

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import EXISTING, exists, locate


def ignore_missing_seed(config: FirstBootConfig) -> None:
    """Make cloud-init do nothing if the seed is missing at a later boot.

    Some images list one datasource and None. cloud-init then uses the first one without
    looking for it. Without its seed, it would treat this machine as a new one, and create new
    host keys and the default network (canonical/cloud-init#3777). If two real datasources are
    listed, it looks for each of them, and stays off if it finds neither.
    """
    if is_seed_detachable(config) and not exists(locate(config, EXISTING)):
        path = locate(config, "etc/cloud/cloud.cfg.d/zz-imagegen.cfg")
        write_file(path, "datasource_list: [ NoCloud, ConfigDrive ]\n")


def is_seed_detachable(config: FirstBootConfig) -> bool:
    """Tell whether cloud-init read its documents from a disk that can be detached."""
    path = locate(config, "var/lib/cloud/instance/datasource")
    source = path.read_text() if exists(path) else ""
    return ("NoCloud" in source or "ConfigDrive" in source) and "/dev/" in source
