"""Install new certificates and CRLs from a web server, and report expiry dates and etcd's alarms.

imagegen-renewal.timer starts this program on every member, and so does each start of etcd. Members
install certificates at random times within a day, so that a faulty publication does not reach all
of them at once. Then each member connects to itself and to another member, and restores the old
file if that fails.
"""

from __future__ import annotations

import hashlib
import json
import os
import random
import ssl
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from urllib.request import urlopen

from imagegen.on_member.common.certificates import install_certificate, read_file
from imagegen.on_member.common.connections import connect, create_client_tls, exchange, get
from imagegen.on_member.common.contract import RenewalConfig, Sample
from imagegen.on_member.common.crls import is_exact, read_revoked_serials
from imagegen.on_member.common.errors import FailedError, NotYetError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.openssl import parse_date, read_crl_field, read_field
from imagegen.on_member.common.paths import exists
from imagegen.on_member.timers.metrics import write_metrics
from imagegen.on_member.timers.published import (
    Files,
    RejectedError,
    choose_certificate,
    is_newer_crl,
    read_crl_number,
    read_expiry,
)

RENEWAL_CONFIG = "/etc/imagegen/renewal.json"
DAY = 24 * 3600
#: Seconds within which the timer starts this program again.
NEXT_RUN = 1800
SIZE_LIMIT = 1 << 20


def renew(config: RenewalConfig, state: Path) -> None:
    """Update this member's files, and report the results."""
    samples: list[Sample] = [("renewal_last_run_timestamp_seconds", {}, time.time())]
    for name, files in (config["crls"] | config["certificates"]).items():
        path = Path(files["path"])
        # Only a script installs a member's first CRL, because etcd then has to restart.
        if config["url"] and exists(path):
            if reason := try_update(config, state, name, files):
                print(f"{name}: kept the installed file: {reason}")
            labels = {"file": path.name, "reason": reason}
            samples.append(("renewal_failed", labels, int(bool(reason))))
    labels = {"cluster": config["cluster"], "member": config["member"]}
    samples += list_lifetimes(config)
    samples += list_crl_numbers(config)
    write_metrics(Path(config["metrics"], "imagegen_renewal.prom"), labels, samples)
    # While etcd does not answer, the file keeps the last result.
    with suppress(FailedError, NotYetError):
        alarms = list_alarms(config["http_url"], config["own_urls"][config["http_url"]])
        write_metrics(Path(config["metrics"], "imagegen_alarms.prom"), labels, alarms)


def try_update(config: RenewalConfig, state: Path, name: str, present: Files) -> str:
    """Install the published version of a file if it is valid and newer; return why it is not."""
    try:
        published = fetch_published(f"{config['url']}/{name}")
        if "key" not in present:
            if is_newer_crl(published, present, config["cluster"]):
                install_and_test(config, present, published)
        elif new := choose_certificate(published, present, list_crls(config)):
            expiry = read_expiry(read_file(present["path"]))
            if is_time(state / "schedule.json", name, new, expiry):
                install_and_test(config, present, new)
    except RejectedError as problem:
        is_unpublished = str(problem) in ("fetch", "file") and is_empty_crl(present)
        return "" if is_unpublished else str(problem)
    except (FailedError, OSError) as problem:
        print(problem)
        return "disk"
    return ""


def is_empty_crl(present: Files) -> bool:
    """Tell whether a file is the CRL from before the first revocation, which is not published."""
    content = read_file(present["path"])
    return "key" not in present and is_exact("crl", content) and not read_revoked_serials(content)


