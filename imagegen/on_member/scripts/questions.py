"""Ask members whether they are healthy, with the certificates of this member.

Each function raises NotYetError with the reason if the answer is no. An alarm does not count.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Callable, Iterable
from contextlib import closing, suppress

from imagegen.on_member.common.connections import connect, create_client_tls, exchange, get
from imagegen.on_member.common.errors import FailedError, NotYetError


def check_health(tls: dict[str, str], url: str) -> None:
    """Check that a member answers at this URL and has a quorum."""
    with closing(connect(url, create_client_tls(tls, "client"))) as connection:
        get(connection, "/health?exclude=NOSPACE&exclude=CORRUPT")


def check_quorum(tls: dict[str, str], peer_url: str) -> str:
    """Check that another member has a quorum, and return the cluster's version."""
    with closing(connect(peer_url, create_client_tls(tls, "peer"))) as connection:
        version, _ = get(connection, "/version")
        members, _ = get(connection, "/members")
        status, _, _ = exchange(connection, "/downgrade/enabled")
    if status == 404:  # etcd 3.4 does not have /downgrade/enabled
        urls = [
            url for m in members if peer_url in m["peerURLs"] for url in m.get("clientURLs", ())
        ]
        if not urls:
            raise NotYetError("the cluster does not list it as started")
        check_health(tls, urls[0])
    elif status != 200:
        raise NotYetError("it does not have a quorum")
    return str(version["etcdcluster"])


def has_any_quorum(tls: dict[str, str], peer_urls: Iterable[str]) -> bool:
    """Tell whether one of these members confirms a quorum."""
    for peer_url in peer_urls:
        with suppress(NotYetError):
            check_quorum(tls, peer_url)
            return True
    return False


def check_membership(tls: dict[str, str], peer_url: str, others: int) -> None:
    """Raise FailedError if this member has dropped the others. Alone, it still has a quorum."""
    if not others:
        return
    with closing(connect(peer_url, create_client_tls(tls, "peer"))) as connection:
        members, _ = get(connection, "/members")
    if len(members) == 1:
        raise FailedError(
            "etcd no longer lists the other members, and runs as a cluster of its own",
            "stop etcd on this member, and keep its data. Then run: imagegen status SPEC",
            kind="left-cluster",
        )


def check_served_certificate(tls: dict[str, str], role: str, url: str, certificate: bytes) -> None:
    """Check that the server at a URL presents this certificate."""
    with closing(connect(url, create_client_tls(tls, role))) as connection:
        if isinstance(connection.sock, ssl.SSLSocket):
            leaf = ssl.DER_cert_to_PEM_cert(connection.sock.getpeercert(True) or b"")
            if leaf.encode() not in certificate:
                raise NotYetError("it presents another certificate")


def wait_until(check: Callable[[], object], seconds: int) -> str:
    """Repeat a check until it passes; return the last reason if it does not in this time."""
    end = time.monotonic() + seconds
    while True:
        try:
            check()
        except NotYetError as problem:
            if time.monotonic() > end:
                return str(problem)
            time.sleep(1)
        else:
            return ""


def is_accepted_by_another(tls: dict[str, str], others: Iterable[dict[str, str]]) -> bool:
    """Tell whether another member is healthy, and works with these certificates on both ports."""
    for other in others:
        with suppress(FailedError, NotYetError):
            check_quorum(tls, other["peer_url"])
            check_health(tls, other["http_url"])
            return True
    return False
