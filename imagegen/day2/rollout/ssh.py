"""Run programs as root on the members, with the system's ssh and its configuration.

All commands for a member share one connection, so ssh asks for a password only once. The connection
also locks the member for other runs of imagegen. A script does not end with the connection: it
finishes its work, and no other run can lock the member before that.
"""

from __future__ import annotations

import io
import os
import re
import shlex
import socket
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Thread, Timer
from typing import IO, Self
from urllib.parse import urlsplit

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, explain_os_errors
from imagegen.base.transfer import REPORT_EVERY, describe_transfer
from imagegen.cluster.cluster import Cluster, Member
from imagegen.day2.rollout.ssh_errors import may_be_booting, suggest_remedy
from imagegen.documents.output_names import SCRIPT
from imagegen.live.client import CallerFactory

#: The exit status of ssh if it could not connect, or lost the connection.
LOST = 255
#: The operator's machine sends a byte at this interval, in seconds. A member that has received none
#: for ALIVE_TIMEOUT unlocks itself, because the operator may have lost the network.
ALIVE_INTERVAL, ALIVE_TIMEOUT = 15, 60
#: Seconds for a login, including the time to type a password.
LOGIN_TIMEOUT = 60
_READY, _BUSY = "imagegen-ready ", "imagegen-busy "
_WAITING = "waiting for an interrupted run's script to finish"
_LOGGED_IN = "imagegen-logged-in"
#: Who holds a lock: the user and the machine, and the process there.
_OWNER = re.compile(r"(\S+) \(process (\d+)\)")

_AS_ROOT = 'if [ "$(id -u)" = 0 ]; then exec sh -c "$0"; else exec sudo -n sh -c "$0"; fi'
_LOCK = f"""\
echo {_LOGGED_IN}
umask 077
exec 8>>/run/imagegen-script.lock 9>>/run/imagegen.lock
flock --wait PATIENCE 9 || {{ echo "{_BUSY}$(cat /run/imagegen.lock)"; exit 1; }}
echo OWNER >/run/imagegen.lock
flock --nonblock 8 || {{ echo "{_WAITING}"; flock 8; }}
flock --unlock 8
echo "{_READY}$(cat /proc/sys/kernel/random/boot_id)"
while [ -n "$(timeout {ALIVE_TIMEOUT} head --bytes=1)" ]; do :; done
"""
#: /run is in memory, so that keys do not reach the disk. The script writes its output to a file, so
#: that it continues if the connection is lost.
_RUN_SCRIPT = """\
set -e
umask 077
exec 8>>/run/imagegen-script.lock
flock --nonblock 8 || { echo "another script is running on this member"; exit 1; }
folder=$(mktemp --directory /run/imagegen.XXXXXX)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
tar --extract --no-same-owner
: >log  # tail must find it, even if it starts before the command
env COMMAND >>log 2>&1 &
tail --lines=+1 --follow --pid=$! log || :
wait $!
"""
_CONNECT = "import socket, sys; socket.create_connection(sys.argv[1:], 5)"

#: Use only the shared connection. If it is lost, ssh would open one that does not lock the member.
_SHARED = ("-oControlMaster=no", "-oProxyCommand=false")
_CONNECTION_OPTIONS = (
    *("-oControlMaster=yes", "-oControlPersist=no", "-oClearAllForwardings=yes"),
    *("-oConnectTimeout=30", "-oServerAliveInterval=5", "-oServerAliveCountMax=3"),
)


class SshError(ImagegenError):
    """A member cannot be changed over SSH."""


class NotUpError(SshError):
    """The machine does not accept connections, but may still be booting."""


class LockedError(SshError):
    """Another run is changing the member. ``owner`` is as from :func:`describe_owner`."""

    def __init__(self, name: str, owner: str) -> None:
        hint = "Wait for that imagegen process to finish, then run this command again"
        super().__init__(f"is locked by {owner}", where=name, hint=hint, kind="locked")
        self.owner = owner


