#!/usr/bin/python3
"""Upgrade etcd on a running member, or return to the release that ran before.

    upgrade CONFIG          install the configured release, or the package sources' newest one
    upgrade CONFIG back     return to the release that ran before

apply.sh copies this program to the member together with the first-boot program, whose
functions it uses. So the version of imagegen that created the member does not matter. Steps:

  repair   finish or revert an interrupted run
  check    check all conditions, before anything is changed
  fetch    install the release next to the running one; if etcd came in a package, copy it to a
           release directory, so that the member can return to it
  prepare  make the WAL readable for the new release
  switch   change the links or the package, and restart etcd; revert if the new one fails

If the new release could not read the WAL (see etcd_log.py), the running release is restarted
once with a setting that makes it take a snapshot. The setting is in /run, so that it cannot
survive a power cut.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import shutil
import signal
import sys
import time
from collections.abc import Callable, Container
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from ask_member import check_quorum
from etcd_log import find_marked_members, find_unreadable, list_snapshots
from etcd_unit import EndedError, Etcd, say
from firstboot import (
    APT_GET,
    FailedError,
    NotYetError,
    Progress,
    get_etcd_version,
    get_last_line,
    install_files,
    link,
    parse_version,
    run_program,
    try_install,
    write_file,
)

Answer = TypeVar("Answer")

PACKAGED = "/usr/bin/etcd"
#: Name and version of each package that `apt-get --simulate` would install.
TO_INSTALL = re.compile(r"^Inst (\S+) (?:\[\S+\] )?\((\S+)", re.MULTILINE)
ALLOW_DOWNGRADES = "--allow-downgrades"  # the spec may have an older version
SETTLE_TIME = 30  # seconds to wait for an election, or until etcd has converted its data
SPACE = 300 << 20  # bytes that a release needs, packed and unpacked


def upgrade(config: dict[str, Any], *, back: bool) -> None:
    """Switch this member to the requested release, or leave the current one in place."""
    check_machine(config)
    etcd = Etcd(config)
    etcd.releases.mkdir(parents=True, exist_ok=True)
    try:
        # The kernel releases this lock when the process exits.
        fcntl.flock(os.open(etcd.releases, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as problem:
        hint = "wait until the other upgrade on this member has finished"
        raise FailedError(f"cannot lock {etcd.releases}: {problem.strerror}", hint) from None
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
    try:
        if release == running and not packages and (packages is None or not etcd.read_link()):
            say(f"etcd {running} is already running")
        else:
            check_conditions(etcd, running, release)
            if packages is None:
                fetch(etcd, release)
            if not etcd.unit.exists():
                copy_packaged_etcd(etcd, running)
            prepare_wal(etcd, running, release)
            switch(etcd, running, release, packages)
    finally:
        if etcd.has_snapshot_setting():
            restore_snapshot_interval(etcd)
    if not back:
        report_ignored_settings(config, release)


def check_machine(config: dict[str, Any]) -> None:
    """Check that this machine is the member that the script was made for."""
    member, host = config["member"], os.uname().nodename.partition(".")[0]
    if os.geteuid():
        raise FailedError("this script must run as root")
    if host != member:
        raise FailedError(f"this script is for {member}, but this machine's host name is {host}")
    settings = Path(config["settings"])
    if not re.search(rf"^ETCD_NAME=[\"']?{member}[\"']?$", settings.read_text(), re.MULTILINE):
        raise FailedError(f"ETCD_NAME in {settings} is not {member}")


def report_ignored_settings(config: dict[str, Any], release: str) -> None:
    """List the settings that a release ignores, because etcd only logs them."""
    names = re.findall(r"^(ETCD_\w+)=", Path(config["settings"]).read_text(), re.MULTILINE)
    if ignored := [name for name in names if name in config["unknown"]]:
        say(
            f"etcd {release} ignores {', '.join(ignored)} in {config['settings']}; to update the "
            "settings from the spec, run: imagegen apply SPEC"
        )


def repair(etcd: Etcd, *, back: bool) -> str:
    """Finish or revert an interrupted run, and return the release that is running and healthy."""
    etcd.remove_snapshot_setting()
    current, previous = etcd.read_link(), etcd.read_link("previous")
    try:
        running = etcd.wait_until_healthy(SETTLE_TIME)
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
        etcd.select_release(running, before=None)
        say(f"etcd {running} is running; reverted an interrupted switch to {current}")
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


def check_conditions(etcd: Etcd, running: str, release: str) -> None:
    """Check that the member can change from the running release to another one now."""
    old, new = parse_version(running)[1], parse_version(release)[1]
    marked = find_marked_members(etcd.config) if min(old, new) < 6 <= max(old, new) else {}
    # If 3.6 has already rejected members, they can start only after the return to 3.5.
    cluster, alarm = check_others(etcd, rejected=marked if new < old else {})
    if alarm:
        raise FailedError(f"etcd has raised an alarm: {alarm}", "run: imagegen status SPEC")
    minor = parse_version(cluster)[1]
    if new < minor:
        raise FailedError(
            f"etcd {release} would not start, because the cluster's version is {cluster}",
            f"to allow the previous minor version, run: etcdctl downgrade enable 3.{new}",
        )
    if new > old + 1:
        hint = "upgrade one minor version at a time"
        raise FailedError(f"cannot upgrade from etcd {running} to {release}", hint)
    if marked and old < new:
        steps = [f"imagegen member replace SPEC {name} --id {marked[name]}" for name in marked]
        raise FailedError(
            f"etcd {release} would reject {' and '.join(marked)}: the upgrade from 3.4 has marked "
            "them as removed in the database, which 3.5 ignores",
            f"replace them, one after another: {'; '.join(steps)}",
        )
    end = time.monotonic() + SETTLE_TIME
    while etcd.get_data_minor() > new:  # etcd converts the data after `downgrade enable`
        if time.monotonic() > end:
            raise FailedError(f"etcd {release} cannot read this member's data yet", "try again")
        time.sleep(0.5)
    free = shutil.disk_usage(etcd.releases).free
    if not (etcd.releases / release).exists() and free < SPACE:
        raise FailedError(f"{etcd.releases} has {free >> 20} MB free, but needs {SPACE >> 20} MB")


def check_others(etcd: Etcd, rejected: Container[str] = ()) -> tuple[str, str]:
    """Check that all other members are healthy; return the cluster's version and active alarm."""
    _, cluster, alarm = retry(etcd.ask)
    for member in etcd.config["others"] if os.environ.get("IMAGEGEN_FORCE") != "1" else ():
        if member["name"] in rejected:
            continue
        try:
            retry(partial(check_quorum, etcd.config["tls"], member["peer_url"]))
        except NotYetError as problem:
            raise FailedError(
                f"{member['name']} is unhealthy; restarting another member could lose quorum: "
                f"{problem}",
                "fix it first, or set IMAGEGEN_FORCE=1",
            ) from None
    return cluster, alarm


