"""Connections that use this machine's own routes."""

import socket
from collections.abc import Callable
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from urllib.parse import urlsplit

#: A host and a port.
type Endpoint = tuple[str, int]
#: A function that opens a connection within some seconds, or raises OSError.
type Dialer = Callable[[Endpoint, float], socket.socket]


def parse_endpoint(url: str) -> Endpoint:
    """Return the host and the port of a URL."""
    parts = urlsplit(url)
    return parts.hostname or "", parts.port or 443


def dial_directly(endpoint: Endpoint, timeout: float) -> socket.socket:
    """Open a TCP connection."""
    return socket.create_connection(endpoint, timeout)


def find_source_address(endpoint: Endpoint) -> IPv4Address | IPv6Address | None:
    """Return this machine's address on the route to an endpoint, without sending anything."""
    family = socket.AF_INET6 if ":" in endpoint[0] else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as udp_socket:
        udp_socket.connect(endpoint)
        return ip_address(udp_socket.getsockname()[0])
    return None


class RouteWitness:
    """Connects directly, and notices if no attempt has reached any machine."""

    def __init__(self) -> None:
        self._has_tried = self._has_reached = False

    @property
    def lacks_route(self) -> bool:
        """Tell whether every attempt has timed out or found no route."""
        return self._has_tried and not self._has_reached

    def dial(self, endpoint: Endpoint, timeout: float) -> socket.socket:
        """Open a TCP connection."""
        self._has_tried = True
        try:
            connection = dial_directly(endpoint, timeout)
        except ConnectionRefusedError:
            self._has_reached = True
            raise
        self._has_reached = True
        return connection
