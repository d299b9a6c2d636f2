"""Install the programs that did not fit into user-data, then start first boot.

They arrive in the same way as the private keys: on a disk, or as files next to the certificates.
member.json has their digests, and a file with another digest is never installed.
"""

from __future__ import annotations

import hashlib
import json
import os
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.contract import FirstBootConfig, SeparateProgram
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import exists, write_file
from imagegen.on_member.common.mounts import mount
from imagegen.on_member.common.paths import CONFIG, locate
from imagegen.on_member.common.progress import ASK_EVERY, Progress, tell
from imagegen.on_member.common.start_errors import FAILED
from imagegen.on_member.common.system import run_program
from imagegen.on_member.firstboot.machine import wait_for_addresses


def load(config: FirstBootConfig) -> None:
    """Wait until all programs are installed. Later, `imagegen apply` may replace them."""
    loaded = Path(config["state_dir"], f"programs-{config['instance_id']}")
    if "programs" not in config or exists(loaded):
        return
    progress = Progress(config, "address")
    progress.report("waiting", "first boot has started")
    wait_for_addresses(config, progress)
    progress.enter("keys")
    while problem := take_programs(config):
        hint = "attach this member's keys.iso, or run: imagegen member send-keys SPEC"
        progress.report("waiting", problem, hint)
        time.sleep(ASK_EVERY)
    write_file(loaded, "")


def take_programs(config: FirstBootConfig) -> str:
    """Install the programs that have arrived. Return why one is still missing, or an empty text."""
    programs, folder = config["programs"], Path(config["tls"]["peer_key"]).parent
    disk = locate(config, f"dev/disk/by-label/{config['keys']['disk']}")
    mount_point = Path(config["state_dir"], "keys")
    problem = install_programs(programs, folder)
    if problem and exists(disk):
        problem = mount(disk, mount_point) or install_programs(programs, mount_point)
        run_program("umount", str(mount_point))
    if not problem:
        for program in programs:
            Path(folder, program["name"]).unlink(missing_ok=True)
    return problem


def install_programs(programs: Iterable[SeparateProgram], folder: Path) -> str:
    """Install the missing programs from a folder, and return the first problem."""
    for program in programs:
        path, source = Path(program["path"]), folder / program["name"]
        if read_verified(path, program["sha256"]):
            continue
        if not exists(source):
            return f"private keys and programs are missing: {source} not found"
        # Install the bytes that were checked: the file may change meanwhile.
        if not (content := read_verified(source, program["sha256"])):
            return f"{source} is incomplete, or does not belong to this seed"
        write_file(path, content, 0o755)
    return ""


def read_verified(path: Path, sha256: str) -> bytes:
    """Return the content of a file if it has this digest, and otherwise nothing."""
    with suppress(OSError):
        content = path.read_bytes()
        if hashlib.sha256(content).hexdigest() == sha256:
            return content
    return b""


if __name__ == "__main__":
    os.umask(0o022)
    try:
        load(json.loads(Path(CONFIG).read_text()))
    except (FailedError, ValueError) as failure:
        tell(f"{failure} ({getattr(failure, 'hint', f'{CONFIG} is damaged: reboot')})")
        sys.exit(FAILED)
    os.execv(sys.argv[1], sys.argv[1:])  # noqa: S606 - the command of first boot, from its unit