class SshHost:
    """The connection to one member. ``control`` is the path of ssh's socket for it."""

    def __init__(self, member: Member, control: Path, owner: str, options: Sequence[str]) -> None:
        self.member, self._owner, self._options = member, owner, options
        self._address, self._control = str(member.plan.address), control
        self._process: subprocess.Popen[bytes] | None = None
        #: The kernel's boot ID. A new one shows that the machine has rebooted.
        self.boot_id = ""
        #: Local sockets that lead to ports of the member.
        self.forwarded: dict[tuple[str, int], Path] = {}

    def connect(self, say: Callable[[str], object] = do_nothing) -> None:
        """Connect and lock the member, unless this is already done.

        If an interrupted run of this user still has the lock, or its script has not ended, tell
        ``say`` and wait.

        Raises:
            LockedError: another run is changing the member.
            SshError: ssh failed, or the user cannot become root.
        """
        if self._process and self._process.poll() is None:
            return
        try:
            self._lock(say, patience=5)
        except LockedError as error:
            if not _is_abandoned(error.owner, self._owner):
                raise
            say(f"waiting up to {ALIVE_TIMEOUT} s for your interrupted run to release its lock")
            self._lock(say, patience=ALIVE_TIMEOUT + ALIVE_INTERVAL)

    def _lock(self, say: Callable[[str], object], *, patience: int) -> None:
        """Open the shared connection, and wait this many seconds for the member's lock."""
        self.close()
        program = _LOCK.replace("PATIENCE", str(patience)).replace(
            "OWNER", shlex.quote(self._owner)
        )
        process = self._process = self._start((*_CONNECTION_OPTIONS, *self._options), program)
        output = []

        def give_up() -> None:
            output.append(f"the login did not complete within {LOGIN_TIMEOUT} s")
            process.kill()

        timer = Timer(LOGIN_TIMEOUT, give_up)
        timer.start()
        try:
            for line in _read_lines(process):
                if line.startswith(_READY):
                    self._keep_open(process, line.removeprefix(_READY))
                    return
                if line.endswith(_LOGGED_IN):
                    timer.cancel()
                    continue
                output.append(line)
                if line == _WAITING:
                    say(line)
        finally:
            timer.cancel()
        raise self._explain(output)

    def _keep_open(self, process: subprocess.Popen[bytes], boot_id: str) -> None:
        self.boot_id = boot_id
        Thread(target=_send_signs_of_life, args=(process,), daemon=True).start()
        for address in tuple(self.forwarded):
            self.forward(*address)

    def _explain(self, output: Sequence[str]) -> SshError:
        """Return the error for a connection that ended with this output."""
        text, name = "\n".join(output), self.member.name
        if _BUSY in text:
            return LockedError(name, text.partition(_BUSY)[2])
        reason = text.strip().rpartition("\n")[2] or "ssh exited"
        message = f"cannot run programs as root over SSH: {reason}"
        return (NotUpError if may_be_booting(text) else SshError)(
            message, where=name, hint=suggest_remedy(text, self._options, self._address)
        )

    def run(
        self, program: str, data: bytes = b"", say: Callable[[str], object] = do_nothing
    ) -> int:
        """Run a shell program as root, and pass each line of its output to ``say``.

        Return its exit status, or LOST if the connection is lost.
        """
        process = self._start(_SHARED, program)
        assert process.stdin  # tells mypy that this is a pipe
        with process:
            with suppress(BrokenPipeError), process.stdin:
                process.stdin.write(data)
            for line in _read_lines(process):
                say(line)
        return LOST if process.returncode < 0 else process.returncode  # ssh itself was killed

    def run_script(
        self,
        folder: Path,
        command: Sequence[str],
        say: Callable[[str], object],
        files: Iterable[Path] = (),
    ) -> int:
        """Run a command in a copy of this folder and files on the member, and remove the copy."""
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
            # The script is last. If it is there, no other file is missing.
            for path in (*files, *list_secrets(folder), folder / SCRIPT):
                tar.add(path, path.name)
        program = _RUN_SCRIPT.replace("COMMAND", shlex.join(command))
        return self.run(program, archive.getvalue(), say)

    def upload(self, file: Path, path: str, say: Callable[[str], object] = do_nothing) -> None:
        """Copy a file of any size to a path on the member, where only root can read it."""
        target = shlex.quote(path)
        program = f'mkdir -p "$(dirname {target})" && umask 077 && cat >{target}'
        with explain_os_errors(file), file.open("rb") as source:
            process = self._start(_SHARED, program, source)
            while not _has_ended(process, REPORT_EVERY):
                # ssh reads from the same open file, so its position shows the progress.
                done = os.lseek(source.fileno(), 0, os.SEEK_CUR)
                say(describe_transfer(done, file.stat().st_size))
        with process:
            reason = " ".join(_read_lines(process)) or "the SSH connection was lost"
        if process.returncode:
            hint = "Fix this, then run this command again"
            raise SshError(f"cannot write {path}: {reason}", where=self.member.name, hint=hint)

    def read_file(self, path: str) -> Iterator[bytes]:
        """Yield the content of a file on the member in pieces. An error leaves it incomplete."""
        program = f"exec cat -- {shlex.quote(path)}"
        with self._start(_SHARED, program, stderr=subprocess.DEVNULL) as process:
            assert process.stdout  # tells mypy that this is a pipe
            while piece := process.stdout.read(2**20):
                yield piece

    def forward(self, host: str, port: int) -> None:
        """Use this connection for requests to a port of the member."""
        path = self.forwarded[host, port] = Path(f"{self._control}-{port}")
        path.unlink(missing_ok=True)
        forwarding = f"-L{path}:{_join_host_port(self._get_own_host(host), port)}"
        command = ("ssh", f"-S{self._control}", "-Oforward", forwarding, "--", self._address)
        subprocess.run(command, capture_output=True, check=False)

    def check_forwarding(self, host: str, port: int) -> None:
        """Raise an error if the member itself reaches one of its ports, but sshd does not forward.

        ssh reports a prohibited forwarding in the same way as a closed port.
        """
        host = self._get_own_host(host)
        destination = f"-W{_join_host_port(host, port)}"
        command = ("ssh", f"-S{self._control}", *_SHARED, destination, "--", self._address)

        def is_forwarded() -> bool:
            with suppress(subprocess.TimeoutExpired):  # the connection is still open
                return not subprocess.run(
                    command, input=b"", capture_output=True, timeout=5, check=False
                ).returncode
            return True

        connect = shlex.join(("python3", "-I", "-c", _CONNECT, host, str(port)))
        # etcd may have started between the first two attempts.
        if not is_forwarded() and self.run(connect) == 0 and not is_forwarded():
            raise SshError(
                f"port {port} is unreachable from this machine, and sshd does not allow port "
                "forwarding",
                where=self.member.name,
                hint=f"Allow connections from this machine to port {port}, or set"
                " `DisableForwarding no` and `AllowTcpForwarding local` for the SSH user in"
                " sshd_config on the members",
                kind="no-forwarding",
            )

    def _get_own_host(self, host: str) -> str:
        """Return the address at which etcd listens. Its URL may have that of a NAT gateway."""
        return self._address if self.member.listens_everywhere else host

    def _start(
        self,
        options: Sequence[str],
        program: str,
        source: IO[bytes] | None = None,
        *,
        stderr: int = subprocess.STDOUT,
    ) -> subprocess.Popen[bytes]:
        remote_command = shlex.join(("sh", "-c", _AS_ROOT, program))
        return subprocess.Popen(
            (
                *("ssh", f"-S{self._control}", "-T", "-oLogLevel=ERROR", "-oRemoteCommand=none"),
                *(*options, "--", self._address, remote_command),
            ),
            stdin=source or subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
        )

    def close(self) -> None:
        """Close the connection, which unlocks the member."""
        if self._process:
            with self._process:
                self._process.terminate()


