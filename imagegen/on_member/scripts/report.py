"""Report what this member has, for a comparison with the spec and the store. Change nothing."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import pwd
import re
import shutil
import sys
import time
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from datetime import datetime, timezone
from pathlib import Path

from imagegen.on_member.common.certificates import read_file
from imagegen.on_member.common.contract import (
    FileReport,
    MemberReport,
    PeerLink,
    ProcessReport,
    ReportConfig,
    ScriptResult,
    Storage,
)
from imagegen.on_member.common.data import list_wal_files, read_wal_owner
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.paths import CONFIG, EXISTING, exists, locate
from imagegen.on_member.common.system import get_etcd_version, show_unit
from imagegen.on_member.scripts.new_files import identify_program
from imagegen.on_member.scripts.next_start import measure_database
from imagegen.on_member.scripts.peer_link import TLS_VARIABLES, read_tls_paths, try_peer
from imagegen.on_member.scripts.script import run_script
from imagegen.on_member.scripts.settings import (
    read_etcd_environment,
    read_etcd_process,
    read_variables,
)
from imagegen.on_member.scripts.ssh_key_report import report_logins
from imagegen.on_member.scripts.storage import list_forgotten_mounts

#: Seconds after which no further connection to a peer begins.
PEERS_TIMEOUT = 30


def report_state(config: ReportConfig, _folder: Path, _option: bool) -> ScriptResult:
    """Describe the files, the running etcd, the timers, the links, the data and the SSH keys."""
    os.environ["TZ"] = "UTC"  # for the times that systemctl prints
    timers = config["timers"]
    units = {name: show_unit(name, "ActiveState", "UnitFileState") for name in ("etcd", *timers)}
    data = Path(config["data_dir"])
    saved = read_variables(Path(config["settings"]))
    own: Storage = {
        "data_dir": saved.get("ETCD_DATA_DIR", config["data_dir"]),
        "wal_dir": saved.get("ETCD_WAL_DIR"),
    }
    report: MemberReport = {
        "files": {
            path: describe_file(Path(path), is_public=path in config["public_paths"])
            for path in config["paths"]
            if Path(path).is_file()
        },
        "etcd": describe_etcd(saved),
        "enabled_units": [name for name in units if units[name]["UnitFileState"] == "enabled"],
        "active_timers": [name for name in timers if units[name]["ActiveState"] == "active"],
        "skipped_timers": dict(list_skipped_timers(config)),
        "links": try_peers(config, saved),
        "forgotten_mounts": list_forgotten_mounts(config, Path(own["data_dir"])),
        "has_own_wal": bool(list_wal_files(own)),
        "ids": read_ids(config),
        "instance_id": read_instance_id(config),
        "logins": None if exists(locate(config, EXISTING)) else report_logins(config),
        "database_size": measure_database(data),
        "free_space": shutil.disk_usage(data).free if exists(data) else None,
        "free_inodes": count_free_inodes(data) if exists(data) else None,
    }
    return {"state": "done", "report": report}


def list_skipped_timers(config: ReportConfig) -> Iterator[tuple[str, str]]:
    """Yield each timer whose service requires a file that is missing, and that file."""
    for timer in config["timers"]:
        service = locate(config, f"etc/systemd/system/{timer}").with_suffix(".service")
        text = read_file(service).decode(errors="replace")
        for path in re.findall(r"(?m)^ConditionPathExists=(/.*)", text):
            if not exists(Path(path)):
                yield timer, path


def try_peers(config: ReportConfig, settings: Mapping[str, str]) -> dict[str, PeerLink]:
    """Connect to the other members. Leave out the rest if several do not answer."""
    tls, end = read_tls_paths(settings), time.monotonic() + PEERS_TIMEOUT
    links = {}
    for name, url in config["peers"].items():
        if tls.keys() == TLS_VARIABLES.keys() and time.monotonic() < end:
            links[name] = try_peer(url, tls, settings)
            if links[name]["is_cut_off"]:  # a peer that is just stopping also hangs up
                links[name] = try_peer(url, tls, settings)
    return links


def count_free_inodes(folder: Path) -> int | None:
    """Return the free inodes; None if the file system has no fixed number of them, as Btrfs."""
    system = os.statvfs(folder)
    return system.f_ffree if system.f_files else None


def describe_file(path: Path, *, is_public: bool) -> FileReport:
    """Describe a file. An interrupted renewal can leave a key in a certificate's file."""
    content, status = b"", path.stat()
    with suppress(FailedError):  # another user's link, which counts as a wrong content
        content = read_file(path)
    owner = str(status.st_uid)
    with suppress(KeyError):
        owner = pwd.getpwuid(status.st_uid).pw_name
    shown = re.sub(rb"(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?KEY-----", b"", content)
    return {
        "digest": hashlib.sha256(content).hexdigest(),
        "owner": owner,
        "mode": status.st_mode & 0o777,
        "modified": status.st_mtime,
        "content": base64.b64encode(shown).decode() if is_public else "",
        "program": (identify_program(content) or b"").decode(errors="replace"),
    }


def describe_etcd(saved: Container[str]) -> ProcessReport | None:
    """Describe the running etcd, whose program and settings may no longer be on the disk."""
    environment = read_etcd_environment()
    if not environment:
        return None
    unit = show_unit("etcd", "MainPID", "ExecMainStartTimestamp")
    process, version, started = Path("/proc", unit["MainPID"]), "", 0.0
    with suppress(FailedError):
        version = ".".join(map(str, get_etcd_version(str(process / "exe"))))
    with suppress(ValueError):
        start = datetime.strptime(unit["ExecMainStartTimestamp"], "%a %Y-%m-%d %H:%M:%S UTC")
        started = start.replace(tzinfo=timezone.utc).timestamp()
    return {
        "version": version,
        "settings": {
            name: text
            for name, text in environment.items()
            if name.startswith("ETCD_") or name in saved
        },
        "arguments": read_etcd_process("cmdline")[1:],
        "started": started,
    }


def read_ids(config: ReportConfig) -> tuple[int, ...]:
    """Return the member's ID and the cluster's ID, if a WAL file is readable."""
    for path in reversed(list_wal_files(config)):
        with suppress(OSError, ValueError):
            return read_wal_owner(path)
    return ()


def read_instance_id(config: ReportConfig) -> str:
    """Return the instance-id of the member's seed. On a plain member, only seed.sh notes it."""
    with suppress(FailedError, ValueError, KeyError, TypeError):
        return str(json.loads(read_file(locate(config, CONFIG.lstrip("/"))))["instance_id"])
    return read_file(locate(config, "etc/imagegen/seed")).decode(errors="replace").strip()


if __name__ == "__main__":
    sys.exit(run_script(report_state))
