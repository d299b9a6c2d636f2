"""Copy large files with a known digest from a disk."""

from __future__ import annotations

import hashlib
import shutil
from pathlib import Path

from imagegen.on_member.common.files import open_new_file
from imagegen.on_member.common.mounts import mount
from imagegen.on_member.common.processes import run_program


def copy_from_disk(disk: Path, file: Path, mount_point: Path) -> str:
    """Copy the file of this name from a disk; return the problem, or an empty text."""
    if problem := mount(disk, mount_point):
        return problem
    source = Path(mount_point, file.name)
    try:
        if not source.is_file():
            return f"no such file on {disk.name}"
        size, free = source.stat().st_size, shutil.disk_usage(file.parent).free
        if size > free:
            return f"needs {size} bytes, but {file.parent} has only {free} free"
        with source.open("rb") as original, open_new_file(file, 0o600) as copy:
            shutil.copyfileobj(original, copy)
    except OSError as error:
        return f"cannot copy from {disk.name}: {error.strerror}"
    finally:
        run_program("umount", str(mount_point))
    return ""


def hash_file(file: Path) -> str:
    """Return the SHA-256 digest of a file."""
    digest = hashlib.sha256()
    with file.open("rb") as data:
        while piece := data.read(1 << 20):
            digest.update(piece)
    return digest.hexdigest()
