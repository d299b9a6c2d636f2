"""The keeper process of a lab. When it exits, all programs of the lab exit as well.

The lab's programs run in separate user, network and PID namespaces. The kernel kills them when the
first process in the PID namespace exits. That process, and the one for outbound access, are killed
when the keeper exits (pid_namespaces(7); PR_SET_PDEATHSIG in prctl(2)).

``python -m imagegen.lab.namespaces LOCK [COMMAND...]`` locks LOCK and prints the ID of the first
process. It runs COMMAND with that ID, for outbound access. After a line on standard input, the lab
keeps running; if standard input closes before that, the lab ends.
"""

import fcntl
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from imagegen.base.problems import ImagegenError

#: Lock file in the directory of a lab.
KEEPER = "keeper"
WITH_PARENT_DEATH_SIGNAL = ("setpriv", "--pdeathsig", "KILL")
IN_NAMESPACES = ("unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child")
#: Prints its own process ID as seen from outside (in the outer /proc), and reaps orphaned
#: processes.
INIT_SCRIPT = 'read -r pid rest </proc/self/stat; echo "$pid"; while sleep 3600; do :; done'


@contextmanager
def open_namespaces(
    directory: Path, outbound_command: Sequence[str] = (), *, keep_running: bool = False
) -> Iterator[int]:
    """Create namespaces for a lab, and return the ID of the first process in them.

    At the end of the context, all processes in them are killed. With ``keep_running``, this happens
    only if the context fails.
    """
    lock = directory / KEEPER
    lock.touch()
    command = (sys.executable, "-m", "imagegen.lab.namespaces", str(lock), *outbound_command)
    with (directory / "keeper.log").open("wb") as log:
        keeper = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, process_group=0
        )
    assert keeper.stdin  # tells mypy that these are pipes
    assert keeper.stdout
    lock.write_text(str(keeper.pid))
    first = keeper.stdout.readline().strip()
    if not first:
        raise ImagegenError(
            f"cannot create namespaces: {(directory / 'keeper.log').read_text().strip()}",
            hint="run the command as root, or allow user namespaces with `sysctl -w "
            "kernel.unprivileged_userns_clone=1` (on Ubuntu, `sysctl -w "
            "kernel.apparmor_restrict_unprivileged_userns=0`)",
        )
    with keeper.stdin:
        yield int(first)
        if keep_running:
            keeper.stdin.write(b"stay\n")


def main() -> None:
    """Run the keeper process."""
    lock, *outbound_command = sys.argv[1:]
    with Path(lock).open("r+b") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        init = (*WITH_PARENT_DEATH_SIGNAL, *IN_NAMESPACES, "sh", "-c", INIT_SCRIPT)
        first = subprocess.Popen(init, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        assert first.stdout  # tells mypy that this is a pipe
        pid = first.stdout.readline().decode().strip()
        if pid and outbound_command:
            command = (*WITH_PARENT_DEATH_SIGNAL, *outbound_command, pid)
            subprocess.Popen(command, stdin=subprocess.DEVNULL)
        print(pid, flush=True)
        if pid and sys.stdin.readline():
            first.wait()


if __name__ == "__main__":
    main()
