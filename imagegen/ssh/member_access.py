"""Choose the way to each port of a cluster.

A port that this machine can reach is used directly. Any other port is reached through a login at
its own machine, or else from another member or the jump host. TLS always ends at etcd, so the
machines in between need not be trusted. None of this needs root or locks a member.
"""

import errno
import re
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from tempfile import TemporaryDirectory, gettempdir
from threading import Thread
from typing import Self

from imagegen.base.problems import Problem, Severity
from imagegen.client.client import Caller, CallerFactory, SystemClock
from imagegen.client.direct import Endpoint, dial_directly
from imagegen.ssh.machines import MemberMachine
from imagegen.ssh.operator import MutingOperator, Operator
from imagegen.ssh.ssh_connection import (
    LOGIN_TIMEOUT,
    POLL_INTERVAL,
    NoForwardingError,
    SshConnection,
)
from imagegen.ssh.ssh_errors import NotUpError, SshError
from imagegen.ssh.ssh_login import SshLogin

#: Seconds for a direct connection, and seconds until logins start beside it. A firewall that drops
#: packets would otherwise delay every command.
DIRECT_TIMEOUT, HEAD_START = 2.0, 0.05
#: Seconds to wait for further logins once one has succeeded. Their machines may be down.
STRAGGLER_TIMEOUT = 5.0
#: The same if the other members must not wait.
HURRIED_TIMEOUT = 3.0
#: The path of a socket has at most 104 bytes, and ssh expands tokens in it.
_FOLDER_FOR_SOCKETS = re.compile(r"[\w/.+-]{1,60}", re.ASCII)
_CONNECT = "import socket, sys; socket.create_connection(sys.argv[1:], 5)"