class SshHosts(dict[str, SshHost]):
    """The connections to the members of a cluster, by name. Use it in a ``with`` statement.

    ``owner`` is shown to other runs while a member is locked. Without ``interactive``, ssh fails
    instead of asking for a password.
    """

    def __init__(self, cluster: Cluster, *, owner: str, interactive: bool) -> None:
        self._cluster, self._folder = cluster, TemporaryDirectory(prefix="imagegen-")
        login = cluster.spec.ssh
        for number, member in enumerate(cluster.members):
            settings = {"-l": login.user, "-p": login.port}
            address = str(member.plan.address)
            if login.jump_host not in (
                address,
                f"{login.user}@{address}",
            ):  # ssh refuses such a loop
                settings["-J"] = login.jump_host
            options = [
                word for name, value in settings.items() if value for word in (name, str(value))
            ]
            options += [] if interactive else ["-oBatchMode=yes"]
            control = Path(self._folder.name, str(number))
            self[member.name] = SshHost(member, control, owner, options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for host in self.values():
            host.close()
        self._folder.cleanup()

    def forward_ports(self, say: Callable[[str], object] = do_nothing) -> None:
        """Forward the ports of each member whose client port is unreachable from this machine."""
        for host in self.values():
            member, address = host.member, urlsplit(host.member.client_url)
            with suppress(OSError):
                socket.create_connection((str(address.hostname), address.port or 0), 2).close()
                continue
            say(f"{member.name}: connecting over SSH, because its client port is unreachable")
            try:
                host.connect()
            except SshError:
                continue  # the machine may be down
            host.check_forwarding(str(address.hostname), address.port or 0)
            http_url = self._cluster.http_url(member) or member.client_url
            for url in map(urlsplit, {member.client_url, member.peer_url, http_url}):
                host.forward(url.hostname or "", url.port or 0)

    def route(self, who: CallerFactory) -> CallerFactory:
        """Return a factory for the same clients, which use the forwarded ports."""

        def dial(address: tuple[str, int], timeout: float) -> socket.socket:
            for host in self.values():
                if path := host.forwarded.get(address):
                    connection = socket.socket(socket.AF_UNIX)
                    connection.settimeout(timeout)
                    connection.connect(str(path))
                    return connection
            return socket.create_connection(address, timeout)

        return lambda store: replace(who(store), dial=dial)


def describe_owner(user: str, now: datetime) -> str:
    """Return the lock owner's description, which other runs print."""
    return f"{user}@{socket.gethostname()} (process {os.getpid()}) since {now:%Y-%m-%d %H:%M:%SZ}"


def _is_abandoned(holder: str, owner: str) -> bool:
    """Tell whether a lock belongs to this user on this machine, and to no other running process."""
    theirs, own = _OWNER.search(holder), _OWNER.search(owner)
    if not theirs or not own or theirs[1] != own[1]:
        return False
    try:
        os.kill(int(theirs[2]), 0)
    except ProcessLookupError:
        return True
    except (OSError, OverflowError):
        return False
    return theirs[2] == own[2]  # this run has lost its own connection


def _join_host_port(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _has_ended(process: subprocess.Popen[bytes], seconds: float) -> bool:
    with suppress(subprocess.TimeoutExpired):
        process.wait(seconds)
    return process.returncode is not None


def _read_lines(process: subprocess.Popen[bytes]) -> Iterator[str]:
    """Yield the lines of a process's output, without control characters."""
    for line in process.stdout or ():
        yield "".join(filter(str.isprintable, line.decode(errors="replace")))


def _send_signs_of_life(process: subprocess.Popen[bytes]) -> None:
    with suppress(OSError, ValueError):  # until the connection is closed
        while process.stdin:
            os.write(process.stdin.fileno(), b".")
            time.sleep(ALIVE_INTERVAL)


def list_secrets(folder: Path) -> list[Path]:
    """Return the private keys and passwords next to a member's script."""
    return sorted({*folder.glob("*-key.pem"), *folder.glob("backup-*")})
