"""Start and stop the timers of a running member, for backups and renewal."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from imagegen.on_member.common.contract import ApplyConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import open_path
from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.system import run_systemctl
from imagegen.on_member.scripts.packages import has_apt, try_install
from imagegen.on_member.scripts.script import announce


def remove_obsolete_files(config: ApplyConfig) -> bool:
    """Remove timers that are not in the spec, and their files. Return whether there were any."""
    paths = [path for path in map(Path, config["obsolete"]) if exists(path)]
    for path in paths:
        if path.suffix == ".timer":
            run_systemctl("disable", "--now", path.name)
        folder = open_path(path.parent)
        os.unlink(path.name, dir_fd=folder)
        os.close(folder)
        announce(config, f"removed {path}")
    return bool(paths)


def install_restic(config: ApplyConfig) -> None:
    """Install restic, unless the member has it."""
    if shutil.which("restic"):
        return
    if not has_apt():
        hint = "install restic 0.14 or newer on each member"
        raise FailedError("backups need restic, which this member does not have", hint)
    announce(config, "installing restic")
    # With this variable, Ubuntu does not restart etcd because of earlier updates.
    os.environ["NEEDRESTART_SUSPEND"] = "1"
    if problem := try_install(["restic"]):
        raise FailedError(f"cannot install restic: {problem}", "install it by hand")


def update_timers(config: ApplyConfig) -> None:
    """Make systemd load the new files, and run only the timers in the spec."""
    timers = config["timers"]
    if config["needs_restic"]:
        install_restic(config)
    if remove_obsolete_files(config) or timers:
        run_systemctl("daemon-reload")
    if timers:
        run_systemctl("enable", *timers)
        run_systemctl("restart", *timers)
