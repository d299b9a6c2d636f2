"""Open a TCP connection through a running ssh, with the request that ``ssh -W`` sends to it.

``ssh -L`` accepts a connection before the server has tried the port, and ``ssh -W`` does not report
success. With either, a stopped etcd would look like one that rejects imagegen's certificate.

(OpenSSH, PROTOCOL.mux)
"""

import os
import socket
import struct
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Thread

from imagegen.client.direct import Endpoint

_HELLO, _VERSION = 0x00000001, 4
_NEW_STDIO_FORWARDING, _SESSION_OPENED = 0x10000008, 0x80000006
#: ssh makes the socket that it shares non-blocking. With a timeout, Python waits nevertheless.
_READER_TIMEOUT = 24 * 3600


class TunnelRefusedError(OSError):
    """The SSH server did not connect to the port. Only ssh's log has the reason."""


def open_tunnel(control: Path, endpoint: Endpoint, timeout: float) -> socket.socket:
    """Return a connection from the SSH server to an endpoint. ``control`` is ssh's socket."""
    with ExitStack() as resources:
        session = resources.enter_context(socket.socket(socket.AF_UNIX))
        session.settimeout(timeout)
        session.connect(str(control))
        near, far = socket.socketpair()
        resources.enter_context(far)
        # ssh reports the end of an answer by closing its output, which only a pipe passes on.
        answer, ssh_output = os.pipe()
        resources.callback(os.close, answer)
        try:
            _request_forwarding(session, endpoint, far.fileno(), ssh_output)
        except OSError as error:
            near.close()
            if isinstance(error, TimeoutError):
                Thread(
                    target=_await_reply, args=(session, resources.pop_all()), daemon=True
                ).start()
            raise
        finally:
            os.close(ssh_output)
        Thread(target=_copy_answer, args=(answer, far, resources.pop_all()), daemon=True).start()
    near.settimeout(timeout)
    return near


def _request_forwarding(
    session: socket.socket, endpoint: Endpoint, ssh_input: int, ssh_output: int
) -> None:
    host, port = endpoint
    session.sendall(_with_length(struct.pack(">II", _HELLO, _VERSION)))
    _receive_type(session)
    request_id, reserved = 1, _with_length(b"")
    request = struct.pack(">II", _NEW_STDIO_FORWARDING, request_id) + reserved
    session.sendall(_with_length(request + _with_length(host.encode()) + port.to_bytes(4)))
    for descriptor in (ssh_input, ssh_output):
        socket.send_fds(session, [b"\0"], [descriptor])
    if _receive_type(session) != _SESSION_OPENED:
        raise TunnelRefusedError


def _with_length(data: bytes) -> bytes:
    return len(data).to_bytes(4) + data


def _receive_type(session: socket.socket) -> int:
    """Read a message, and return its type."""
    with session.makefile("rb") as stream:
        message = stream.read(int.from_bytes(stream.read(4)))
    if not message:
        raise ConnectionResetError
    return int.from_bytes(message[:4])


def _await_reply(session: socket.socket, resources: ExitStack) -> None:
    """Keep an abandoned request open. ssh exits if a server answers one whose session is gone."""
    with resources, suppress(OSError):
        session.settimeout(None)
        session.recv(1)


def _copy_answer(answer: int, far: socket.socket, resources: ExitStack) -> None:
    """Pass on what the port sends, until one side closes. Then end the tunnel."""
    with resources, suppress(OSError):
        far.settimeout(_READER_TIMEOUT)
        while data := os.read(answer, 2**16):
            far.sendall(data)
        far.shutdown(socket.SHUT_WR)
