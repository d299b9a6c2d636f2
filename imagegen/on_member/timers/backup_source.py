"""Save a snapshot of this member's data, if the majority of the members has the same data."""

from __future__ import annotations

import hashlib
import json
import mmap
from contextlib import suppress
from pathlib import Path
from typing import Any

from imagegen.on_member.common.contract import BackupConfig
from imagegen.on_member.timers.backup_tools import (
    BackupError,
    check_space,
    get_etcd_environment,
    run_tool,
)

#: The size in bytes up to which the members' data is hashed, as by `imagegen snapshot save`.
#: Hashing a larger database delays writes.
HASHED_SIZE = 64 * 1024**2
#: Seconds for a hash, for which a member reads its whole database.
HASH_TIMEOUT = 600


def ask_etcd(*arguments: str, url: str = "", timeout: int = 120) -> Any:
    """Return etcdctl's answer from this member, or from the member at a URL."""
    environment = get_etcd_environment() | ({"ETCDCTL_ENDPOINTS": url} if url else {})
    return json.loads(run_tool("etcd", "etcdctl", *arguments, env=environment, timeout=timeout))


def read_revision(url: str = "") -> int:
    """Return a member's revision after a read that needs a quorum. A full database allows it."""
    return int(ask_etcd("get", "imagegen", "--keys-only", url=url)["header"]["revision"])


def read_hash(revision: int, url: str = "") -> tuple[int, int]:
    """Return a member's last compaction, and the hash of its keys up to a revision."""
    options = f"--rev={revision}", f"--command-timeout={HASH_TIMEOUT}s"
    [answer] = ask_etcd("endpoint", "hashkv", *options, url=url, timeout=HASH_TIMEOUT)
    return answer["HashKV"].get("compact_revision", 0), answer["HashKV"]["hash"]


def has_same_data(url: str, *, may_hash: bool) -> bool | None:
    """Tell whether the member at a URL seems to have this member's data; None without an answer."""
    try:
        before, theirs, after = read_revision(), read_revision(url), read_revision()
    except BackupError:
        return None
    if not before <= theirs <= after:
        return False
    with suppress(BackupError):  # a compaction may have removed the revision meanwhile
        if may_hash:
            (compacted, own), (their_compacted, other) = read_hash(before), read_hash(before, url)
            return own == other or compacted != their_compacted
    return True


def has_same_hash(url: str) -> bool | None:
    """Compare all data while writes have stopped. Return None if that is not possible."""
    try:
        return read_hash(0, url) == read_hash(0)
    except BackupError:
        return None


def check_majority(status: dict[str, Any]) -> None:
    """Check that there is no sign of other data, or that a majority has the data of this member."""
    voters = [m for m in ask_etcd("member", "list")["members"] if not m.get("isLearner")]
    has_alarm = "CORRUPT" in str(status.get("errors"))

    def compare(url: str) -> bool | None:
        if has_alarm:
            return has_same_hash(url)
        return has_same_data(url, may_hash=status["dbSize"] <= HASHED_SIZE)

    answers = {
        member["name"]: compare(member["clientURLs"][0])
        for member in voters
        if member["ID"] != status["header"]["member_id"] and member.get("clientURLs")
    }
    if different := [name for name, is_same in answers.items() if is_same is False]:
        finding = f"this member's data differs from {', '.join(different)}"
    elif has_alarm:
        finding = "etcd has raised the alarm CORRUPT"
    else:
        return
    finding += "; run: imagegen status SPEC --compare-data"
    if 1 + list(answers.values()).count(True) <= len(voters) // 2:
        raise BackupError("data", finding)
    print(f"warning: {finding}")


def save_snapshot(config: BackupConfig, file: Path) -> str:
    """Save a checked snapshot, and return the tags that describe it."""
    first = read_revision()  # without a quorum, the data may be outdated
    status = ask_etcd("endpoint", "status")[0]["Status"]
    if (cluster_id := f"{int(status['header']['cluster_id']):x}") != config["cluster_id"]:
        # With the other cluster's tag, this backup would be mistaken for one of its backups.
        raise BackupError(
            "etcd", f"this member is in cluster {cluster_id}, not {config['cluster_id']}"
        )
    check_majority(status)
    check_space(file.parent, status["dbSize"])
    run_tool(
        "etcd", "etcdctl", "snapshot", "save", str(file), env=get_etcd_environment(), timeout=1800
    )
    with file.open("r+b") as data, mmap.mmap(data.fileno(), 0) as content:
        if hashlib.sha256(memoryview(content)[:-32]).digest() != content[-32:]:
            raise BackupError("etcd", "the snapshot is damaged")
    return (
        f"member={config['member']},revisions={first}-{read_revision()},size={file.stat().st_size}"
    )
