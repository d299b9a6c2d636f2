"""End the processes of ssh that outlast a single command."""

import subprocess
from contextlib import suppress

#: Seconds that a process gets to end by itself.
STOP_TIMEOUT = 5


def stop_process(process: subprocess.Popen[bytes]) -> None:
    """End a process, and close its pipes.

    The wait needs its limit even if the process ends at once: Ctrl-C during ``Popen.poll`` can
    leave Popen's own lock taken, and ``Popen.wait`` then waits for that lock.
    """
    process.terminate()
    for pipe in filter(None, (process.stdin, process.stdout, process.stderr)):
        with suppress(BrokenPipeError):
            pipe.close()
    try:
        process.wait(STOP_TIMEOUT)
    except subprocess.TimeoutExpired:
        process.kill()
