"""Run programs as root on the members, with the system's ssh and its configuration.

A member is locked for other runs of imagegen first. A script does not end with the connection: it
finishes its work, and no other run can lock the member before that.
"""

import io
import os
import re
import shlex
import socket
import tarfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from itertools import chain
from pathlib import Path
from threading import Thread, Timer
from typing import Self

from imagegen.base.callbacks import do_nothing
from imagegen.base.debug import log_duration
from imagegen.base.files import PRIVATE
from imagegen.base.problems import explain_os_errors
from imagegen.base.transfer import report_pieces
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.output_names import SCRIPT
from imagegen.documents.shell_scripts import compose_shell_program
from imagegen.rollout.plan import ScriptFolder
from imagegen.ssh import ssh_errors
from imagegen.ssh.member_access import MemberAccess
from imagegen.ssh.root_process import RootProcess
from imagegen.ssh.ssh_connection import LOGIN_TIMEOUT, SshConnection
from imagegen.ssh.ssh_errors import NotUpError, SshError
from imagegen.ssh.sudo import SudoPassword

#: The exit status of ssh if it could not connect, or lost the connection.
LOST = 255
#: The operator's machine sends a byte at this interval, in seconds. A member that has received none
#: for ALIVE_TIMEOUT unlocks itself, because the operator may have lost the network.
ALIVE_INTERVAL, ALIVE_TIMEOUT = 15, 60
#: Seconds to wait for the script of an interrupted run.
SCRIPT_TIMEOUT = 900
#: What lock.sh prints.
_READY, _BUSY, _HANGING = "imagegen-ready ", "imagegen-busy ", "imagegen-hanging"
_WAITING = "waiting for an interrupted run's script to finish"
#: Who holds a lock: the user and the machine, and the process there.
_OWNER = re.compile(r"(\S+) \(process (\d+)\)")
#: Follows that for a run that only reads, and the seconds for which other runs wait for it.
_READER_MARK, READER_TIMEOUT = " [read-only]", 180
_CHECK_TRANSFER = (
    "Check the connection. If sudo logs output on the member, add `Defaults:USER !log_output` to"
    " sudoers for the SSH user"
)


class LockedError(SshError):
    """Another run is changing the member. ``owner`` is as from :func:`describe_owner`."""

    def __init__(self, name: str, owner: str, hint: str = "") -> None:
        hint = hint or (
            "Wait for that imagegen process to finish. It may be making the same change, so check"
            " `imagegen status SPEC` before you start another"
        )
        super().__init__(f"is locked by {owner}", where=name, hint=hint, kind="locked")
        self.owner = owner


