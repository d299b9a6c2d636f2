"""Answer "no data" on the peer port while etcd may not start."""

from __future__ import annotations

import json
import socket
import ssl
import time
from contextlib import suppress
from threading import Thread

from imagegen.on_member.common.connections import ANSWER_TIMEOUT, describe, load_credential
from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.progress import ASK_EVERY

LINGER = 2 * ASK_EVERY
CALLERS = 64  # simultaneous connections to the peer port; five other members need about ten


class PeerPort:
    """The peer port of a member without data, which answers "no data" until this process ends."""

    def __init__(self, config: FirstBootConfig, refused: str = "") -> None:
        ids = {key: config[key] for key in ("cluster_id", "member_id")}
        # The answer is an object, not a list, so that etcd does not read it as a member list.
        body = json.dumps({"waiting": True, **ids, **({"refused": refused} if refused else {})})
        head = f"HTTP/1.0 200 OK\r\nContent-Length: {len(body.encode())}\r\n\r\n"
        self.answer = (head + body).encode()
        self.config = config
        self.trouble = "not open yet"
        self.answered: set[str] = set()

    def open(self) -> str:
        """Open the port, unless it is open already; return the problem, or an empty text."""
        if self.trouble:
            host, port = self.config["peer_listen"]
            # etcd listens in both address families if it is set to listen on all addresses.
            both = host in ("0.0.0.0", "::") and socket.has_dualstack_ipv6()  # noqa: S104
            family = socket.AF_INET6 if both or ":" in host else socket.AF_INET
            context = create_server_tls(self.config["tls"])
            try:
                listener = socket.create_server(
                    ("" if both else host, port), family=family, dualstack_ipv6=both
                )
            except OSError as problem:
                self.trouble = f"cannot listen on {host} port {port}: {describe(problem)}"
            else:
                self.trouble = ""
                Thread(target=self._serve, args=(listener, context), daemon=True).start()
        return self.trouble

    def linger(self, waiting: int) -> None:
        """Wait, for a few seconds at most, until this many waiting members have an answer.

        They could also ask etcd later, but its member list has to be stable first.
        """
        end = time.monotonic() + LINGER
        while len(self.answered) < waiting and time.monotonic() < end:
            time.sleep(0.1)

    def _serve(self, listener: socket.socket, context: ssl.SSLContext) -> None:
        callers: list[ssl.SSLSocket] = []
        while True:
            # An error with one caller must not affect other callers.
            with suppress(OSError, RuntimeError):
                connection, (host, *_) = listener.accept()
                if len(callers) == CALLERS:
                    # Idle connections must not block members.
                    hang_up(callers.pop(0))
                connection.settimeout(ANSWER_TIMEOUT)
                tls = context.wrap_socket(
                    connection, server_side=True, do_handshake_on_connect=False
                )
                callers.append(tls)
                Thread(target=self._answer, args=(tls, host), daemon=True).start()

    def _answer(self, tls: ssl.SSLSocket, host: str) -> None:
        """Answer one request, after the caller has shown a certificate of the peer CA."""
        with suppress(OSError, ValueError), tls:
            tls.do_handshake()
            if tls.recv(4096).startswith(b"GET /members "):
                tls.sendall(self.answer)
                self.answered.add(host)
            else:
                # Another member's etcd requests its raft streams here. Let it wait: after a
                # rejection, it would repeat the handshake every 100 ms.
                time.sleep(ANSWER_TIMEOUT)


def hang_up(tls: ssl.SSLSocket) -> None:
    """Close a connection that another thread may be waiting on."""
    with suppress(OSError):
        # SSLSocket.shutdown would first remove the TLS object that the other thread uses.
        socket.socket.shutdown(tls, socket.SHUT_RDWR)


def create_server_tls(tls: dict[str, str]) -> ssl.SSLContext:
    """Create a TLS context that accepts only other members."""
    context = load_credential(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), tls, "peer")
    context.verify_mode = ssl.CERT_REQUIRED
    return context
