"""Connect to another member as this member's etcd would, to learn whether they accept each other.

etcd keeps its open connections, so its health says nothing about the next ones.
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Mapping
from contextlib import closing, suppress
from pathlib import Path

from imagegen.on_member.common.connections import connect, create_client_tls, exchange
from imagegen.on_member.common.contract import PeerLink
from imagegen.on_member.common.errors import FailedError, NotYetError
from imagegen.on_member.common.hazards import MAX_VERSION, MIN_VERSION, SUITES

#: The variable that has the path of each file in the `tls` of a configuration.
TLS_VARIABLES = {
    "peer_cert": "ETCD_PEER_CERT_FILE",
    "peer_key": "ETCD_PEER_KEY_FILE",
    "peer_ca": "ETCD_PEER_TRUSTED_CA_FILE",
    "client_cert": "ETCD_CERT_FILE",
    "client_key": "ETCD_KEY_FILE",
    "client_ca": "ETCD_TRUSTED_CA_FILE",
}


def read_tls_paths(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the files that etcd uses with these settings."""
    paths = {use: settings.get(name) for use, name in TLS_VARIABLES.items()}
    return {use: str(Path(path)) for use, path in paths.items() if path}


def explain_renamed(present: str, in_spec: str) -> FailedError:
    """Return the error for one of these files that the spec has under another name."""
    return FailedError(
        f"etcd reads {present}, but the spec names {in_spec}",
        "This member has not changed. First install the files under their new names with"
        " `imagegen apply SPEC --ssh`",
        kind="unapplied",
    )


def try_peer(url: str, tls: dict[str, str], settings: Mapping[str, str]) -> PeerLink:
    """Send a request to a peer with these files, and with the TLS options in etcd's settings."""
    link: PeerLink = {"error": "", "source": "", "name": "", "is_cut_off": False}
    try:
        with closing(connect(url, create_peer_tls(tls, settings))) as connection:
            link["source"] = connection.sock.getsockname()[0]
            link["name"] = read_served_name(connection.sock)
            # etcd checks the source address after the handshake, and then closes the connection.
            exchange(connection, "/version")
    except (FailedError, NotYetError) as problem:
        link["error"] = str(problem)
        is_closed = isinstance(problem.__cause__, (ConnectionError, ssl.SSLEOFError))
        link["is_cut_off"] = is_closed and bool(link["source"])
    return link


def create_peer_tls(tls: dict[str, str], settings: Mapping[str, str]) -> ssl.SSLContext:
    """Create a context that offers the same TLS versions and cipher suites as etcd."""
    context = create_client_tls(tls, "peer")
    if settings.get(MIN_VERSION) == "TLS1.3":
        context.minimum_version = ssl.TLSVersion.TLSv1_3
    if settings.get(MAX_VERSION) == "TLS1.2":
        context.maximum_version = ssl.TLSVersion.TLSv1_2
    if suites := settings.get(SUITES):
        with suppress(ssl.SSLError):  # this machine's OpenSSL has none of them
            context.set_ciphers(":".join((*map(translate_suite, suites.split(",")), "@SECLEVEL=0")))
    return context


def translate_suite(suite: str) -> str:
    """Return OpenSSL's name for a cipher suite of TLS 1.2."""
    name = re.sub(r"^TLS_(RSA_)?|WITH_|CBC_|(?<=POLY1305)_SHA256", "", suite.strip())
    return name.replace("AES_", "AES").replace("_", "-")


def read_served_name(server: object) -> str:
    """Return the common name of a server. An adopted member may not use TLS."""
    certificate = server.getpeercert() if isinstance(server, ssl.SSLSocket) else None
    subject = (certificate or {}).get("subject", ())
    names = [item[1] for part in subject for item in part if item[0] == "commonName"]
    return names[-1] if names else ""
