"""Open the files that a user names. None of them may make a command wait or read endlessly."""

import errno
import os
import select
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from io import BufferedReader
from pathlib import Path

#: How many seconds a named pipe may lack a writer.
PIPE_SECONDS = 3


@contextmanager
def open_input(path: Path) -> Iterator[BufferedReader]:
    """Open a file, a pipe or a device. The caller must limit how much it reads.

    Raises:
        OSError: it is unreadable, or a pipe without a writer.
    """
    with _open_at_once(path) as file:
        is_pipe = stat.S_ISFIFO(os.fstat(file.fileno()).st_mode)
        is_silent = is_pipe and not select.select([file], [], [], PIPE_SECONDS)[0]
        # This waits for a writer that is slow, such as one that asks for a passphrase.
        if is_silent and not file.peek():
            raise OSError(errno.ENXIO, "no program writes to this pipe", str(path))
        yield file


@contextmanager
def open_regular_file(path: Path) -> Iterator[BufferedReader]:
    """Open a file that is read twice, or whose size has no limit.

    Raises:
        OSError: it is unreadable, a pipe or a device.
    """
    with _open_at_once(path) as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            raise OSError(errno.EINVAL, "it is a pipe or a device, not a regular file", str(path))
        yield file


def _open_at_once(path: Path) -> BufferedReader:
    """Open a path. Without O_NONBLOCK, that would wait for the writer of a named pipe."""

    def open_descriptor(name: str, flags: int) -> int:
        descriptor = os.open(name, flags | os.O_NONBLOCK)
        os.set_blocking(descriptor, True)
        return descriptor

    return open(path, "rb", opener=open_descriptor)  # Path.open lacks `opener`
