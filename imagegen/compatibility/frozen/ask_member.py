"""Ask etcd a question with this member's certificates. Exit status 0 means yes:

    ask_member TLS healthy URL           does this member answer at its own URL, with a quorum?
    ask_member TLS quorum PEER_URL       does the member at this peer URL have a quorum?
    ask_member TLS shows ROLE URL FILE   does the server at this URL use the certificate in FILE?

Otherwise it prints the reason. An alarm does not count as a failure. TLS is a JSON file with
the paths of the certificates. imagegen's first-boot program has to be in the same directory.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from ssl import DER_cert_to_PEM_cert, SSLSocket

from firstboot import FailedError, NotYetError, connect, create_client_tls, exchange, get

HEALTH = "/health?exclude=NOSPACE&exclude=CORRUPT"


def check_health(tls: dict[str, str], url: str) -> None:
    """Check that a member answers at this URL and has a quorum."""
    with closing(connect(url, create_client_tls(tls, "client"))) as connection:
        get(connection, HEALTH)


def check_quorum(tls: dict[str, str], peer_url: str) -> str:
    """Check that another member has a quorum, and return the cluster's version."""
    with closing(connect(peer_url, create_client_tls(tls, "peer"))) as connection:
        version, _ = get(connection, "/version")
        members, _ = get(connection, "/members")
        status, _, _ = exchange(connection, "/downgrade/enabled")
    if status == 404:  # etcd 3.4 does not have /downgrade/enabled
        [member] = (m for m in members if peer_url in m["peerURLs"])
        check_health(tls, member["clientURLs"][0])
    elif status != 200:
        raise NotYetError("it does not have a quorum")
    return str(version["etcdcluster"])


def check_certificate(tls: dict[str, str], role: str, url: str, file: str) -> None:
    """Check that the server at a URL presents the certificate in a file."""
    with closing(connect(url, create_client_tls(tls, role))) as connection:
        if isinstance(connection.sock, SSLSocket):
            leaf = DER_cert_to_PEM_cert(connection.sock.getpeercert(True) or b"")
            if leaf not in Path(file).read_text(encoding="ascii"):
                raise NotYetError("it presents another certificate")


def main(tls_file: str, question: str, *arguments: str) -> str | None:
    """Answer the question in the arguments: return None for yes, otherwise the reason."""
    checks: dict[str, Callable[..., object]]
    checks = {"healthy": check_health, "quorum": check_quorum, "shows": check_certificate}
    try:
        checks[question](json.loads(Path(tls_file).read_text(encoding="utf-8")), *arguments)
    except (FailedError, NotYetError) as problem:
        return str(problem)
    return None


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