class MemberAccess:
    """All connections to the machines of a cluster. Use it in a ``with`` statement."""

    def __init__(self, machines: Sequence[MemberMachine], operator: Operator) -> None:
        self.operator, self._machines = MutingOperator(operator), machines
        #: Whether the command waits for machines that are still booting.
        self.awaits_boot = False
        self._resources = ExitStack()
        self._connections: dict[SshLogin, SshConnection] = {}
        #: The ports that have accepted a direct connection, and the attempts to find them.
        self._direct: set[Endpoint] = set()
        self._direct_checks: list[Thread] = []
        self._is_prepared = False
        self._warnings: set[Problem] = set()
        #: The machines for which nothing waits: see :meth:`hurry`.
        self._slow: list[MemberMachine] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._resources.close()

    def stop_asking(self) -> None:
        """Let each further login or sudo fail silently if it would need an answer."""
        self.operator.is_muted = True

    def route(self, who: CallerFactory) -> CallerFactory:
        """Return a factory for the same clients, which use SSH where they need it.

        The factory logs in, and may ask the operator. Its clients do neither, so threads can use
        them with a time limit.
        """

        def create(store: Path) -> Caller:
            caller = who(store)
            self.prepare()
            return replace(caller, dial=self.dial, run_on_members=self.run_on_members)

        return create

    @contextmanager
    def hurry(self, names: Sequence[str]) -> Iterator[list[str]]:
        """Log in to these members, and yield those that are slow to answer. They may be off.

        Within the block, their logins continue, but no other connection waits for them.
        """
        if not self._direct_checks:
            self._start_direct_checks()
        machines = [machine for machine in self._machines if machine.name in names]
        connections = [self._get_connection_at(machine.login) for machine in machines]
        for jump in _list_jumps(connections):
            _open_all([jump])
            jump.ask_operator()
        _open_all(connections, HURRIED_TIMEOUT)
        self._await_direct_checks()
        self._slow = [m for m in machines if self._connections[m.login].is_logging_in]
        try:
            yield [machine.name for machine in self._slow]
        finally:
            self._slow = []

    def _is_slow(self, connection: SshConnection) -> bool:
        return not connection.is_open and any(m.login == connection.login for m in self._slow)

    def run_on_members(self, names: Sequence[str], command: Sequence[str]) -> dict[str, str]:
        """Run a command on these members at the same time. Return the outputs where it succeeds."""
        connections = [self.get_connection(name) for name in names]
        for group in (_list_jumps(connections), connections):
            _open_all([connection for connection in group if not self._is_slow(connection)])
            for connection in group:
                connection.ask_operator()
        opened = {name: each for name, each in zip(names, connections, strict=True) if each.is_open}
        tasks = [partial(connection.run, command) for connection in opened.values()]
        outputs = SystemClock().run_concurrently(tasks, within=LOGIN_TIMEOUT)
        return {name: text for name, text in zip(opened, outputs, strict=True) if text is not None}

    def get_connection(self, name: str) -> SshConnection:
        """Return the connection to a member of the spec, which may not be open yet."""
        return self._get_connection_at(self._get_machine(name).login)

    def _get_machine(self, name: str) -> MemberMachine:
        return next(machine for machine in self._machines if machine.name == name)

    def try_new_login(self, name: str) -> str:
        """Return why new logins could do less than the open ones, after a change of this member.

        The member may be the jump host of the others, under a name that only ssh knows.
        """
        machine, connection = self._get_machine(name), self.get_connection(name)
        ports = {connection: [(machine.own_host or host, port) for host, port in machine.endpoints]}
        for other in self._connections.values():
            if other.is_open and other.jump and other.jump is not connection.jump:
                ports.setdefault(other.jump, []).append(other.login.endpoint)
        failures = (each.try_new_login(own, DIRECT_TIMEOUT) for each, own in ports.items())
        return next(filter(None, failures), "")

    def dial(self, endpoint: Endpoint, timeout: float) -> socket.socket:
        """Open a connection to a port. Call :meth:`prepare` first."""
        if endpoint not in self._direct and any(endpoint in m.endpoints for m in self._slow):
            raise OSError(errno.EHOSTUNREACH, "the machine does not answer")
        if endpoint not in self._direct and self._list_blocked():
            for connection, destination in self._list_tunnels(endpoint):
                if connection.is_open:
                    with suppress(NoForwardingError):
                        return connection.dial(destination, timeout)
        return dial_directly(endpoint, timeout)

    def _list_tunnels(self, endpoint: Endpoint) -> Iterator[tuple[SshConnection, Endpoint]]:
        """Yield the machines that may reach a port, the best first, with its address from there."""
        host, port = endpoint
        for machine in self._machines:
            if machine.has_address(host) and machine.login in self._connections:
                yield self._connections[machine.login], (machine.own_host or host, port)
        for connection in reversed(self._connections.values()):  # a jump host was added first
            yield connection, endpoint

    def prepare(self) -> None:
        """Log in where a port is unreachable. Later calls renew logins without waiting for them."""
        is_first, self._is_prepared = not self._is_prepared, True
        if not self._direct_checks:
            self._start_direct_checks()
        connections = [self._get_connection_at(machine.login) for machine in self._list_blocked()]
        for group in (_list_jumps(connections), connections):
            if is_first:
                _open_all([connection for connection in group if not self._is_slow(connection)])
            for connection in group:
                self._handle_failure(connection)
                connection.open_in_background()
        if is_first:
            for machine in self._list_blocked():
                self._check_forwarding(machine)

    def _start_direct_checks(self) -> None:
        def check(endpoint: Endpoint) -> None:
            with suppress(OSError), dial_directly(endpoint, DIRECT_TIMEOUT):
                self._direct.add(endpoint)

        for machine in self._machines:
            for endpoint in machine.endpoints:
                self._direct_checks.append(Thread(target=check, args=(endpoint,), daemon=True))
                self._direct_checks[-1].start()
        self._await_direct_checks(HEAD_START)

    def _await_direct_checks(self, seconds: float = DIRECT_TIMEOUT) -> None:
        deadline = time.monotonic() + seconds
        for check in self._direct_checks:
            check.join(max(0.0, deadline - time.monotonic()))

    def _list_blocked(self) -> list[MemberMachine]:
        """Return the machines with a port that has not accepted a direct connection."""
        return [machine for machine in self._machines if not self._direct >= {*machine.endpoints}]

    def _handle_failure(self, connection: SshConnection) -> None:
        """If a login that is needed has failed, let the operator answer ssh, or warn once."""
        if not connection.has_failed:
            return
        self._await_direct_checks()
        if not self._list_blocked():
            return
        connection.ask_operator()
        if connection.is_open:
            return
        error = connection.explain_failure()
        if isinstance(error, NotUpError) and (self.awaits_boot or self._reaches_any_member()):
            return  # the command reports a member that is down
        self._warn_once(error)

    def warn_of_failed_logins(self) -> None:
        """Warn of each running member whose login has failed, even if its ports did not need it.

        If no machine has booted in time, warn of all.
        """
        has_waited_in_vain = self.awaits_boot and not self._reaches_any_member()
        for machine in self._machines:
            connection = self._connections.get(machine.login)
            is_running = machine.endpoints[0] in self._direct
            if connection and connection.has_failed and (is_running or has_waited_in_vain):
                self._warn_once(connection.explain_failure())

    def _warn_once(self, error: SshError) -> None:
        warning = replace(error.problems[0], severity=Severity.WARNING)
        if warning not in self._warnings:
            self._warnings.add(warning)
            self.operator.warn(warning)

    def _reaches_any_member(self) -> bool:
        connections = (self._connections.get(machine.login) for machine in self._machines)
        return bool(self._direct) or any(each and each.is_open for each in connections)

    def _check_forwarding(self, machine: MemberMachine) -> None:
        """Raise an error if a member's client port is open, but sshd is all that blocks the way."""
        connection, client_port = self._get_connection_at(machine.login), machine.endpoints[0]
        host, port = machine.own_host or client_port[0], client_port[1]
        if not connection.is_open or client_port in self._direct:
            return
        if connection.allows_forwarding((host, port), DIRECT_TIMEOUT):
            return
        if not connection.succeeds(("python3", "-I", "-c", _CONNECT, host, str(port))):
            return  # etcd is stopped, so it may be reachable once it runs
        with suppress(OSError), self.dial(client_port, DIRECT_TIMEOUT):
            return
        raise SshError(
            f"port {port} is unreachable from this machine, and sshd does not allow port "
            "forwarding",
            where=machine.name,
            hint=f"Allow connections from this machine to port {port}, or set"
            " `DisableForwarding no` and `AllowTcpForwarding local` for the SSH user in"
            " sshd_config on the members",
            kind="no-forwarding",
        )

    def _get_connection_at(self, login: SshLogin) -> SshConnection:
        if login not in self._connections:
            jump_login = login.find_jump_login()
            if jump_login and jump_login not in self._connections:
                self._add_connection(jump_login, None)
            self._add_connection(login, self._connections[jump_login] if jump_login else None)
        return self._connections[login]

    def _add_connection(self, login: SshLogin, jump: SshConnection | None) -> None:
        names = [machine.name for machine in self._machines if machine.login.host == login.host]
        connection = self._connections[login] = SshConnection(
            names[0] if names else f"jump host {login.host}",
            login,
            self._socket_folder / str(len(self._connections)),
            self.operator,
            jump=jump,
            is_member=bool(names),
        )
        self._resources.callback(connection.close)

    @cached_property
    def _socket_folder(self) -> Path:
        parent = gettempdir()
        if not _FOLDER_FOR_SOCKETS.fullmatch(parent):
            parent = "/tmp"  # noqa: S108 - the folder in it is private, and has a random name
        folder = TemporaryDirectory(prefix="imagegen-", dir=parent)
        return Path(self._resources.enter_context(folder))


def _list_jumps(connections: Sequence[SshConnection]) -> list[SshConnection]:
    return list(dict.fromkeys(filter(None, (each.jump for each in connections))))


def _open_all(connections: Sequence[SshConnection], patience: float = STRAGGLER_TIMEOUT) -> None:
    """Log in at all machines at the same time, and wait for the results."""
    for connection in connections:
        connection.open_in_background()
    while any(each.is_logging_in for each in connections):
        if any(each.is_open for each in connections):
            break
        time.sleep(POLL_INTERVAL)
    deadline = time.monotonic() + patience
    for connection in connections:
        connection.wait(deadline - time.monotonic())
