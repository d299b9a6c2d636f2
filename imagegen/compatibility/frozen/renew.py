#!/usr/bin/python3 -I
"""Install new certificates and CRLs from a web server, and report when they expire.

imagegen-renewal.timer starts this program on every member, and so does each start of etcd. It does
not trust the server, and checks each file completely, because etcd may not be running. Members
install certificates at random times within a day, so that a faulty publication does not reach all
of them at once. Then each member connects to itself and to another member, and restores the old
file if that fails.
"""

import base64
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
#: Seconds within which the timer starts this program again.
NEXT_RUN = 1800
SIZE_LIMIT = 1 << 20
TRUST = ("-no-CApath", "-no-CAstore", "-CAfile")
Files = dict[str, str]  # the path of a certificate or CRL, of its CA, and of a certificate's key


class RejectedError(Exception):
    """A published file cannot be used. The message is the reason in the metrics."""


def openssl(*arguments: object, reason: str = "file", data: bytes = b"") -> str:
    """Run openssl and return its output, or raise RejectedError if it fails."""
    command = ["openssl", *map(str, arguments)]
    done = subprocess.run(command, input=data, capture_output=True, check=False)  # noqa: S603
    if done.returncode:
        print(done.stderr.decode(errors="replace").strip())
        raise RejectedError(reason)
    return (done.stdout + done.stderr).decode(errors="replace")


def is_exact(kind: str, der: bytes) -> bool:
    """Tell whether the bytes are one certificate (x509) or CRL (crl), and nothing else.

    openssl ignores bytes after the end and tolerates other encodings; etcd does not.
    """
    try:
        lines = openssl(kind, "-inform", "DER", data=der).splitlines()
    except RejectedError:
        return False
    return base64.b64decode("".join(lines[1:-1])) == der


def is_intact_certificate(path: Path) -> bool:
    """Tell whether etcd can read every certificate in a file. It reads only PEM."""
    text = path.read_bytes()
    blocks = re.findall(
        rb"(?m)^-----BEGIN CERTIFICATE-----\r?\n([^-]+)-----END CERTIFICATE-----\r?$", text
    )
    try:
        certificates = [base64.b64decode(b"".join(b.split()), validate=True) for b in blocks]
    except ValueError:
        return False
    is_complete = 0 < len(blocks) == text.count(b"-----") / 4
    return is_complete and all(is_exact("x509", der) for der in certificates)


def is_signed_crl(path: Path, ca: str) -> bool:
    """Tell whether this CA has signed a CRL."""
    with suppress(RejectedError):
        return "verify OK" in openssl("crl", "-inform", "DER", "-noout", "-in", path, *TRUST, ca)
    return False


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
    if not is_intact_certificate(new):
        raise RejectedError("file")
    public_key = openssl("x509", "-noout", "-pubkey", "-in", new)
    if public_key != openssl("pkey", "-pubout", "-in", present["key"]):
        raise RejectedError("key")
    openssl("x509", "-noout", "-checkend", "0", "-in", new, reason="expired")
    trust = (*TRUST, present["ca"], "-partial_chain", "-untrusted", new)
    for purpose in ("sslserver", "sslclient"):
        openssl("verify", *trust, "-purpose", purpose, new, reason="ca")
    if not is_intact_certificate(Path(present["path"])):
        return True
    if not read_names(present["path"]) <= read_names(new):
        raise RejectedError("names")
    return is_newer(read_time(present["path"]), read_time(new))


def is_newer_crl(new: Path, present: Files) -> bool:
    """Check that a CRL is from this member's CA; tell whether it is newer, or repairs the file."""
    old = Path(present["path"])
    if not is_exact("crl", new.read_bytes()):
        raise RejectedError("file")
    if not is_signed_crl(new, present["ca"]):
        raise RejectedError("ca")
    if not is_exact("crl", old.read_bytes()) or not is_signed_crl(old, present["ca"]):
        return True
    numbers = [
        openssl("crl", "-inform", "DER", "-noout", "-crlnumber", "-in", path) for path in (old, new)
    ]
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


def open_directory(path: Path) -> int:
    """Open a directory, and follow only links that no other user could have created."""
    opened = os.open("/", os.O_RDONLY)
    for name in path.parts[1:]:
        parent, status = opened, os.fstat(opened)
        is_trusted = status.st_uid in (0, os.geteuid()) and not status.st_mode & 0o022
        try:
            flags = os.O_RDONLY | os.O_DIRECTORY | (0 if is_trusted else os.O_NOFOLLOW)
            opened = os.open(name, flags, dir_fd=parent)
        finally:
            os.close(parent)
    return opened


def replace_file(path: Path, content: bytes) -> None:
    """Replace a file that everyone may read with one rename, and never write through a link."""
    directory, new = open_directory(path.parent), f".{path.name}.new"
    with suppress(FileNotFoundError):
        os.unlink(new, dir_fd=directory)
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
    with os.fdopen(os.open(new, flags, 0o600, dir_fd=directory), "wb") as file:
        file.write(content)
        file.flush()
        os.fchmod(file.fileno(), 0o644)
        os.fsync(file.fileno())
    os.rename(new, path.name, src_dir_fd=directory, dst_dir_fd=directory)
    os.close(directory)


def changes_subject(old: bytes, new: bytes) -> bool:
    """Tell whether both files are certificates, with different subjects."""
    with suppress(RejectedError):
        before, after = (openssl("x509", "-noout", "-subject", data=text) for text in (old, new))
        return before != after
    return False


def install(path: Path, content: bytes) -> None:
    """Replace a file that etcd reads for each connection, and restore it if connections fail."""
    old, working = path.read_bytes(), list(find_connections())
    is_tested = any(url not in CONFIG["own_urls"] for url, _ in working)
    if not is_tested and CONFIG["other_urls"] and changes_subject(old, content):
        # Members and etcd's users are known by their common name. Only another member can tell
        # whether a new one is accepted.
        raise RejectedError("names")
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
    later = now + random.uniform(0, max(0, min(DAY, (expiry - now - NEXT_RUN) / 3)))  # noqa: S311
    if schedule.get(name, [""])[0] != digest:
        schedule[name] = [digest, later, ""]
    _, start, failure = schedule[name]
    if expiry < now:  # an expired certificate is worth nothing, whatever failed before
        start = now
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
        with urlopen(f"{CONFIG['url']}/{name}", timeout=10) as response:  # noqa: S310
            content = response.read(SIZE_LIMIT)
    except (OSError, HTTPException) as problem:
        print(f"{name}: {problem}")
        raise RejectedError("fetch") from None
    new.write_bytes(content)
    if "key" not in present:
        if is_newer_crl(new, present):
            install(path, content)
    elif is_newer_certificate(new, present):
        expiry = read_time(path) if is_intact_certificate(path) else 0
        if is_time(name, content, expiry):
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
        replace_file(directory / "imagegen_renewal.prom", "".join(lines).encode())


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
