"""Do work that a stalled disk may block. No signal ends that wait, so it gets its own process."""

from __future__ import annotations

import os
import select
from collections.abc import Callable


def run_detached(work: Callable[[], object], seconds: float) -> None:
    """Call a function in a child process, and wait at most this long. The child then continues."""
    ended, running = os.pipe()
    child = os.fork()
    if not child:
        try:
            # It must keep neither the script's locks nor its connection open.
            nothing = os.open(os.devnull, os.O_RDWR)
            for descriptor in map(int, os.listdir("/dev/fd")):  # noqa: PTH208 - numbers, not paths
                if descriptor not in (running, nothing):
                    os.dup2(nothing, descriptor)
            work()
        finally:
            os._exit(0)
    os.close(running)
    if select.select([ended], [], [], seconds)[0]:
        os.waitpid(child, 0)
    os.close(ended)
