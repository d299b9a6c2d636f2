"""Make a member's WAL readable for the next release of etcd."""

from __future__ import annotations

import time

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.system import parse_version
from imagegen.on_member.scripts.etcd_unit import Etcd
from imagegen.on_member.scripts.script import say
from imagegen.on_member.scripts.upgrade_checks import PATIENCE, ask_patiently, check_others
from imagegen.on_member.scripts.wal import find_unreadable, list_snapshots


def prepare_wal(etcd: Etcd, running: str, release: str) -> None:
    """Make the running release take a snapshot if the next minor version cannot read the WAL."""
    is_newer = parse_version(release)[1] > parse_version(running)[1]
    if not is_newer or can_read_wal(etcd, release):
        return
    say(f"restarting etcd {running} to take a snapshot")
    before = list_snapshots(etcd.config)
    with etcd.snapshot_each_write():
        etcd.restart(running)
        end = time.monotonic() + PATIENCE
        while list_snapshots(etcd.config) <= before or not can_read_wal(
            etcd, release, after_snapshot=True
        ):
            if time.monotonic() > end:
                raise FailedError(f"etcd {running} did not take a snapshot within {PATIENCE} s")
            time.sleep(0.2)
    say(
        f"etcd {running} took a snapshot, so etcd {release} can now read the WAL",
        kind="wal-compacted",
    )
    check_others(etcd)


def can_read_wal(etcd: Etcd, release: str, *, after_snapshot: bool = False) -> bool:
    """Tell whether a release can read this member's WAL. Return False if this is unknown."""
    try:
        entry = find_unreadable(etcd.config, release)
    except ValueError as problem:
        say(f"cannot check the WAL: {problem}", kind="wal-unchecked")
        return after_snapshot
    if entry and not after_snapshot:
        say(f"etcd {release} cannot read this member's WAL: it contains {entry}")
    return not entry


def restore_snapshot_interval(etcd: Etcd) -> None:
    """Restart the running release without the snapshot setting, if no other release follows."""
    running, _, _ = ask_patiently(etcd.ask)
    check_others(etcd)
    say(f"restarting etcd {running} to restore its normal snapshot interval")
    etcd.restart(running)
