"""Mount a disk that the operator has attached."""

from __future__ import annotations

from pathlib import Path

from imagegen.on_member.common.processes import get_last_line, run_program


def mount(disk: Path, mount_point: Path) -> str:
    """Mount a disk for reading; return the problem, or an empty text."""
    mount_point.mkdir(mode=0o700, exist_ok=True)
    options = "ro,nosuid,nodev,noexec"
    status, output = run_program("mount", "-o", options, str(disk), str(mount_point))
    return f"cannot mount {disk.name}: {get_last_line(output)}" if status else ""
