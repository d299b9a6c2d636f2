"""Keep tests from reaching any machine but this one.

Examples and fixtures have addresses of documentation networks. A command that asks a cluster
would try to reach them, so connections are refused unless they stay on this machine or in a
network namespace that a test made.
"""

import errno
import os
import socket
import sys
from collections.abc import Callable
from ipaddress import ip_address
from pathlib import Path
from typing import Any

_NAMESPACE = Path("/proc/self/ns/net")
_CONNECTING = ("connect", "connect_ex", "sendto", "sendmsg")


def install_network_guard() -> None:
    """Refuse connections to other machines in this process and its forks, until it ends."""
    initial = _identify_namespace()

    def guard(method: Callable[..., Any]) -> Callable[..., Any]:
        def call(connection: socket.socket, *arguments: Any) -> Any:
            address = arguments[-1]
            is_remote = isinstance(address, tuple) and not _is_local(str(address[0]))
            if is_remote and _identify_namespace() == initial:
                raise OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))
            return method(connection, *arguments)

        return call

    # An audit hook could do this too, but would be called for every file and attribute.
    for name in _CONNECTING:
        setattr(socket.socket, name, guard(getattr(socket.socket, name)))


def _identify_namespace() -> int | None:
    """Return the inode of this process's network namespace. Only Linux has namespaces."""
    return _NAMESPACE.stat().st_ino if sys.platform == "linux" else None


def _is_local(host: str) -> bool:
    if host in ("", "localhost"):
        return True
    try:
        address = ip_address(host.partition("%")[0])
    except ValueError:
        return False
    return address.is_loopback or address.is_unspecified
