"""End the connections that etcd has accepted before a revocation. It does not check them again.

The kernel closes those of the client ports, so that needs neither a restart nor a quorum.
"""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from imagegen.on_member.common.certificates import read_file
from imagegen.on_member.common.contract import ApplyConfig
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.processes import run_program
from imagegen.on_member.scripts.new_files import NewFile
from imagegen.on_member.scripts.postponed import CRL_SETTING
from imagegen.on_member.scripts.restart import Restart
from imagegen.on_member.scripts.script import announce
from imagegen.on_member.scripts.settings import read_etcd_environment

#: Has the digest of the CRLs for which this was done, so that a repeated script skips it.
ENDED_MARK = Path("/run/imagegen-connections-ended")
CLIENT_URL_VARIABLES = ("ETCD_LISTEN_CLIENT_URLS", "ETCD_LISTEN_CLIENT_HTTP_URLS")
#: A client that has only stopped sending still receives the events of its watches.
OPEN_STATES = ("state", "established", "state", "close-wait")


def end_connections(config: ApplyConfig, files: Sequence[NewFile], restart: Restart) -> None:
    """After a revocation, end the connections from before it, or else request a restart."""
    if not config["ends_connections"]:
        return
    crls = b"".join(file.content or b"" for file in files if file.kind == "crl")
    digest, running = hashlib.sha256(crls).hexdigest(), read_etcd_environment()
    # An etcd that is not ready has no clients. One without a CRL restarts for that setting.
    if not running.get(CRL_SETTING) or read_file(ENDED_MARK) == digest.encode():
        return
    if close_client_connections(running):
        announce(config, "ended the open connections of all clients", kind="connections-ended")
    else:
        message = "warning: `ss --kill` cannot end the open connections, so etcd needs a restart"
        announce(config, message, kind="connections-stay")
        restart.request()
    if config["revokes_peers"]:
        restart.request()
    write_file(ENDED_MARK, digest)


def close_client_connections(variables: Mapping[str, str]) -> bool:
    """Close the connections to the client ports. Return whether all of them are gone."""
    selection = " or ".join(list_client_ports(variables))
    if not (selection and shutil.which("ss")):
        return False
    before = list_connections(selection)
    # ss reports success even if the kernel lacks CONFIG_INET_DIAG_DESTROY.
    run_program("ss", "--kill", "--tcp", "--numeric", *OPEN_STATES, f"( {selection} )")
    after = list_connections(selection)
    return before is not None and after is not None and not before & after


def list_client_ports(variables: Mapping[str, str]) -> Iterator[str]:
    """Yield a filter of ss for each client port. Another program may use it at another address."""
    for text in ",".join(variables.get(name, "") for name in CLIENT_URL_VARIABLES).split(","):
        url = urlsplit(text.strip())
        if not (url.scheme.startswith("http") and url.hostname):
            continue
        hosts = ["127.0.0.1", "::1"] if url.hostname == "localhost" else [url.hostname]
        for host in hosts:
            with suppress(ValueError):
                if not ip_address(host).is_unspecified:
                    yield f"src {f'[{host}]' if ':' in host else host}:{url.port}"
                    continue
            yield f"sport = :{url.port}"


def list_connections(selection: str) -> set[tuple[str, ...]] | None:
    """Return both ends of each open connection, or None if ss fails."""
    options = ("--no-header", "--tcp", "--numeric")
    status, output = run_program("ss", *options, *OPEN_STATES, f"( {selection} )")
    return None if status else {tuple(line.split()[-2:]) for line in output.splitlines()}
