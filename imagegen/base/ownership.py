"""Keep private files usable for their owner when another user, such as root, runs a command."""

import os
import pwd
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from shlex import quote

from imagegen.base.paths import is_symlink
from imagegen.base.problems import ImagegenError, explain_os_errors


def copy_owner(source: Path, top: Path) -> None:
    """Give a new file or directory tree to the owner of ``source``. Only root can do this."""
    owner = source.stat()
    if owner.st_uid == top.lstat().st_uid:
        return
    # The top comes last: until then, the new owner cannot replace anything below it.
    for path in (*(() if is_symlink(top) else top.rglob("*")), top):
        os.lchown(path, owner.st_uid, owner.st_gid)


def can_keep_owner(directory: Path) -> bool:
    """Tell whether new files in a writable directory can belong to the directory's owner.

    Comparing user IDs is not enough, because network shares assign the owners themselves.
    """
    owner = directory.stat().st_uid
    if owner == os.geteuid():
        return True
    with tempfile.TemporaryFile(dir=directory) as file:
        with suppress(OSError):
            os.fchown(file.fileno(), owner, -1)
        return os.fstat(file.fileno()).st_uid == owner


def make_owner_error(path: Path, top: Path) -> ImagegenError:
    """Return the error for a path of another user, with the command that takes over ``top``."""
    owner, user = _name_user(path.stat().st_uid), _name_user(os.geteuid())
    chown = f"sudo chown -R {quote(user)} {quote(str(top))}"
    hint = f"Run the command as {owner}, or take ownership: {chown}"
    if path != top and top.stat().st_uid == os.geteuid():
        hint = f"Take ownership again: {chown}"
    return ImagegenError(
        f"is owned by {owner}, but you are running as {user}", where=str(path), hint=hint
    )


@contextmanager
def explain_access_errors(top: Path, action: str, hint: str) -> Iterator[None]:
    """Convert errors of the operating system below a private directory to an ImagegenError.

    If another user's private file is the cause, the error names that user.
    """
    with explain_os_errors(top, action, hint):
        try:
            yield
        except PermissionError as error:
            path = _find_private_path(Path(error.filename or top))
            if path and (path.is_relative_to(top) or path == top.parent):
                raise make_owner_error(path, min(path, top)) from None
            raise


def _find_private_path(denied: Path) -> Path | None:
    """Return the nearest visible path if it belongs to another user and is private."""
    for path in (denied, *denied.parents):
        with suppress(OSError):
            status = path.stat()
            return path if status.st_uid != os.geteuid() and not status.st_mode & 0o007 else None
    return None


def _name_user(user_id: int) -> str:
    try:
        return pwd.getpwuid(user_id).pw_name
    except KeyError:
        return str(user_id)