class SshHost:
    """Runs programs as root on one member, while it holds that member's lock."""

    def __init__(
        self, member: Member, connection: SshConnection, owner: str, sudo: SudoPassword
    ) -> None:
        self.member, self._connection, self._owner, self._sudo = member, connection, owner, sudo
        #: The password, if sudo needs one on this member.
        self._password: bytes | None = None
        #: The command that holds the lock.
        self._process: RootProcess | None = None
        #: The kernel's boot ID. A new one shows that the machine has rebooted.
        self.boot_id = ""

    @property
    def _is_locked(self) -> bool:
        is_running = self._process is not None and self._process.is_running
        return is_running and self._connection.is_open

    def connect(self, say: Callable[[str], object] = do_nothing) -> None:
        """Connect and lock the member, unless this is already done.

        If a comparison or an interrupted run of this user has the lock, or a script has not ended,
        tell ``say`` and wait.

        Raises:
            LockedError: another run is changing the member.
            SshError: ssh failed, or the user cannot become root.
        """
        if self._is_locked:
            return
        try:
            self._lock(say, patience=5)
        except LockedError as error:
            if _is_abandoned(error.owner, self._owner):
                say(f"waiting up to {ALIVE_TIMEOUT} s for your interrupted run to release its lock")
                self._lock(say, patience=ALIVE_TIMEOUT + ALIVE_INTERVAL)
            elif _READER_MARK in error.owner:
                say(f"waiting up to {READER_TIMEOUT} s for another comparison to finish")
                self._lock(say, patience=READER_TIMEOUT)
            else:
                raise

    def _lock(self, say: Callable[[str], object], *, patience: int) -> None:
        """Log in, become root, and wait this many seconds for the member's lock."""
        self._connection.open()
        with log_duration(f"{self.member.name}: lock"):
            failure = self._try_lock(say, patience)
        if failure and ssh_errors.needs_sudo_password(failure):
            self._password = self._sudo.find_for(self._connection)
            if self._password:
                failure = self._try_lock(say, patience)
            elif self._sudo.mistakes:
                failure = "sudo: the password is incorrect, or this user may not become root"
        if failure is not None:
            self.close()
            raise self._explain(failure)

    def _try_lock(self, say: Callable[[str], object], patience: int) -> str | None:
        """Start the command that holds the lock. Return its output if it fails."""
        self.close()
        limits = (patience, ALIVE_TIMEOUT, SCRIPT_TIMEOUT)
        program = compose_shell_program("lock", self._owner, *map(str, limits))
        process = self._process = RootProcess(self._connection, program, self._password)
        output = []

        def give_up() -> None:
            output.append(f"the login did not complete within {LOGIN_TIMEOUT} s")
            self._connection.close()

        timer = Timer(LOGIN_TIMEOUT, give_up)
        timer.start()
        try:
            process.await_start()
        finally:
            timer.cancel()
        for line in process.read_lines():
            if line.startswith(_READY):
                self.boot_id = line.removeprefix(_READY)
                Thread(target=_send_signs_of_life, args=(process,), daemon=True).start()
                return None
            output.append(line)
            if line == _WAITING:
                say(line)
        process.finish()
        if output or process.has_started:
            return "\n".join(output)
        return f"{process.read_preamble()}\n{process.read_errors()}"

    def _explain(self, output: str) -> SshError:
        """Return the error for a lock or a program that could not start, with this output."""
        if _BUSY in output:
            return LockedError(self.member.name, output.partition(_BUSY)[2])
        if _HANGING in output:
            owner = f"an interrupted run's script, which has not ended within {SCRIPT_TIMEOUT} s"
            hint = (
                "To see what the script waits for, read /run/imagegen.*/log on the member as root,"
                " and run `imagegen status SPEC --ssh`"
            )
            return LockedError(self.member.name, owner, hint)
        message = f"cannot run programs as root over SSH: {ssh_errors.find_reason(output)}"
        hint = ssh_errors.suggest_remedy(output, self._connection.login)
        error = NotUpError if ssh_errors.may_be_booting(output) else SshError
        return error(message, where=self.member.name, hint=hint)

    def run(
        self, program: str, data: bytes = b"", say: Callable[[str], object] = do_nothing
    ) -> int:
        """Run a shell program as root, and pass each line of its output to ``say``.

        Return its exit status, or LOST if the connection is lost.

        Raises:
            SshError: the program did not start, or its output is incomplete.
        """
        return self._run(program, [data], say)

    def _run(self, program: str, pieces: Iterable[bytes], say: Callable[[str], object]) -> int:
        if not self._is_locked:
            return LOST
        with self._running(program) as process:
            process.send_all(pieces)
            process.await_start()
            for line in process.read_lines():
                say(line)
            ssh_status = process.finish()
            if process.status is not None:
                return process.status
            self._check_start(process, ssh_status)
        if ssh_status == 0:
            message = "the output of a program arrived incomplete, so its result is unknown"
            raise SshError(message, where=self.member.name, hint=_CHECK_TRANSFER, kind="incomplete")
        return LOST

    def _check_start(self, process: RootProcess, ssh_status: int) -> None:
        """Raise an error if sudo or the login has not started a program."""
        is_lost = ssh_status == LOST or ssh_status < 0  # ssh itself was killed
        if not (process.has_started or is_lost):
            raise self._explain(process.read_errors())

    def run_script(
        self,
        folder: ScriptFolder,
        command: Sequence[str],
        say: Callable[[str], object],
        files: Iterable[Path] = (),
    ) -> int:
        """Run a command in a copy of this folder and files on the member, and remove the copy."""
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
            for path in files:
                tar.add(path, path.name)
            # The script is last. If it is there, no other file is missing.
            for name in (*folder.secrets, SCRIPT):
                entry = tarfile.TarInfo(name)
                entry.size, entry.mode = len(folder.contents[name]), PRIVATE
                tar.addfile(entry, io.BytesIO(folder.contents[name]))
        program = compose_shell_program("run-script", *command)
        return self.run(program, archive.getvalue(), say)

    def upload(self, file: Path, path: str, say: Callable[[str], object] = do_nothing) -> None:
        """Copy a file of any size to a path on the member, where only root can read it."""
        target = shlex.quote(path)
        program = f'mkdir -p "$(dirname {target})" && umask 077 && cat >{target}'
        output: list[str] = []
        with explain_os_errors(file), file.open("rb") as source:
            pieces = iter(partial(source.read, 2**20), b"")
            reported = report_pieces(pieces, say, time.monotonic, file.stat().st_size)
            status = self._run(program, reported, output.append)
        if status:
            reason = " ".join(output) or "the SSH connection was lost"
            hint = "Check the connection, and the free space on this member"
            raise SshError(f"cannot write {path}: {reason}", where=self.member.name, hint=hint)

    def read_file(self, path: str) -> Iterator[bytes]:
        """Yield the content of a file on the member in pieces. A missing file is empty.

        Raises:
            NotUpError: the connection was lost.
            SshError: the file is unreadable, or has not arrived whole.
        """
        program = compose_shell_program("read-file", path)
        with self._running(program, sends_file=True) as process:
            process.await_start()
            size, pieces = _split_size(process.read())
            received = 0
            for piece in filter(None, pieces):
                received += len(piece)
                yield piece
            ssh_status = process.finish()
            if received == size:
                return
            self._check_start(process, ssh_status)
            if process.status:
                message = f"cannot read {path}: {ssh_errors.find_reason(process.read_errors())}"
                raise SshError(message, where=self.member.name)
        if size is not None and received > size:
            message = f"the login has printed {received - size} bytes into the transfer of {path}"
            hint = "Stop the background job of the SSH user's login that prints them"
            raise SshError(message, where=self.member.name, hint=hint)
        message = f"{path} arrived incomplete: {received} of {size or 'its'} bytes"
        error = NotUpError if ssh_status else SshError
        raise error(message, where=self.member.name, hint=_CHECK_TRANSFER, kind="incomplete")

    @contextmanager
    def _running(self, program: str, *, sends_file: bool = False) -> Iterator[RootProcess]:
        """Start a program, and log it when it has ended."""
        with (
            log_duration(f"{self.member.name}: as root: {program!r}"),
            RootProcess(
                self._connection, program, self._password, sends_file=sends_file
            ) as process,
        ):
            yield process

    def close(self) -> None:
        """Unlock the member."""
        if self._process:
            self._process.stop()


