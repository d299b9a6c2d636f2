"""One login with the system's ssh, which all commands and tunnels to that machine share.

A login first runs in the background, where ssh cannot ask, so that many can run at once. If it
fails for lack of an answer, it is repeated on the terminal.
"""

import errno
import io
import re
import shlex
import socket
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

from imagegen.base.debug import LOGGER, log_duration, log_end
from imagegen.base.paths import exists
from imagegen.client.direct import Endpoint
from imagegen.ssh import ssh_errors
from imagegen.ssh.framing import Frame
from imagegen.ssh.operator import Operator
from imagegen.ssh.processes import stop_process
from imagegen.ssh.ssh_errors import NotUpError, SshError
from imagegen.ssh.ssh_login import SshLogin
from imagegen.ssh.tunnel import TunnelRefusedError, open_tunnel

#: Seconds for a login in the background. A question has no time limit.
LOGIN_TIMEOUT = 60
#: Seconds between two looks at a running login, and between two logins in the background.
POLL_INTERVAL, RETRY_INTERVAL = 0.01, 3

#: The user's configuration may have these settings for working at a shell.
_NO_EXTRAS = ("-T", "-oClearAllForwardings=yes", "-oRemoteCommand=none")
#: Only the level INFO has the reason why a tunnel was refused.
_MASTER = (
    *("-N", "-oControlMaster=yes", "-oControlPersist=no", "-oLogLevel=INFO"),
    *("-oConnectTimeout=30", "-oServerAliveInterval=5", "-oServerAliveCountMax=3"),
)
#: If the shared connection is lost, ssh must fail instead of logging in again.
_SHARED = ("-oControlMaster=no", "-oProxyCommand=false", "-oLogLevel=ERROR")
#: Runs its arguments when its input ends, which happens even if imagegen is killed.
_AT_EXIT = ("sh", "-c", 'read -r _; exec "$@" 2>/dev/null', "sh")
#: A login that times out hangs up on its proxy. That must still wait for the jump host's answer, or
#: the ssh that all members share would exit.
_IGNORING_HANGUP = ("sh", "-c", 'trap "" HUP; exec "$@"', "sh")
_TUNNEL_FAILURE = re.compile(r"open failed: (?:connect failed: )?([ -~]+)")


class NoForwardingError(OSError):
    """The SSH server does not allow port forwarding."""


