"""Wait for private keys that are not in user-data."""

from __future__ import annotations

import ssl
import sys
import time
from pathlib import Path

from imagegen.on_member.common.connections import describe
from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.mounts import mount
from imagegen.on_member.common.paths import CONFIG, exists, locate
from imagegen.on_member.common.processes import run_program
from imagegen.on_member.common.progress import ASK_EVERY, Progress
from imagegen.on_member.common.system import run_systemctl


def take_keys(config: FirstBootConfig, progress: Progress) -> None:
    """Wait for private keys that match the certificates in user-data.

    They arrive on a disk or as copied files, whichever way the seed was built for. Until then, this
    program exits, and a path unit waits to start it again.
    """
    keys, tls = config["keys"], config["tls"]
    pairs = [(tls[f"{role}_cert"], Path(tls[f"{role}_key"])) for role in ("client", "peer")]
    disk = locate(config, f"dev/disk/by-label/{keys['disk']}")
    while problem := check_keys(pairs):
        if exists(disk):
            problem = copy_keys(disk, pairs, Path(config["state_dir"], "keys"))
            if not problem:
                hint = "detach and delete this disk: it contains private keys"
                progress.report("starting", f"copied the private keys from {disk.name}", hint)
                break
        elif not any(exists(key) for _, key in pairs):
            progress.report(
                "waiting",
                f"private keys are missing: no disk labelled {keys['disk']}, and no {pairs[0][1]}",
                "attach this member's keys.iso, or run: imagegen member send-keys SPEC",
            )
            run_systemctl("start", "--no-block", keys["unit"])
            sys.exit()
        progress.report("waiting", f"private keys: {problem}", "provide the matching keys")
        time.sleep(ASK_EVERY)
    while absent := [file["path"] for file in config["owned"] if not exists(Path(file["path"]))]:
        progress.report("waiting", f"{absent[0]} is missing", "copy it to that path, as root")
        time.sleep(ASK_EVERY)
    run_systemctl("stop", keys["unit"])


def check_keys(pairs: list[tuple[str, Path]]) -> str:
    """Return why a private key is unusable with its certificate, or an empty text."""
    for certificate, key in pairs:
        if not exists(key):
            return f"{key} is missing"
        try:
            # With an empty password OpenSSL does not prompt for one.
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key, password="")
        except OSError as problem:  # ssl.SSLError is a subclass
            return f"{key} does not match {certificate}: {describe(problem)}"
    return ""


def copy_keys(disk: Path, pairs: list[tuple[str, Path]], mount_point: Path) -> str:
    """Copy matching private keys from a disk; return the problem if they do not match."""
    if problem := mount(disk, mount_point):
        return problem
    try:
        copies = [(certificate, Path(mount_point, key.name)) for certificate, key in pairs]
        if problem := check_keys(copies):
            return problem
        # The other secrets come first, because first boot continues once the keys match.
        for pattern, neighbour in (("backup-*", Path(CONFIG)), ("jwt-key.pem", pairs[0][1])):
            for secret in mount_point.glob(pattern):
                write_file(neighbour.with_name(secret.name), secret.read_text(), 0o600)
        for _, key in pairs:
            write_file(key, Path(mount_point, key.name).read_text(), 0o600)
        return ""
    finally:
        run_program("umount", str(mount_point))