def retry(ask: Callable[[], Answer]) -> Answer:
    """Repeat a request for some seconds, because of an election or a busy disk."""
    end = time.monotonic() + SETTLE_TIME / 2
    while True:
        try:
            return ask()
        except NotYetError:
            if time.monotonic() > end:
                raise
        time.sleep(3)  # not more often, because etcd 3.4 writes each health check into its WAL


def fetch(etcd: Etcd, release: str) -> None:
    """Install the release next to the running one."""
    if (etcd.releases / release / "etcd").exists():
        return
    if release != etcd.config["install"]["version"]:
        raise FailedError(f"{etcd.releases}/{release} is missing")
    for file in etcd.config["install"]["files"]:
        archive = Path(file["name"]).absolute()
        if archive.exists():  # next to apply.sh
            file["url"] = archive.as_uri()
    try:
        install_files(etcd.config, Progress(etcd.config, "fetch"))
    finally:
        shutil.rmtree(etcd.config["state_dir"], ignore_errors=True)


def hold_package(install: dict[str, Any]) -> None:
    """Put etcd's package on hold if it is installed, unless the spec says otherwise."""
    is_missing, output = run_program("dpkg-query", "--search", PACKAGED)
    if not is_missing:
        word = "unhold" if install["mode"] == "package" and not install.get("hold") else "hold"
        status, output = run_program("apt-mark", word, output.partition(":")[0])
        if status:
            raise FailedError(f"apt-mark {word}: {get_last_line(output)}")


def find_packages(packages: list[str]) -> tuple[str, list[str]]:
    """Return the etcd version in the package sources, and the packages that apt would install."""
    problem = try_install([ALLOW_DOWNGRADES, "--download-only", *packages])
    status, output = run_program(*APT_GET, ALLOW_DOWNGRADES, "--simulate", "install", *packages)
    if problem or status:
        hint = "fix the error of apt-get, then run this script again"
        raise FailedError(problem or get_last_line(output), hint)
    names = {package.partition("=")[0] for package in packages}
    new = {name: version for name, version in TO_INSTALL.findall(output) if name in names}
    match = re.search(r"\b3\.\d+\.\d+", new.get("etcd-server", ""))
    release = match[0] if match else ".".join(map(str, get_etcd_version(PACKAGED)))
    return release, [f"{name}={version}" for name, version in new.items()]


def copy_packaged_etcd(etcd: Etcd, running: str) -> None:
    """Copy the packaged etcd to a release directory, so that the member can return to it."""
    home, new = etcd.releases / running, etcd.releases / f".{running}.new"
    shutil.rmtree(new, ignore_errors=True)
    new.mkdir(parents=True)
    for name in ("etcdctl", "etcdutl"):
        if program := shutil.which(name, path="/usr/bin"):
            shutil.copy(program, new)
    # Copy the program from the running process, because apt may have replaced the file.
    shutil.copy(f"/proc/{etcd.get_state()['MainPID']}/exe", new / "etcd")
    os.sync()
    shutil.rmtree(home, ignore_errors=True)
    new.rename(home)
    say(f"copied the packaged etcd {running} to {home}")


