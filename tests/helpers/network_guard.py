"""Keep tests from reaching any machine but this one.

Examples and fixtures have addresses of documentation networks. A command that asks a cluster
would try to reach them, so connections are refused unless they stay on this machine or in a
network namespace that a test made.
"""

from __future__ import annotations

import errno
import os
import socket
import sys
from ipaddress import ip_address
from pathlib import Path
from typing import Any

_NAMESPACE = Path("/proc/self/ns/net")
_CONNECTING = ("socket.connect", "socket.sendto", "socket.sendmsg")


def install_network_guard() -> None:
    """Refuse connections to other machines in this process and its forks, until it ends."""
    initial = _identify_namespace()

    def refuse(event: str, arguments: tuple[Any, ...]) -> None:
        if event not in _CONNECTING or arguments[0].family == socket.AF_UNIX:
            return
        address = arguments[1]
        if not isinstance(address, tuple) or _is_local(str(address[0])):
            return
        if _identify_namespace() == initial:
            raise OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))

    sys.addaudithook(refuse)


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
