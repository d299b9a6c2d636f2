#!/usr/bin/python3
"""Install new certificates and CRLs from a web server, and report when they expire.

imagegen-renewal.timer starts this program on every member. It does not trust the server, and checks
each file. Members install certificates at random times within a day, so that a faulty publication
does not reach all of them at once. Then each member connects to itself and to another member, and
restores the old file if that fails.
"""

import hashlib
import json
import os
import random
import re
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import urlopen

CONFIG = json.loads(Path("/etc/imagegen/renewal.json").read_text())
STATE = Path(os.environ["STATE_DIRECTORY"])
#: For each certificate on the server: its digest, when to install it, and why the last attempt
#: failed.
SCHEDULE = STATE / "schedule.json"
DAY = 24 * 3600
SIZE_LIMIT = 1 << 20
TRUST = ("-no-CApath", "-no-CAstore", "-CAfile")
Files = dict[str, str]  # the path of a certificate or CRL, of its CA, and of a certificate's key


class RejectedError(Exception):
    """A published file cannot be used. The message is the reason in the metrics."""


def openssl(*arguments: object, reason: str = "file") -> str:
    """Run openssl and return its output, or raise RejectedError if it fails."""
    command = ["openssl", *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603
    if done.returncode:
        print(done.stderr.strip())
        raise RejectedError(reason)
    return done.stdout + done.stderr


def read_time(path: object, *options: str) -> float:
    """Return a time in a certificate or CRL, by default the expiry date of a certificate."""
    answer = openssl(*(options or ("x509", "-enddate")), "-noout", "-in", path)
    return ssl.cert_time_to_seconds(answer.strip().partition("=")[2])


def read_names(certificate: object) -> set[str]:
    """Return the names and addresses in a certificate."""
    text = openssl("x509", "-noout", "-ext", "subjectAltName", "-in", certificate)
    return set(re.findall(r"(?:DNS|IP Address):[^,\s]+", text))


def is_newer_certificate(new: Path, present: Files) -> bool:
    """Check that a certificate fits this member, and tell whether it is newer."""
    if os.path.realpath(present["path"]) == os.path.realpath(present["key"]):
        # A script with new keys was interrupted. The file also contains the only copy of the key.
        raise RejectedError("key")
    # PEM is the only format that etcd reads.
    public_key = openssl("x509", "-inform", "PEM", "-noout", "-pubkey", "-in", new)
    if public_key != openssl("pkey", "-pubout", "-in", present["key"]):
        raise RejectedError("key")
    openssl("x509", "-noout", "-checkend", "0", "-in", new, reason="expired")
    trust = (*TRUST, present["ca"], "-partial_chain", "-untrusted", new)
    for purpose in ("sslserver", "sslclient"):
        openssl("verify", *trust, "-purpose", purpose, new, reason="ca")
    if not read_names(present["path"]) <= read_names(new):
        raise RejectedError("names")
    return is_newer(read_time(present["path"]), read_time(new))


def is_newer_crl(new: Path, present: Files) -> bool:
    """Check that a CRL is from this member's CA, and tell whether it is newer."""
    read = ("crl", "-inform", "DER", "-noout", "-in")
    if "verify OK" not in openssl(*read, new, *TRUST, present["ca"]):
        raise RejectedError("ca")
    numbers = [openssl(*read, path, "-crlnumber") for path in (present["path"], new)]
    return is_newer(*(int(number.partition("=")[2], 16) for number in numbers))


def is_newer(old: float, new: float) -> bool:
    """Compare the dates of two versions. Raise RejectedError if the new version is older."""
    if new < old:
        raise RejectedError("older")
    return new > old


def connects(url: str, files: Files) -> bool:
    """Tell whether a member's etcd and this machine accept each other's certificates."""
    server, context = urlsplit(url), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")  # accept CAs with weak keys, as etcd does
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        context.load_cert_chain(files["path"], files["key"])
        context.load_verify_locations(files["ca"])
        connection = HTTPSConnection(server.hostname or "", server.port, timeout=5, context=context)
        connection.request("GET", "/version")
        connection.getresponse().read()  # with TLS 1.3, a rejection arrives with the response
        connection.close()
    except (OSError, HTTPException) as problem:
        print(f"{url}: {problem}")
        return False
    return True


def find_connections() -> Iterator[tuple[str, Files]]:
    """Yield URLs that currently accept connections, of this member and of one other member."""
    yield from (item for item in CONFIG["own_urls"].items() if connects(*item))
    for urls in random.sample(CONFIG["other_urls"], len(CONFIG["other_urls"])):
        if all(connects(*item) for item in urls.items()):
            yield from urls.items()
            return


def replace_file(path: Path, content: bytes) -> None:
    """Replace a file with one rename, and keep its owner and mode."""
    new, status = path.with_name(f".{path.name}.new"), path.stat()
    with new.open("wb") as file:
        os.fchown(file.fileno(), status.st_uid, status.st_gid)
        os.fchmod(file.fileno(), status.st_mode & 0o777)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)