class SshConnection:
    """The connection to one machine, which messages call ``name``.

    ``control`` is the path of ssh's socket, and ``jump`` the connection to the jump host. A machine
    that ``is_member`` may still be booting.
    """

    def __init__(
        self,
        name: str,
        login: SshLogin,
        control: Path,
        operator: Operator,
        *,
        jump: SshConnection | None = None,
        is_member: bool = True,
    ) -> None:
        self.name, self.login, self.jump = name, login, jump
        self._operator, self._is_member = operator, is_member
        self._control, self._log = control, control.with_suffix(".log")
        self._process: subprocess.Popen[bytes] | None = None
        self._watchdog: subprocess.Popen[bytes] | None = None
        self._started, self._was_on_terminal = 0.0, False
        self._has_worked = False

    @property
    def is_open(self) -> bool:
        """Tell whether ssh is logged in. It creates its socket only then."""
        return self._is_running and exists(self._control)

    @property
    def is_logging_in(self) -> bool:
        """Tell whether a login is in progress, and within its time limit."""
        is_in_time = self._was_on_terminal or time.monotonic() < self._started + LOGIN_TIMEOUT
        return self._is_running and is_in_time and not exists(self._control)

    @property
    def has_failed(self) -> bool:
        """Tell whether the latest login has failed, or its connection was lost."""
        return self._process is not None and not (self.is_logging_in or self.is_open)

    @property
    def _is_running(self) -> bool:
        process = self._process
        return process is not None and process.poll() is None

    def open(self) -> None:
        """Log in, unless this is already done.

        Raises:
            SshError: the login failed, here or at the jump host.
        """
        if not self.is_open:
            self._log_in()
        self._has_worked = True

    def _log_in(self) -> None:
        if self.jump:
            self.jump.open()
        # After a reboot, a machine denies a valid user until its directory service has started.
        if self._may_try_again() or (self._has_worked and self.has_failed):
            self._start()
        self.wait()
        self.ask_operator()
        if not self.is_open:
            raise self.explain_failure()

    def open_in_background(self) -> None:
        """Start a login without waiting for it, if there is none and one could succeed."""
        if self.jump and not self.jump.is_open:
            self.jump.open_in_background()
        elif not self._process or (
            self._may_try_again() and time.monotonic() > self._started + RETRY_INTERVAL
        ):
            self._start()

    def _may_try_again(self) -> bool:
        """Do not repeat a login that was denied: that could get the operator's address banned."""
        if self.is_logging_in or self.is_open:
            return False
        output = self._read_log()
        was_declined = self._was_on_terminal and ssh_errors.has_question(output)
        return not (was_declined or ssh_errors.is_denied(output))

    def wait(self, seconds: float = float("inf")) -> None:
        """Wait for the end of a login that is in progress."""
        deadline = time.monotonic() + seconds
        while self.is_logging_in and time.monotonic() < deadline:
            time.sleep(POLL_INTERVAL)
        if self._process:
            log_end(f"{self.name}: login", "open" if self.is_open else "not open", self._started)

    def ask_operator(self) -> None:
        """Repeat a failed login on the terminal, if ssh has a question."""
        if self._is_running or self._was_on_terminal or not self._operator.can_answer():
            return
        if ssh_errors.has_question(self._read_log()):
            with self._operator.lend_terminal():
                self._start(on_terminal=True)
                self.wait()
            if self.is_open:
                self._log.write_bytes(b"")  # a mistyped password is not the cause of a later loss

    def _start(self, *, on_terminal: bool = False) -> None:
        self.close()
        login, options = self.login, [f"-S{self._control}", f"-E{self._log}", *_NO_EXTRAS, *_MASTER]
        if self.jump:
            login = replace(login, jump_host=None)
            proxy = (*_IGNORING_HANGUP, *self.jump.compose_command("-W[%h]:%p"))
            options.append(f"-oProxyCommand={shlex.join(proxy)}")
        if not on_terminal:
            options.append("-oBatchMode=yes")
        command = ("ssh", *options, *login.arguments)
        LOGGER.debug("%s: %s", self.name, shlex.join(command))
        self._started, self._was_on_terminal = time.monotonic(), on_terminal
        self._log.write_bytes(b"")
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=None if on_terminal else log,
                start_new_session=not on_terminal,  # a ProxyCommand cannot ask either
            )
        self._watchdog = subprocess.Popen(
            (*_AT_EXIT, *self.compose_command("-Oexit")),
            stdin=subprocess.PIPE,
            start_new_session=True,
        )

    def _read_log(self) -> str:
        return self._log.read_text(errors="replace") if self._process else ""

    def explain_failure(self) -> SshError:
        """Return why the connection is not open."""
        if self.jump and not self.jump.is_open:
            return self.jump.explain_failure()
        output = self._read_log()
        reason = ssh_errors.find_reason(output)
        if self._is_running:
            reason = "the login did not complete in time"
        elif self.jump and "Session open refused by peer" in output:
            reason = f"{self.jump.name} cannot connect to it: {self.jump.read_tunnel_failure()}"
        hint = ssh_errors.suggest_remedy(output, self.login, is_jump_host=not self._is_member)
        error = NotUpError if self._is_member and ssh_errors.may_be_booting(output) else SshError
        return error(f"cannot log in over SSH: {reason}", where=self.name, hint=hint, kind="login")

    def read_tunnel_failure(self) -> str:
        """Return why the server has refused the latest tunnel."""
        reasons = _TUNNEL_FAILURE.findall(self._read_log())
        return str(reasons[-1]) if reasons else "the SSH connection was lost"

    def compose_command(self, *options: str) -> tuple[str, ...]:
        """Return a command of ssh that uses this connection. A remote command may follow it."""
        return ("ssh", f"-S{self._control}", *_NO_EXTRAS, *_SHARED, *options, "--", self.login.host)

    def dial(self, endpoint: Endpoint, timeout: float) -> socket.socket:
        """Connect from this machine to an endpoint. Fail as a direct connection would."""
        try:
            return open_tunnel(self._control, endpoint, timeout)
        except TunnelRefusedError:
            reason = self.read_tunnel_failure()
        except ConnectionError, FileNotFoundError:
            reason = "the SSH connection was lost"
        if "prohibited" in reason:
            raise NoForwardingError
        if "refused" in reason:
            raise ConnectionRefusedError(errno.ECONNREFUSED, reason)
        raise OSError(errno.EHOSTUNREACH, f"{reason} (through {self.name})")

    def allows_forwarding(self, endpoint: Endpoint, timeout: float) -> bool:
        """Tell whether the server tries to connect to an endpoint."""
        try:
            self.dial(endpoint, timeout).close()
        except OSError as error:
            return not isinstance(error, NoForwardingError)
        return True

    def try_new_login(self, endpoints: Sequence[Endpoint], timeout: float) -> str:
        """Return why another login could do less than this one; empty if it could not."""
        with ExitStack() as resources:
            other = self._copy(resources)
            try:
                other.open()
            except SshError as error:
                return error.problems[0].what
            needs_shell = self._is_member or self.succeeds(("true",))  # a jump host may have none
            if needs_shell and not other.succeeds(("true",)):
                return "a new login cannot run commands"
            for endpoint in endpoints:
                is_allowed = other.allows_forwarding(endpoint, timeout)
                if not is_allowed and self.allows_forwarding(endpoint, timeout):
                    return f"a new login may not forward port {endpoint[1]}"
        return ""

    def _copy(self, resources: ExitStack) -> SshConnection:
        """Return a connection that is not open yet, with its own login at the jump host."""
        jump = self.jump._copy(resources) if self.jump else None
        control = self._control.with_name(f"{self._control.name}-new")
        other = SshConnection(self.name, self.login, control, self._operator, jump=jump)
        resources.callback(other.close)
        return other

    def run(self, command: Sequence[str], data: bytes = b"") -> str | None:
        """Run a command as the user of the login. Return its output, or None if it fails."""
        frame = Frame()
        program = frame.enclose(shlex.join(command))
        with log_duration(f"{self.name}: {shlex.join(command)!r}"):
            ssh = (*self.compose_command(), shlex.join(("sh", "-c", program)))
            done = subprocess.run(ssh, input=data, capture_output=True, check=False)
        stream = io.BytesIO(done.stdout)
        frame.find_beginning(stream)
        output = b"".join(frame.read(stream))
        return output.decode(errors="replace") if frame.status == 0 else None

    def succeeds(self, command: Sequence[str], data: bytes = b"") -> bool:
        """Run a command as the user of the login, and tell whether it succeeds."""
        return self.run(command, data) is not None

    def close(self) -> None:
        """End the connection with all its commands and tunnels."""
        for process in filter(None, (self._watchdog, self._process)):
            stop_process(process)
        self._control.unlink(missing_ok=True)