def fetch_published(url: str) -> bytes:
    """Download a file. Its content is public and signed, so the server is not authenticated."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    try:
        # The spec has checked the scheme.
        with urlopen(url, timeout=10, context=tls) as response:  # noqa: S310
            content: bytes = response.read(SIZE_LIMIT)
    except (OSError, HTTPException) as problem:
        print(f"{url.rpartition('/')[2]}: {problem}")
        raise RejectedError("fetch") from None
    return content


def is_time(schedule_file: Path, name: str, content: bytes, expiry: float) -> bool:
    """Tell whether to install a certificate now, at a random time before the old one expires.

    For each certificate on the server, the schedule has its digest, when to install it, and why the
    last attempt failed.
    """
    schedule = {}
    with suppress(OSError, ValueError):  # no file yet, or truncated by a power failure
        schedule = json.loads(schedule_file.read_text())
    digest, now = hashlib.sha256(content).hexdigest(), time.time()
    later = now + random.uniform(0, max(0, min(DAY, (expiry - now - NEXT_RUN) / 3)))  # noqa: S311
    if schedule.get(name, [""])[0] != digest:
        schedule[name] = [digest, later, ""]
    _, start, failure = schedule[name]
    if expiry < now:  # an expired certificate is worth nothing, whatever failed before
        start = now
    if now >= start:
        schedule[name] = [digest, later, "connection"]  # the failure to report later
    schedule_file.write_text(json.dumps(schedule))
    if now < start and failure:
        raise RejectedError(failure)
    return bool(now >= start)


def install_and_test(config: RenewalConfig, present: Files, new: bytes) -> None:
    """Replace a file that etcd reads for each connection, and restore it if connections fail."""
    path = Path(present["path"])
    old, working = read_file(path), list(find_connections(config))
    is_tested = not config["other_urls"] or any(url not in config["own_urls"] for url, _ in working)
    if not is_tested and read_field(old, "-subject") not in ("", read_field(new, "-subject")):
        # Members and etcd's users are known by their common name. Only another member can tell
        # whether a new one is accepted.
        raise RejectedError("names")
    install_published(present, new)
    for _ in range(3):
        if all(connects(*item) for item in working):
            print(f"installed {path}")
            return
        time.sleep(1)
    if read_file(path) == new:  # keep the files if a script has replaced them meanwhile
        install_published(present, old)
    raise RejectedError("connection")


def install_published(present: Files, content: bytes) -> None:
    """Install a certificate for the present key, or a CRL."""
    if "key" in present:
        install_certificate(Path(present["path"]), content, Path(present["key"]))
    else:
        write_file(Path(present["path"]), content)


def find_connections(config: RenewalConfig) -> Iterator[tuple[str, Files]]:
    """Yield URLs that currently accept connections, of this member and of one other member."""
    yield from (item for item in config["own_urls"].items() if connects(*item))
    for urls in random.sample(config["other_urls"], len(config["other_urls"])):
        if all(connects(*item) for item in urls.items()):
            yield from urls.items()
            return


def connect_with(url: str, files: Files) -> HTTPConnection:
    """Connect to a member with one of this member's certificates."""
    tls = {"own_cert": files["path"], "own_key": files["key"], "own_ca": files["ca"]}
    return connect(url, create_client_tls(tls, "own"))


def connects(url: str, files: Files) -> bool:
    """Tell whether a member's etcd and this machine accept each other's certificates."""
    try:
        with closing(connect_with(url, files)) as connection:
            exchange(connection, "/version")  # with TLS 1.3, a rejection arrives with the response
    except (FailedError, NotYetError) as problem:
        print(f"{url}: {problem}")
        return False
    return True


def list_alarms(url: str, files: Files) -> list[Sample]:
    """Return a metric for each of etcd's alarms. etcd's own metrics do not show the active ones."""
    health = "/health?serializable=true&exclude="
    with closing(connect_with(url, files)) as connection:
        statuses = {
            alarm: exchange(connection, health + other)[0]
            for alarm, other in (("NOSPACE", "CORRUPT"), ("CORRUPT", "NOSPACE"))
        }
        get(connection, f"{health}NOSPACE&exclude=CORRUPT")  # rule out other causes of a failure
    return [("alarm_active", {"alarm_type": a}, int(code != 200)) for a, code in statuses.items()]


def list_lifetimes(config: RenewalConfig) -> Iterator[Sample]:
    """Yield metrics for the lifetimes of the installed certificates and CRLs."""
    certificates = {f[part] for f in config["certificates"].values() for part in ("path", "ca")}
    for metric, paths, read, option in (
        ("certificate_not_before", certificates, read_field, "-startdate"),
        ("certificate_not_after", certificates, read_field, "-enddate"),
        ("crl_next_update", list_crls(config), read_crl_field, "-nextupdate"),
    ):
        for path in map(Path, sorted(paths)):
            with suppress(FailedError):
                if seconds := parse_date(read(read_file(path), option)):
                    yield f"{metric}_timestamp_seconds", {"file": path.name}, seconds


def list_crl_numbers(config: RenewalConfig) -> Iterator[Sample]:
    """Yield the number of each CRL, or 0 without one. It shows that a revocation was withheld."""
    for path in map(Path, sorted(list_crls(config))):
        yield "crl_number", {"file": path.name}, read_crl_number(read_file(path))


def list_crls(config: RenewalConfig) -> set[str]:
    """Return the paths of the CRLs. A member may lack them until the first revocation."""
    return {files["path"] for files in config["crls"].values()}


if __name__ == "__main__":
    renew(json.loads(Path(RENEWAL_CONFIG).read_text()), Path(os.environ["STATE_DIRECTORY"]))
