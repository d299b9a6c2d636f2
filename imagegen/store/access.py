"""Tell what this user may do with a store, and open its lock file accordingly."""

import errno
import os
from contextlib import suppress
from pathlib import Path
from shlex import quote

from imagegen.base.files import PRIVATE
from imagegen.base.ownership import can_keep_owner, copy_owner, make_owner_error
from imagegen.base.paths import exists, is_dir
from imagegen.base.problems import ImagegenError
from imagegen.store.links import GENERATIONS

LOCK = ".lock"


def find_obstacle(store: Path) -> ImagegenError | None:
    """Return why this user cannot write a store, or would lock its owner out by doing so.

    The owner of a store is the owner of its directory ``generations``.
    """
    generations = store / GENERATIONS
    for path in filter(exists, (store, generations, store / LOCK)):
        if os.access(path, os.W_OK):
            continue
        if os.statvfs(path).f_flag & os.ST_RDONLY:
            hint = "Remount its file system read-write, or move the store to another disk"
        elif path.stat().st_uid != os.geteuid():
            return make_owner_error(path, store)
        else:
            hint = f"Make it writable: chmod -R u+w {quote(str(store))}"
        message = "is read-only, but this command needs to write to it"
        return ImagegenError(message, where=str(store), hint=hint)
    if exists(generations) and not can_keep_owner(generations):
        return make_owner_error(generations, store)
    return None


def open_lock(store: Path, *, read_only: bool) -> int | None:
    """Open the lock file. Return None if a read-only store has none that this user can open."""
    path = store / LOCK
    if read_only:
        return os.open(path, os.O_RDONLY) if os.access(path, os.R_OK) else None
    lock = os.open(path, os.O_RDWR | os.O_CREAT, PRIVATE)
    # A new store has no owner yet, and only root can change the owner of a shared lock file.
    with suppress(FileNotFoundError, PermissionError):
        copy_owner(store / GENERATIONS, path)
    return lock


def check_readable(path: Path) -> None:
    """Check that this user can read a file or directory, if it exists.

    Raises:
        PermissionError: the path cannot be read.
    """
    if exists(path) and not os.access(path, os.R_OK | (os.X_OK if is_dir(path) else 0)):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
