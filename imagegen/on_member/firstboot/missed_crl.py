"""Take a CRL that this member has missed, after etcd has caught up and before it admits clients.

This runs with the variables of etcd's unit, which limits its time and then opens the client port.
"""

from __future__ import annotations

import os
import ssl
import time
from contextlib import closing, suppress
from http.client import HTTPException
from pathlib import Path
from queue import SimpleQueue
from threading import Thread

from imagegen.on_member.common.connections import connect, create_client_tls, get
from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.crls import (
    is_exact,
    is_signed_crl,
    read_crl_name,
    read_revoked_serials,
)
from imagegen.on_member.common.errors import NotYetError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.shared_crl import ask_for_lease, find_crls

#: The statuses of a member that has the lease but does not lead, or is still applying entries.
ASK_AGAIN = (408, 500)
PEER_FILES = {"cert": "CERT", "key": "KEY", "ca": "TRUSTED_CA"}


def take_missed_crl(config: FirstBootConfig) -> bool:
    """Install the cluster's longest CRL, if it only adds entries. Return whether there was one."""
    path = Path(os.environ["ETCD_CLIENT_CRL_FILE"])
    for crl in sorted(find_crls(read_lease(config)), key=len, reverse=True):
        if (
            read_revoked_serials(crl) > read_revoked_serials(path.read_bytes())
            and read_crl_name(crl) == f"{config['cluster']}:client-crl"
            and is_exact("crl", crl)
            and is_signed_crl(crl, os.environ["ETCD_TRUSTED_CA_FILE"])
        ):
            write_file(path, crl)
            return True
    return False


def read_lease(config: FirstBootConfig) -> bytes:
    """Return the leader's answer with the lease's keys; empty if there is none."""
    files = {
        f"peer_{use}": os.environ[f"ETCD_PEER_{name}_FILE"] for use, name in PEER_FILES.items()
    }
    tls = create_client_tls(files, "peer")
    urls = [config["peer_url"], *(other["peer_url"] for other in config["others"])]
    with suppress(NotYetError, OSError, HTTPException), closing(connect(urls[0], tls)) as own:
        if ask_for_lease(own)[0] == 404:
            return b""  # the usual case
        urls = [url for member in get(own, "/members")[0] for url in member["peerURLs"]]
    while (answer := ask_leader(urls, tls)) is None:
        time.sleep(0.2)
    return answer


def ask_leader(urls: list[str], tls: ssl.SSLContext) -> bytes | None:
    """Ask all members at once, because some may be off. Return None during an election."""
    answers: SimpleQueue[tuple[int, bytes]] = SimpleQueue()

    def ask(url: str) -> None:
        answer = 0, b""
        with suppress(NotYetError, OSError, HTTPException), closing(connect(url, tls)) as peer:
            answer = ask_for_lease(peer)
        answers.put(answer)

    for url in urls:
        Thread(target=ask, args=(url,), daemon=True).start()
    may_change = False
    for _ in urls:
        status, body = answers.get()
        if status == 200:
            return body
        may_change |= status in ASK_AGAIN
    return None if may_change else b""
