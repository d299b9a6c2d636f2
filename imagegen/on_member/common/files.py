"""Change files as root: with one rename, and never through a link of another user."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import BufferedWriter
from pathlib import Path

from imagegen.on_member.common.errors import FailedError


def open_path(path: str | Path, *, create: bool = False) -> int:
    """Open a path, and follow only links that no other user could have created.

    With ``create``, the path is a directory, and missing directories are created.
    """
    opened = os.open("/", os.O_RDONLY)
    for name in Path(path).absolute().parts[1:]:
        folder = opened
        # A user could replace anything in the user's own folders with a link to any file.
        status = os.fstat(folder)
        is_trusted = status.st_uid in (0, os.geteuid()) and not status.st_mode & 0o022
        flags = os.O_RDONLY | os.O_NONBLOCK | (not is_trusted) * os.O_NOFOLLOW
        if create:
            with suppress(FileExistsError):
                os.mkdir(name, dir_fd=folder)
        try:
            opened = os.open(name, flags, dir_fd=folder)
        except OSError as problem:
            hint = "symlinks are followed only in root-owned directories"
            raise FailedError(f"{path}: cannot open {name}: {problem.strerror}", hint) from problem
        finally:
            os.close(folder)
    return opened


@contextmanager
def replacing(path: Path) -> Iterator[tuple[str, int]]:
    """Yield a temporary name and its open directory; then rename that file to ``path``.

    A power cut leaves either the old file or the new one.
    """
    new, folder = f".{path.name}.new", open_path(path.parent, create=True)
    try:
        with suppress(FileNotFoundError):
            os.unlink(new, dir_fd=folder)
        yield new, folder
        os.rename(new, path.name, src_dir_fd=folder, dst_dir_fd=folder)
        os.fsync(folder)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EROFS):
            error.filename = str(path.parent)  # a failed write does not name its place
        elif error.filename == new:
            raise OSError(error.errno, error.strerror, str(path)) from error
        raise
    finally:
        with suppress(FileNotFoundError):  # an incomplete file could fill the disk
            os.unlink(new, dir_fd=folder)
        os.close(folder)


@contextmanager
def open_new_file(
    path: Path, mode: int, owner: tuple[int, int] = (-1, -1)
) -> Iterator[BufferedWriter]:
    """Yield the file that will replace ``path``. Until it is complete, only root can open it."""
    with replacing(path) as (new, folder):
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL  # this does not follow a link either
        with os.fdopen(os.open(new, flags, 0o600, dir_fd=folder), "wb") as file:
            yield file
            file.flush()
            os.fchown(file.fileno(), *owner)
            os.fchmod(file.fileno(), mode)
            os.fsync(file.fileno())


def write_file(
    path: Path, content: str | bytes, mode: int = 0o644, owner: tuple[int, int] = (-1, -1)
) -> None:
    """Create or replace a file."""
    with open_new_file(path, mode, owner) as file:
        file.write(content.encode() if isinstance(content, str) else content)


def link(path: Path, target: str) -> None:
    """Create a symbolic link, replacing what is at its path."""
    with replacing(path) as (new, folder):
        os.symlink(target, new, dir_fd=folder)
