"""HTTP requests and handshakes with a TLS server of Python. test_client.py has real etcd."""

import socket
import ssl
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.client.client import caller_as, create_caller
from imagegen.client.errors import Cause, UnreachableError, classify_connection_error
from imagegen.client.handshake import decode_certificates
from imagegen.health.probe import find_certificates
from imagegen.pki.pem import parse_certificates
from tests.conftest import NOW

ANSWERS = {
    "/members": "HTTP/1.0 200 OK\r\nX-Etcd-Cluster-ID: 1f\r\nDate: 1 Dec 2026 12:00 GMT\r\n\r\n[]",
    "/text": "HTTP/1.0 200 OK\r\n\r\ntext",
    "/missing": "HTTP/1.0 404 Not Found\r\n\r\n",
    "/ssh": "SSH-2.0\r\n",
}
URL = "https://192.0.2.11:2379"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(ANSWERS[self.path].encode())


@pytest.fixture
def store(_simulated):
    return _simulated.pki / "made"


@pytest.fixture
def caller(store):
    """Return a client whose connections end at a local server with the certificate of a."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.maximum_version, context.verify_mode = ssl.TLSVersion.TLSv1_2, ssl.CERT_REQUIRED
    context.load_cert_chain(store / "members/a/server.pem", store / "members/a/server-key.pem")
    context.load_verify_locations(store / "client-ca.pem")
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield replace(
            create_caller(store, 60),
            dial=lambda *_: socket.create_connection(server.server_address),
        )
        server.shutdown()


def test_a_response_has_the_cluster_and_the_time_if_the_server_sends_them(caller):
    full, bare = caller.fetch(URL, "/members"), caller.fetch(URL, "/text")
    assert (full.parsed_json, full.cluster_id, full.server_time) == ([], 0x1F, NOW)
    assert (bare.body, bare.cluster_id, bare.server_time) == (b"text", 0, None)


@pytest.mark.parametrize(
    ("path", "reason"), [("/text", "not JSON"), ("/ssh", "not HTTP"), ("/missing", "404")]
)
def test_another_answer_is_named(caller, path, reason):
    with pytest.raises(ImagegenError, match=reason):
        _ = caller.fetch(URL, path).parsed_json


def test_the_certificate_is_known_even_if_one_side_rejects_the_other(caller, store):
    served = parse_certificates((store / "members/a/server.pem").read_text())
    assert decode_certificates(caller.fetch(URL, "/text").certificate) == served
    with pytest.raises(UnreachableError) as caught:
        replace(caller, ca=store / "peer-ca.pem").fetch(URL, "/text")
    assert caught.value.cause is Cause.SERVER_CERTIFICATE
    assert find_certificates(caught.value, URL, caller) == (
        *served,
        *parse_certificates(caller.ca.read_text()),
    )


@pytest.mark.parametrize(
    ("reason", "cause"),
    [
        ("TLSV1_ALERT_UNKNOWN_CA", Cause.CLIENT_CERTIFICATE),
        ("SSLV3_ALERT_BAD_CERTIFICATE", Cause.CLIENT_CERTIFICATE),
        ("WRONG_VERSION_NUMBER", Cause.NO_TLS),
    ],
)
def test_only_some_alerts_blame_the_clients_certificate(reason, cause):
    error = ssl.SSLError()
    error.reason = reason
    assert classify_connection_error(error, URL, 1, b"").cause is cause


def test_a_user_has_a_password_or_a_certificate_in_the_store(store):
    assert caller_as("app", None)(store).certificate.name == "app.pem"
    with pytest.raises(ImagegenError, match="common name ann"):
        caller_as("ann", None)(store)
    caller = caller_as("ann", b"hidden")(store)
    caller.login.token = "hidden"
    assert (caller.user, "hidden" in repr(caller)) == ("ann", False)


def test_missing_credentials_are_named(tmp_path):
    with pytest.raises(ImagegenError, match="cannot load"):
        caller_as("ann", None)(tmp_path / "none").create_tls_context()