def install(path: Path, content: bytes) -> None:
    """Replace a file that etcd reads for each connection, and restore it if connections fail."""
    old, working = path.read_bytes(), list(find_connections())
    replace_file(path, content)
    for _ in range(3):
        if all(connects(*item) for item in working):
            print(f"installed {path}")
            return
        time.sleep(1)
    if path.read_bytes() == content:  # keep the files if a script has replaced them meanwhile
        replace_file(path, old)
    raise RejectedError("connection")


def is_time(name: str, content: bytes, expiry: float) -> bool:
    """Tell whether to install a certificate now, at a random time before the old one expires."""
    schedule = {}
    with suppress(OSError, ValueError):  # no file yet, or truncated by a power failure
        schedule = json.loads(SCHEDULE.read_text())
    digest, now = hashlib.sha256(content).hexdigest(), time.time()
    later = now + random.uniform(0, max(0, min(DAY, (expiry - now) / 3)))  # noqa: S311
    if schedule.get(name, [""])[0] != digest:
        schedule[name] = [digest, later, ""]
    _, start, failure = schedule[name]
    if now >= start:
        schedule[name] = [digest, later, "connection"]  # the failure to report later
    SCHEDULE.write_text(json.dumps(schedule))
    if now < start and failure:
        raise RejectedError(failure)
    return bool(now >= start)


def update(name: str, present: Files) -> None:
    """Install the published version of a file if it is valid and newer."""
    path, new = Path(present["path"]), STATE / "new"
    try:
        with urlopen(f"{CONFIG['url']}/{name}", timeout=30) as response:  # noqa: S310
            content = response.read(SIZE_LIMIT)
    except (OSError, HTTPException) as problem:
        print(f"{name}: {problem}")
        raise RejectedError("fetch") from None
    new.write_bytes(content)
    if "key" not in present:
        if is_newer_crl(new, present):
            install(path, content)
    elif is_newer_certificate(new, present) and is_time(name, content, read_time(path)):
        install(path, content)


def read_times() -> Iterator[tuple[str, float]]:
    """Yield metrics for the lifetimes of the installed certificates and CRLs."""
    certificates = {f[part] for f in CONFIG["certificates"].values() for part in ("path", "ca")}
    crls = {files["path"] for files in CONFIG["crls"].values()}
    for metric, paths, *options in (
        ("certificate_not_before", certificates, "x509", "-startdate"),
        ("certificate_not_after", certificates, "x509", "-enddate"),
        ("crl_next_update", crls, "crl", "-inform", "DER", "-nextupdate"),
    ):
        for path in filter(Path.exists, map(Path, paths)):
            with suppress(RejectedError):
                name = f'{metric}_timestamp_seconds{{,file="{path.name}"}}'
                yield name, read_time(path, *options)


def write_metrics(metrics: dict[str, float]) -> None:
    """Write metrics for node exporter, if this machine has it."""
    directory, member = Path(CONFIG["metrics"]), f'member="{CONFIG["member"]}"'
    labels = f'{{cluster="{CONFIG["cluster"]}",{member}'
    lines = [
        f"imagegen_{name.replace('{', labels, 1)} {value}\n" for name, value in metrics.items()
    ]
    if directory.is_dir():
        new = directory / "imagegen_renewal.new"
        new.write_text("".join(lines))
        new.chmod(0o644)
        new.replace(directory / "imagegen_renewal.prom")


def main() -> None:
    """Update this member's files, and report the results."""
    metrics = {"renewal_last_run_timestamp_seconds{}": time.time()}
    for name, files in (CONFIG["crls"] | CONFIG["certificates"]).items():
        path, reason = Path(files["path"]), ""
        # Only `imagegen certs revoke` installs a member's first CRL, because etcd then has to
        # restart.
        if CONFIG["url"] and path.exists():
            try:
                update(name, files)
            except RejectedError as problem:
                reason = str(problem)
            except OSError as problem:
                print(problem)
                reason = "disk"
            if reason:
                print(f"{name}: kept the installed file: {reason}")
            labels = f'{{,file="{path.name}",reason="{reason}"}}'
            metrics[f"renewal_failed{labels}"] = int(bool(reason))
    write_metrics(metrics | dict(read_times()))


if __name__ == "__main__":
    main()
