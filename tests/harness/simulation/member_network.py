"""Answer the HTTPS requests of a script on a simulated member."""

import json
import ssl
from ipaddress import ip_address
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from imagegen.pki.pem import get_common_name, get_sans
from tests.harness.simulation.etcd import Server, Simulated, is_trusted, parse_leaf


class TlsContext:
    """Replaces ssl.SSLContext, and keeps the content of the files that it is given."""

    verify_flags = 0
    minimum_version, maximum_version = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3

    def __init__(self, _protocol: object) -> None:
        self.certificate = self.authorities = b""

    def set_ciphers(self, _ciphers: str) -> None:
        pass

    def load_cert_chain(self, certificate: str, _key: str) -> None:
        self.certificate = _read_certificates(certificate)

    def load_verify_locations(self, file: str) -> None:
        self.authorities = _read_certificates(file)


class TlsSocket(ssl.SSLSocket):
    """A connected socket that only knows the server's certificate, and its own address."""

    def __init__(self, certificate: x509.Certificate, source: str) -> None:
        self._certificate, self._source = certificate, source

    def getpeercert(self, binary_form: bool = False) -> Any:
        if binary_form:
            return self._certificate.public_bytes(Encoding.DER)
        return {"subject": ((("commonName", get_common_name(self._certificate)),),)}

    def getsockname(self) -> tuple[str, int]:
        return self._source, 50000


class Connection:
    """Replaces http.client.HTTPSConnection on the machine of the server ``own``."""

    def __init__(
        self, etcd: Simulated, own: Server, host: str, port: int, timeout: int, context: TlsContext
    ) -> None:
        self._etcd, self._own, self._timeout, self._context = etcd, own, timeout, context
        self._role = "PEER_" if port == urlsplit(own.peer_url).port else ""
        self._port = port
        at_host = (server for server in reversed(etcd.servers) if host in _list_hosts(server))
        self._server = own if ip_address(host).is_loopback else next(at_host, None)

    def connect(self) -> None:
        server = self._server
        is_listening = server and (self._role or self._port == urlsplit(server.client_url).port)
        if server and not (server.running and is_listening):
            raise ConnectionRefusedError(111, "Connection refused")
        if (
            not server
            or server.member_id in self._own.blocked | self._own.dropped
            or (server.is_waiting and not self._role)
        ):
            self._etcd.pass_time(self._timeout)
            raise TimeoutError
        if not self._shares_version(server):
            raise _create_alert("TLSV1_ALERT_PROTOCOL_VERSION")
        try:
            served = server.read_certificate(self._role)
        except OSError, ValueError:
            raise _create_alert("TLSV1_ALERT_INTERNAL_ERROR") from None
        if not is_trusted(served, self._context.authorities):
            error = ssl.SSLCertVerificationError()
            error.verify_message = "certificate verify failed"
            raise error
        self.sock = TlsSocket(served, self._own.source or urlsplit(self._own.peer_url).hostname)

    def _shares_version(self, server: Server) -> bool:
        if server.settings.get("ETCD_TLS_MIN_VERSION") == "TLS1.3":
            return self._context.maximum_version == ssl.TLSVersion.TLSv1_3
        if server.settings.get("ETCD_TLS_MAX_VERSION") == "TLS1.2":
            return self._context.minimum_version == ssl.TLSVersion.TLSv1_2
        return True

    def request(self, _method: str, path: str, _body: str = "") -> None:
        assert self._server
        # With TLS 1.3, the client learns of a rejection only after its handshake.
        if not self._server.accepts(parse_leaf(self._context.certificate), self._role):
            raise _create_alert("SSLV3_ALERT_BAD_CERTIFICATE")
        source, sans = self._own.source, get_sans(parse_leaf(self._context.certificate))
        if (
            self._role
            and source
            and self._server is not self._own
            and ip_address(source) not in sans
        ):
            raise ConnectionResetError(104, "Connection reset by peer")
        self._status, self._body = answer(self._etcd, self._server, path)

    def getresponse(self) -> SimpleNamespace:
        text = self._body if isinstance(self._body, str) else json.dumps(self._body)
        return SimpleNamespace(status=self._status, read=text.encode, headers={})

    def close(self) -> None:
        pass


def _read_certificates(file: str) -> bytes:
    text = Path(file).read_bytes()
    if b"BEGIN CERTIFICATE" not in text:
        raise ssl.SSLError("PEM lib")
    return text


def _list_hosts(server: Server) -> list[str | None]:
    return [urlsplit(url).hostname for url in (server.peer_url, server.client_url)]


def _create_alert(reason: str) -> ssl.SSLError:
    alert = ssl.SSLError()
    alert.reason = reason
    return alert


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
