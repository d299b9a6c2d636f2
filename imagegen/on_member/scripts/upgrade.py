"""Upgrade etcd on a running member, or return to the release that ran before.

    sh apply.sh         install the configured release, or the package sources' newest one
    sh apply.sh back    return to the release that ran before

The script contains this program, so the version of imagegen that created the member does not
matter. Steps:

  repair   finish or revert an interrupted run
  check    check all conditions, before anything is changed
  fetch    install the release next to the running one; if etcd came in a package, copy it to a
           release directory, so that the member can return to it
  prepare  make the WAL readable for the new release
  switch   change the links or the package, and restart etcd; if the new one exits, return to the
           earlier program and its units

If the new release could not read the WAL (see the module `wal`), the running release is restarted
once with a setting that makes it take a snapshot. The setting is in /run, so that it cannot
survive a power cut.
"""

from __future__ import annotations

import fcntl
import os
import sys
from contextlib import suppress
from pathlib import Path

from imagegen.on_member.common.contract import ScriptResult, UpgradeConfig
from imagegen.on_member.common.errors import FailedError, NotYetError
from imagegen.on_member.common.paths import exists
from imagegen.on_member.common.system import get_etcd_version, parse_version
from imagegen.on_member.scripts.etcd_unit import EndedError, Etcd
from imagegen.on_member.scripts.next_start import check_next_start
from imagegen.on_member.scripts.questions import check_membership
from imagegen.on_member.scripts.script import run_script, say
from imagegen.on_member.scripts.settings import read_variables
from imagegen.on_member.scripts.slow_start import RestartTimeoutError
from imagegen.on_member.scripts.stamp import check_stamp, leave_stamp
from imagegen.on_member.scripts.upgrade_checks import (
    PATIENCE,
    check_conditions,
    check_same_storage,
    check_tls_files,
)
from imagegen.on_member.scripts.upgrade_files import (
    PACKAGED,
    check_owners_programs,
    copy_packaged_etcd,
    fetch,
    find_packages,
    hold_package,
    install_packages,
)
from imagegen.on_member.scripts.upgrade_undo import keep_units, undo_switch
from imagegen.on_member.scripts.upgrade_wal import prepare_wal, restore_snapshot_interval


def upgrade(config: UpgradeConfig, folder: Path, back: bool) -> ScriptResult:
    """Switch this member to the requested release, or leave the current one in place."""
    check_tls_files(config)
    check_next_start(config, {})
    if not back:  # going back is what the operator asks for, and may be urgent
        check_stamp(config)
        leave_stamp(config)
    etcd = Etcd(config)
    etcd.releases.mkdir(parents=True, exist_ok=True)
    lock_releases(etcd)
    running = repair(etcd, back=back)
    hold_package(config["install"])
    packages: list[str] | None = None
    if back:
        release = etcd.read_link("previous")
        if release is None:
            raise FailedError("no previous release is recorded on this member")
    elif config["install"]["mode"] == "package":
        release, packages = find_packages(config["install"]["packages"])
    else:
        release = str(config["install"]["version"])
    # The package can have the same version as the release that replaces it, and the reverse.
    leaves_package = packages is None and not back and not exists(etcd.unit)
    leaves_release = packages is not None and etcd.read_link() is not None
    may_restart = True
    try:
        if release == running and not (packages or leaves_package or leaves_release):
            say(f"etcd {running} is already running", kind="unchanged")
        else:
            if not back:
                check_same_storage(config)
            check_conditions(etcd, running, release)
            if packages is None:
                check_owners_programs(etcd)
                fetch(etcd, release, folder)
            is_fetched = leaves_package and release == running
            if not exists(etcd.unit) and not is_fetched:
                copy_packaged_etcd(etcd, running)
            prepare_wal(etcd, running, release)
            switch(etcd, running, release, packages)
    except RestartTimeoutError:
        may_restart = False
        raise
    finally:
        if may_restart and etcd.has_snapshot_setting():
            restore_snapshot_interval(etcd)
    check_membership(config["tls"], config["peer_url"], len(config["others"]))
    if not back:
        report_ignored_settings(config, release)
        leave_stamp(config, is_done=True)
    with suppress(OSError):  # it is empty on members without the first-boot program
        Path(config["state_dir"]).parent.rmdir()
    say("done")
    return {"state": "done"}


