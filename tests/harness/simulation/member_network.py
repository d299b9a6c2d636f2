"""Answer the HTTPS requests of a script on a simulated member."""

from __future__ import annotations

import json
import ssl
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

from cryptography.hazmat.primitives.serialization import Encoding

from tests.harness.simulation.etcd import Server, Simulated, is_trusted, parse_leaf


class TlsContext:
    """Replaces ssl.SSLContext, and keeps the content of the files that it is given."""

    verify_flags = 0

    def __init__(self, _protocol: object) -> None:
        self.certificate = self.authorities = b""

    def set_ciphers(self, _ciphers: str) -> None:
        pass

    def load_cert_chain(self, certificate: str, _key: str) -> None:
        self.certificate = Path(certificate).read_bytes()

    def load_verify_locations(self, file: str) -> None:
        self.authorities = Path(file).read_bytes()


class TlsSocket(ssl.SSLSocket):
    """A connected socket that only knows the server's certificate."""

    def __init__(self, certificate: bytes) -> None:
        self._certificate = certificate

    def getpeercert(self, binary_form: bool = False) -> Any:
        return self._certificate


class Connection:
    """Replaces http.client.HTTPSConnection on the machine of the server ``own``."""

    def __init__(
        self, etcd: Simulated, own: Server, host: str, port: int, timeout: int, context: TlsContext
    ) -> None:
        self._etcd, self._own, self._timeout, self._context = etcd, own, timeout, context
        self._role = "PEER_" if port == urlsplit(own.peer_url).port else ""
        at_host = (s for s in reversed(etcd.servers) if urlsplit(s.peer_url).hostname == host)
        self._server = next(at_host, None)

    def connect(self) -> None:
        server = self._server
        if server and not server.running:
            raise ConnectionRefusedError(111, "Connection refused")
        if (
            not server
            or server.member_id in self._own.blocked | self._own.dropped
            or (server.is_waiting and not self._role)
        ):
            self._etcd.pass_time(self._timeout)
            raise TimeoutError
        served = server.read_certificate(self._role)
        if not is_trusted(served, self._context.authorities):
            error = ssl.SSLCertVerificationError()
            error.verify_message = "certificate verify failed"
            raise error
        if not server.accepts(parse_leaf(self._context.certificate), self._role):
            alert = ssl.SSLError()
            alert.reason = "SSLV3_ALERT_BAD_CERTIFICATE"
            raise alert
        self.sock = TlsSocket(served.public_bytes(Encoding.DER))

    def request(self, _method: str, path: str, _body: str = "") -> None:
        assert self._server
        self._status, self._body = answer(self._etcd, self._server, path)

    def getresponse(self) -> SimpleNamespace:
        text = self._body if isinstance(self._body, str) else json.dumps(self._body)
        return SimpleNamespace(status=self._status, read=text.encode, headers={})

    def close(self) -> None:
        pass


def answer(etcd: Simulated, server: Server, path: str) -> tuple[int, object]:
    """Return the status and the body with which a server answers a request."""
    has_quorum = etcd.serves(server)
    match path.partition("?"):
        case "/version", _, _:
            versions = {"etcdserver": server.version, "etcdcluster": etcd.version}
            return 200, versions | {"storage": server.storage_version}
        case "/members", _, _:
            state = server.apart or server.state
            members = state.members if state else ()
            return 200, [{"peerURLs": m.peer_urls, "clientURLs": m.client_urls} for m in members]
        case "/downgrade/enabled", _, _:
            return 404 if server.version.startswith("3.4") else 200 if has_quorum else 500, "false"
        case "/health", _, excluded:
            reasons = [f"ALARM {name}" for _, name in etcd.state.alarms if name not in excluded]
            reason = next(iter(reasons), "" if has_quorum else "RAFT NO LEADER")
            body = {"health": str(not reason).lower(), "reason": reason}
            return 503 if reason else 200, json.dumps(body, separators=(",", ":"))
        case "/metrics", _, _:
            return 200, f'etcd_server_id{{server_id="{server.member_id:x}"}} 1\n'
        case "/v3/kv/range", _, _:
            return 200 if etcd.roots is None else 400, {}
    raise AssertionError(f"not simulated: {path}")
