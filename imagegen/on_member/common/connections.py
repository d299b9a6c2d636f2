"""Send requests to members over mutual TLS."""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Iterable
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

from imagegen.on_member.common.errors import FailedError, NotYetError

ANSWER_TIMEOUT = 10  # seconds; a TLS handshake takes several seconds on an emulated machine
#: ssl.VERIFY_X509_PARTIAL_CHAIN, for which Python 3.9 has no name.
PARTIAL_CHAIN = ssl.VerifyFlags(0x80000)


def create_client_tls(tls: dict[str, str], role: str) -> ssl.SSLContext:
    """Create a TLS context that trusts only the CA of a role and presents its certificate."""
    # create_default_context is stricter about CA certificates than etcd since Python 3.13, and
    # a CA that the operator supplies has to work for both.
    return load_credential(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), tls, role)


def load_credential(context: ssl.SSLContext, tls: dict[str, str], role: str) -> ssl.SSLContext:
    """Load the certificate, the key and the CA of a role."""
    context.set_ciphers("DEFAULT:@SECLEVEL=0")  # Debian would reject CAs with 1024-bit keys
    try:
        context.load_cert_chain(tls[f"{role}_cert"], tls[f"{role}_key"])
        context.load_verify_locations(tls[f"{role}_ca"])
        # Like etcd, accept an intermediate CA as a trust anchor.
        context.verify_flags |= PARTIAL_CHAIN
    except OSError as problem:
        files = ", ".join(tls[f"{role}_{part}"] for part in ("cert", "key", "ca"))
        raise FailedError(f"cannot load {files}: {problem}") from problem
    return context


def connect(url: str, context: ssl.SSLContext) -> HTTPConnection:
    """Open a connection that never reconnects, so that one process answers all its requests."""
    server = urlsplit(url)
    host, port = server.hostname or "", server.port
    connection = (
        HTTPConnection(host, port, timeout=ANSWER_TIMEOUT)
        if server.scheme == "http"
        else HTTPSConnection(host, port, timeout=ANSWER_TIMEOUT, context=context)
    )
    try:
        connection.connect()
    except OSError as problem:
        connection.close()
        raise NotYetError(describe(problem)) from problem
    connection.auto_open = False
    return connection


def exchange(connection: HTTPConnection, path: str) -> tuple[int, bytes, str]:
    """Send a GET request; return the status, the body and etcd's cluster ID."""
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read(), response.headers.get("X-Etcd-Cluster-ID", "")
    except (OSError, HTTPException) as problem:
        raise NotYetError(describe(problem)) from problem


def get(connection: HTTPConnection, path: str) -> tuple[Any, str]:
    """Return the JSON at a path, and the cluster ID from etcd's header."""
    status, text, cluster_id = exchange(connection, path)
    if status != 200:
        raise NotYetError(f"{path} returned status {status}: {text[:80]!r}")
    try:
        return json.loads(text), cluster_id
    except ValueError as problem:
        raise NotYetError(f"{path} did not return JSON: {text[:80]!r}") from problem


def describe(problem: Exception) -> str:
    """Describe a connection error briefly."""
    if isinstance(problem, ssl.SSLCertVerificationError):
        return f"tls: {problem.verify_message}"
    if isinstance(problem, ssl.SSLError):
        return f"tls: {problem.reason}"
    if isinstance(problem, (TimeoutError, socket.timeout)):  # two classes in Python 3.9
        return f"no answer within {ANSWER_TIMEOUT} s"
    return getattr(problem, "strerror", None) or repr(problem)


def is_same_id(first: str, second: str) -> bool:
    """Compare two IDs. etcd prints them without leading zeros."""
    return first.lstrip("0") == second.lstrip("0")


def find_member(member_id: str, members: Iterable[dict[str, Any]]) -> dict[str, Any]:
    """Return a member's entry in etcd's member list, or an empty one."""
    return next((member for member in members if member["id"] == int(member_id, 16)), {})
