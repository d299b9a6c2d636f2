"""Format and mount a separate disk for etcd's data."""

from __future__ import annotations

import json
import os
import shutil
import time
import zlib
from pathlib import Path

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.paths import EXISTING, exists, locate
from imagegen.on_member.common.processes import get_last_line, run_program
from imagegen.on_member.common.progress import ASK_EVERY, Progress
from imagegen.on_member.common.system import run_systemctl
from imagegen.on_member.firstboot.disk_order import name_next_disk

#: The model that an EBS volume reports as an NVMe disk. Instance storage has another one.
EBS_MODEL = "Amazon Elastic Block Store"
DISK_SAMPLE, DISK_BLOCK = 1 << 20, 4096
NOT_BLANK = "either it is the wrong disk, or a new one that is not zeroed"


def prepare_data_disk(config: FirstBootConfig, progress: Progress) -> None:
    """Format the data disk if it is blank, and mount it; fail if it has other data."""
    disk = config["data_disk"]
    device, label = wait_for_device(disk["device"], progress), disk["label"]
    signatures = read_signatures(device)
    if "skip" in disk and disk["skip"] in [s["label"] for s in signatures]:
        other = disk | {"device": name_next_disk(device)}
        prepare_data_disk(config | {"data_disk": other}, progress)
        return
    mkfs = compose_mkfs(config, device)
    # This file remains if a power cut interrupts mkfs. The disk is then no longer blank, but
    # may still be formatted.
    begun = Path(config["state_dir"], "formatting")
    if not signatures and (exists(begun) or is_blank(config, Path(device))):
        progress.report("starting", f"formatting {device}")
        begun.touch()
        os.sync()
        status, output = run_program(*mkfs)
        begun.unlink()
        if status:
            raise FailedError(f"cannot format {device}: {get_last_line(output)}")
    elif [(s["type"], s["label"]) for s in signatures] != [(disk["filesystem"], label)]:
        content = ", ".join(f"{s['type']} {s['label'] or ''}".strip() for s in signatures)
        hint = "attach the right disk"
        if not list_mount_points(device):
            erase = f"wipefs --all {device} && {' '.join(mkfs)}"
            hint = f"{NOT_BLANK}. Attach the right disk, or erase this one: {erase}"
        raise FailedError(
            f"{device}: expected a blank disk or {disk['filesystem']} labelled {label}, found "
            f"{content or 'data without a signature'}",
            hint,
        )
    begun.unlink(missing_ok=True)
    run_systemctl("start", disk["unit"])


def compose_mkfs(config: FirstBootConfig, device: str) -> tuple[str, ...]:
    """Return the command that formats the data disk."""
    disk = config["data_disk"]
    return f"mkfs.{disk['filesystem']}", "-q", "-L", disk["label"], device


def read_signatures(device: str) -> list[dict[str, str]]:
    """Return the file systems and partition tables on a disk."""
    status, listing = run_program("wipefs", "--no-act", "--json", device)
    if status:
        raise FailedError(f"cannot read {device}: {get_last_line(listing)}")
    # Without signatures wipefs prints nothing, not even JSON.
    return json.loads(listing)["signatures"] if listing.strip() else []


def list_mount_points(device: str) -> list[str]:
    """Return where a disk, its partitions and its volumes are mounted."""
    if not shutil.which("lsblk"):
        return []
    status, listing = run_program("lsblk", "-nro", "MOUNTPOINT", device)
    return [] if status else listing.split()


def wait_for_device(pattern: str, progress: Progress) -> str:
    """Return the only disk whose path matches. A * at the end stands for any text."""
    while not (devices := list_disks(pattern)):
        progress.report("waiting", f"data disk {pattern} is missing", "attach it")
        time.sleep(ASK_EVERY)
    if len(devices) > 1:
        raise FailedError(f"several disks match {pattern}: {' '.join(devices)}", "keep only one")
    return devices[0]


def list_disks(pattern: str) -> list[str]:
    """Return the paths that match, without the partitions of a disk that also matches."""
    paths = sorted(map(str, Path(pattern).parent.glob(Path(pattern).name)))
    return [path for path in paths if path.rpartition("-part")[0] not in paths]


def is_blank(config: FirstBootConfig, device: Path) -> bool:
    """Tell whether a disk without a signature may be formatted."""
    model = locate(config, f"sys/class/block/{device.resolve().name}/device/model")
    is_ebs = exists(model) and model.read_text().strip() == EBS_MODEL
    # On a machine that exists, random data may be another team's encrypted volume.
    if is_ebs and not exists(locate(config, EXISTING)):
        return is_zero_or_random(device)
    return is_zero(device)


def is_zero_or_random(device: Path) -> bool:
    """Tell whether a disk reads like a new EBS volume, which is random if it is encrypted."""
    with device.open("rb") as disk:
        size = disk.seek(0, os.SEEK_END)
        for place in (*range(0, size, size // 16 + 1), max(size - DISK_SAMPLE, 0)):
            disk.seek(place - place % DISK_BLOCK)
            for _ in range(DISK_SAMPLE // DISK_BLOCK):
                block = disk.read(DISK_BLOCK)
                # Only random data cannot be compressed.
                if block.strip(b"\0") and len(zlib.compress(block)) < len(block):
                    return False
    return True


def is_zero(device: Path) -> bool:
    """Tell whether a disk seems blank: read one MiB in each sixteenth of the disk."""
    with device.open("rb") as disk:
        size = disk.seek(0, os.SEEK_END)
        for place in range(0, size, size // 16 + 1):
            disk.seek(place)
            if disk.read(DISK_SAMPLE).strip(b"\0"):
                return False
    return True