def lock_releases(etcd: Etcd) -> None:
    """Refuse a second upgrade. The kernel releases this lock when the process exits."""
    try:
        fcntl.flock(os.open(etcd.releases, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as problem:
        hint = "wait until the other upgrade on this member has finished"
        raise FailedError(f"cannot lock {etcd.releases}: {problem.strerror}", hint) from None


def report_ignored_settings(config: UpgradeConfig, release: str) -> None:
    """List the settings that a release ignores, which etcd mentions only in its log."""
    names = read_variables(Path(config["settings"]))
    if ignored := [name for name in names if name in config["unknown"]]:
        say(
            f"warning: etcd {release} ignores {', '.join(ignored)} in {config['settings']}; "
            "to update the settings from the spec, run: imagegen apply SPEC"
        )


def repair(etcd: Etcd, *, back: bool) -> str:
    """Finish or revert an interrupted run, and return the release that is running and healthy."""
    etcd.remove_snapshot_setting()
    current, previous = etcd.read_link(), etcd.read_link("previous")
    try:
        running = etcd.wait_until_healthy(PATIENCE)
    except FailedError as failure:
        newest = parse_version(current) if current else get_etcd_version(PACKAGED)
        if back and previous and parse_version(previous) < newest:
            say(f"{failure}; if etcd has stopped on other members, start it there too")
            revert(etcd, previous, previous)
            return previous
        if not isinstance(failure, EndedError):
            raise
        say(f"etcd {current or 'from the package'} is not running: {failure}")
        return start_again(etcd)
    if current and running != current and (etcd.releases / running).is_dir():
        undo_switch(etcd, running, None)
        say(f"the interrupted switch to {current} was undone; etcd {running} is running")
    Path(etcd.config["kept_units"]).unlink(missing_ok=True)
    return running


def start_again(etcd: Etcd) -> str:
    """Start etcd again, or its previous release if that fails; return the running release."""
    current, previous = etcd.read_link(), etcd.read_link("previous")
    try:
        return etcd.restart(current)
    except EndedError:
        if previous in (None, current):
            raise
        revert(etcd, str(previous), None)
        return str(previous)


def switch(etcd: Etcd, running: str, release: str, packages: list[str] | None) -> None:
    """Start the new release or package; if it exits, return to the release that was running."""
    previous = etcd.read_link("previous")
    keep_units(etcd)
    if packages is None:
        etcd.select_release(release, before=running)
    else:
        etcd.record_previous(running)
        install_packages(etcd, packages)
        etcd.select_package()
    say(f"restarting etcd: {release} replaces {running}", kind="restarting")
    try:
        etcd.restart(release)
    except RestartTimeoutError:
        raise
    except FailedError as trouble:
        say(f"etcd {release} did not start: {trouble}")
        revert(etcd, running, previous)
        raise FailedError(
            f"etcd {release} did not start: {trouble}. Rolled back to {running}",
            "fix the cause, then run this script again; the cluster can run mixed versions for now",
            kind="rolled-back",
        ) from None


def revert(etcd: Etcd, release: str, previous: str | None) -> None:
    """Start an earlier release, if the cluster's version still allows it."""
    for member in (etcd.config, *etcd.config["others"]):
        with suppress(NotYetError):
            cluster = etcd.get_cluster_version(member["peer_url"])
            if parse_version(cluster)[1] > parse_version(release)[1]:
                raise FailedError(
                    f"etcd {release} cannot start because the cluster version is {cluster}",
                    kind="cluster-version",
                )
    undo_switch(etcd, release, previous)
    say(f"returning to etcd {release}")
    etcd.restart(release)


if __name__ == "__main__":
    sys.exit(run_script(upgrade, "back"))