class SshHosts(dict[str, SshHost]):
    """The members of a cluster, by name. Use it in a ``with`` statement, which unlocks them.

    ``owner`` is shown to other runs while a member is locked.
    """

    def __init__(self, cluster: Cluster, access: MemberAccess, *, owner: str) -> None:
        self.route, self.hurry, self.stop_asking = access.route, access.hurry, access.stop_asking
        self.try_new_login = access.try_new_login
        sudo = SudoPassword(access.operator)
        for member in cluster.members:
            self[member.name] = SshHost(member, access.get_connection(member.name), owner, sudo)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for host in self.values():
            host.close()


def describe_owner(user: str, now: datetime, *, only_reads: bool = False) -> str:
    """Return the lock owner's description, which other runs print."""
    owner = f"{user}@{socket.gethostname()} (process {os.getpid()}) since {now:%Y-%m-%d %H:%M:%SZ}"
    if only_reads:
        owner += _READER_MARK
    return owner


def _is_abandoned(holder: str, owner: str) -> bool:
    """Tell whether a lock belongs to this user on this machine, and to no other running process."""
    theirs, own = _OWNER.search(holder), _OWNER.search(owner)
    if not theirs or not own or theirs[1] != own[1]:
        return False
    try:
        os.kill(int(theirs[2]), 0)
    except ProcessLookupError:
        return True
    except OSError, OverflowError:
        return False
    return theirs[2] == own[2]  # this run has lost its own connection


def _split_size(pieces: Iterator[bytes]) -> tuple[int | None, Iterator[bytes]]:
    """Return the size that read-file.sh has printed, if it has arrived, and the file's content."""
    start = b""
    for piece in pieces:
        start += piece
        if b"\n" in start:
            break
    line, is_complete, content = start.partition(b"\n")
    size = int(line) if is_complete and line.strip().isdigit() else None
    return size, chain([content], pieces)


def _send_signs_of_life(process: RootProcess) -> None:
    while process.send(b"."):
        time.sleep(ALIVE_INTERVAL)