def install_packages(etcd: Etcd, packages: list[str]) -> None:
    """Install packages with apt, without a restart of the running etcd.

    dpkg searches `DPkg::Path` (apt.conf(5)) for the program that restarts services.
    """
    folder = etcd.releases / ".instead"
    folder.mkdir(exist_ok=True)
    try:
        write_file(folder / "deb-systemd-invoke", "#!/bin/sh\n", 0o755)
        path = f"DPkg::Path={folder}:/usr/sbin:/usr/bin:/sbin:/bin"
        # Otherwise Ubuntu's needrestart restarts the changed services.
        os.environ["NEEDRESTART_SUSPEND"] = "1"
        held = etcd.config["install"].get("hold", "")
        if problem := try_install([ALLOW_DOWNGRADES, "--option", path, *packages], held):
            raise FailedError(problem, "fix the error of apt-get, then run this script again")
    finally:
        shutil.rmtree(folder)


def prepare_wal(etcd: Etcd, running: str, release: str) -> None:
    """Make the running release take a snapshot if the next minor version cannot read the WAL."""
    is_newer = parse_version(release)[1] > parse_version(running)[1]
    if not is_newer or can_read_wal(etcd, release):
        return
    say(f"restarting etcd {running} to take a snapshot")
    before = list_snapshots(etcd.config)
    with etcd.snapshot_each_write():
        etcd.restart(running)
        end = time.monotonic() + SETTLE_TIME
        while list_snapshots(etcd.config) <= before or not can_read_wal(
            etcd, release, after_snapshot=True
        ):
            if time.monotonic() > end:
                raise FailedError(f"etcd {running} did not take a snapshot within {SETTLE_TIME} s")
            time.sleep(0.2)
    say(f"etcd {running} has taken a snapshot; etcd {release} can read the rest of the WAL")
    check_others(etcd)


def can_read_wal(etcd: Etcd, release: str, *, after_snapshot: bool = False) -> bool:
    """Tell whether a release can read this member's WAL. Return False if this is unknown."""
    try:
        entry = find_unreadable(etcd.config, release)
    except ValueError as problem:
        say(f"cannot check the WAL: {problem}")
        return after_snapshot
    if entry and not after_snapshot:
        say(f"etcd {release} cannot read this member's WAL: it contains {entry}")
    return not entry


def restore_snapshot_interval(etcd: Etcd) -> None:
    """Restart the running release without the snapshot setting, if no other release follows."""
    running, _, _ = retry(etcd.ask)
    check_others(etcd)
    say(f"restarting etcd {running}, so that it stops taking a snapshot after each write")
    etcd.restart(running)


def switch(etcd: Etcd, running: str, release: str, packages: list[str] | None) -> None:
    """Start the new release or package; if it fails, return to the release that was running."""
    previous = etcd.read_link("previous")
    if packages is None:
        etcd.select_release(release, before=running)
    else:
        link(etcd.releases / "previous", running)
        install_packages(etcd, packages)
        etcd.select_package()
    say(f"restarting etcd: {release} replaces {running}")
    try:
        etcd.restart(release)
    except FailedError as trouble:
        say(f"etcd {release} does not start: {trouble}")
        revert(etcd, running, previous)
        raise FailedError(
            f"etcd {release} did not start, and {running} is running again: {trouble}",
            "fix the cause, then run this script again; meanwhile, the cluster can run both "
            "versions",
        ) from None


def revert(etcd: Etcd, release: str, previous: str | None) -> None:
    """Start an earlier release, if the cluster's version still allows it."""
    for member in (etcd.config, *etcd.config["others"]):
        with suppress(NotYetError):
            cluster = etcd.get_cluster_version(member["peer_url"])
            if parse_version(cluster)[1] > parse_version(release)[1]:
                raise FailedError(
                    f"etcd {release} would not start, because the cluster's version is {cluster}"
                )
    etcd.select_release(release, before=previous)
    say(f"returning to etcd {release}")
    etcd.restart(release)


def stop(number: int, _: object) -> None:
    """Raise SystemExit after a signal, so that the temporary setting in /run is removed."""
    for signal_number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(signal_number, signal.SIG_IGN)
    raise SystemExit(f"imagegen: stopped by {signal.Signals(number).name}; run this script again")


def main() -> int:
    """Run the upgrade, and print the error that ends it with a hint."""
    file, *options = sys.argv[1:]
    if options not in ([], ["back"]):
        sys.stderr.write("usage: sh apply.sh [back]\n")
        return 2
    for signal_number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(signal_number, stop)
    os.umask(0o022)
    config = json.loads(Path(file).read_text())
    try:
        upgrade(config, back=bool(options))
    except (FailedError, NotYetError) as failure:
        hint = getattr(failure, "hint", "")
        with suppress(OSError):
            sys.stderr.write(f"imagegen: {config['member']}: {failure}\n")
            sys.stderr.write(f"hint: {hint}\n" if hint else "")
        return 1
    with suppress(OSError):  # it is empty on members without the first-boot program
        Path(config["state_dir"]).parent.rmdir()
    say("done")
    return 0


if __name__ == "__main__":
    sys.exit(main())
