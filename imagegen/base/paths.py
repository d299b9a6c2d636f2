"""Examine paths without taking an unreadable one for a missing one.

``Path.exists`` and its relatives return False after any error, and ``Path.glob`` skips directories
that it may not read. These functions raise OSError instead.
"""

import errno
import stat
from fnmatch import fnmatchcase
from pathlib import Path

from imagegen.base.strays import recognize_stray

#: The errors which prove that a path leads to nothing.
_MISSING = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path) -> bool:
    """Tell whether a path exists. A dangling link does not."""
    return bool(_read_mode(path))


def is_dir(path: Path) -> bool:
    """Tell whether a path leads to a directory."""
    return stat.S_ISDIR(_read_mode(path))


def is_file(path: Path) -> bool:
    """Tell whether a path leads to a regular file."""
    return stat.S_ISREG(_read_mode(path))


def is_symlink(path: Path) -> bool:
    """Tell whether a path is a symbolic link."""
    return stat.S_ISLNK(_read_mode(path, follow_symlinks=False))


def list_matching(directory: Path, pattern: str) -> list[Path]:
    """Return the sorted entries whose names match a pattern, without stray files.

    A missing directory has none.
    """
    if not is_dir(directory):
        return []
    paths = (path for path in directory.iterdir() if fnmatchcase(path.name, pattern))
    return sorted(path for path in paths if not recognize_stray(path.name))


def list_tree(top: Path) -> list[Path]:
    """Return everything below a directory, sorted and without stray files. Do not follow links."""
    paths = []
    for path in list_matching(top, "*"):
        paths.append(path)
        if not is_symlink(path):
            paths += list_tree(path)
    return paths


def _read_mode(path: Path, *, follow_symlinks: bool = True) -> int:
    """Return the type and the permissions of a path, or 0 if it is missing."""
    try:
        return path.stat(follow_symlinks=follow_symlinks).st_mode
    except ValueError:  # a file's name cannot contain a null byte
        return 0
    except OSError as error:
        if error.errno in _MISSING:
            return 0
        raise
