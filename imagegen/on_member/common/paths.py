"""Find files on the member."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

CONFIG = "/etc/imagegen/member.json"
#: Marks a machine that has not booted from a seed; for `locate`.
EXISTING = "etc/imagegen/existing"
#: The settings that keep clients away until authentication is on; for `locate`.
CLOSED = "var/lib/imagegen/closed"


def locate(config: Mapping[str, Any], path: str) -> Path:
    """Return a path below the root directory, for which tests use a directory of their own."""
    return Path(config.get("root", "/"), path)


def exists(path: Path) -> bool:
    """Tell whether a path exists. Unlike Path.exists in Python 3.14, raise a disk's errors."""
    with suppress(FileNotFoundError, NotADirectoryError):
        return bool(path.stat())
    return False


def list_matching(folder: Path, pattern: str) -> list[Path]:
    """Return a folder's matching entries in order. Unlike Path.glob, raise a disk's errors."""
    with suppress(FileNotFoundError, NotADirectoryError):
        return sorted(path for path in folder.iterdir() if path.match(pattern))
    return []
