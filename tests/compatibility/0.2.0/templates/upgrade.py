#!/usr/bin/python3
"""Another release of etcd on a running member, or the one before it again.

    upgrade CONFIG          the release of the configuration, or what the package sources have
    upgrade CONFIG back     the one that ran before

apply.sh brings this to the member together with the first-boot program, whose functions
it uses, so it does not matter which imagegen the member booted with. The steps:

  mend    what an earlier run left half done
  look    at every condition: before all of them hold, nothing is changed
  fetch   the release, beside the one that runs; of an etcd that came in a package, a copy is
          kept as such a release, to go back to
  fit     make the log readable for the new release
  switch  the links, or the package; restart etcd, and go back if the new one does not come up

A log that is not fit for the new release (see etcd_log.py) is made so by a snapshot: the
release that runs is restarted once with a setting that makes it take one. The setting stands
below /run, so that not even a power cut can leave it behind.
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
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from ask_member import quorum
from etcd_log import marked_as_removed, snapshots, unfit
from etcd_unit import EndedError, Etcd, say
from firstboot import (
    APT_GET,
    FailedError,
    NotYetError,
    Progress,
    bring,
    last_line,
    link,
    run_program,
    try_install,
    version,
    version_of_etcd,
    write_whole,
)

Answer = TypeVar("Answer")

PACKAGED = "/usr/bin/etcd"
#: What `apt-get --simulate` would install: name and version.
TO_INSTALL = re.compile(r"^Inst (\S+) (?:\[\S+\] )?\((\S+)", re.MULTILINE)
MAY_GO_BACK = "--allow-downgrades"  # what is pinned may be older than what is there
SOON = 30  # seconds for what etcd does by itself once it is healthy
ROOM = 300 << 20  # bytes that a release needs, packed and unpacked


def upgrade(config: dict[str, Any], *, back: bool) -> None:
    """Have this member run the release that is wanted, or leave it with the one it has."""
    check_machine(config)
    etcd = Etcd(config)
    etcd.releases.mkdir(parents=True, exist_ok=True)
    try:
        # Until this process ends.
        fcntl.flock(os.open(etcd.releases, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as problem:
        raise FailedError(f"{etcd.releases}: {problem.strerror}", "another run is at it?") from None
    runs = mend(etcd, back=back)
    hold_package(config["install"])
    packages: list[str] | None = None
    if back:
        wanted = etcd.leads_to("previous")
        if wanted is None:
            raise FailedError("there is no release to go back to")
    elif config["install"]["mode"] == "package":
        wanted, packages = on_offer(config["install"]["packages"])
    else:
        wanted = str(config["install"]["version"])
    try:
        if wanted == runs and not packages and (packages is None or not etcd.leads_to()):
            say(f"etcd {runs} runs already")
        else:
            look(etcd, runs, wanted)
            if packages is None:
                fetch(etcd, wanted)
            if not etcd.unit.exists():
                keep(etcd, runs)
            make_fit(etcd, runs, wanted)
            go_over(etcd, runs, wanted, packages)
    finally:
        if etcd.is_saving_at_once():
            end_saving(etcd)
    if not back:
        name_unknown(config, wanted)


def check_machine(config: dict[str, Any]) -> None:
    """This is the member that the script was made for."""
    member, host = config["member"], os.uname().nodename.partition(".")[0]
    if os.geteuid():
        raise FailedError("run this as root")
    if host != member:
        raise FailedError(f"this machine is called {host}, not {member}")
    settings = Path(config["settings"])
    if not re.search(rf"^ETCD_NAME=[\"']?{member}[\"']?$", settings.read_text(), re.MULTILINE):
        raise FailedError(f"ETCD_NAME in {settings} is not {member}")


def name_unknown(config: dict[str, Any], release: str) -> None:
    """Name the settings that a release passes over with no more than a line in its log."""
    there = re.findall(r"^(ETCD_\w+)=", Path(config["settings"]).read_text(), re.MULTILINE)
    if unknown := [name for name in there if name in config["unknown"]]:
        say(
            f"{config['settings']} has {', '.join(unknown)}, which etcd {release} does not know "
            "and passes over; to bring the spec's settings, with today's names: imagegen apply SPEC"
        )


def mend(etcd: Etcd, *, back: bool) -> str:
    """Finish or take back what was left half done; the release that runs healthily then."""
    etcd.forget_setting()
    leads, before = etcd.leads_to(), etcd.leads_to("previous")
    try:
        runs = etcd.watch(SOON)
    except FailedError as words:
        newest = version(leads) if leads else version_of_etcd(PACKAGED)
        if back and before and version(before) < newest:
            say(f"{words}; if etcd has ended on other members, start it there too")
            go_back(etcd, before, before)
            return before
        if not isinstance(words, EndedError):
            raise
        say(f"etcd {leads or 'of the package'} does not run: {words}")
        return bring_up(etcd)
    if leads and runs != leads and (etcd.releases / runs).is_dir():
        etcd.lead_to(runs, before=None)
        say(f"the next start would have brought etcd {leads}: taken back, {runs} runs")
    return runs


def bring_up(etcd: Etcd) -> str:
    """Start an etcd that is down, or else the release before it; the one that runs then."""
    leads, before = etcd.leads_to(), etcd.leads_to("previous")
    try:
        return etcd.restart(leads)
    except EndedError:
        if before in (None, leads):
            raise
        go_back(etcd, str(before), None)
        return str(before)


def look(etcd: Etcd, runs: str, wanted: str) -> None:
    """Look at every condition of a change from one release to another."""
    cluster, alarm = see_others(etcd)
    if alarm:
        raise FailedError(f"an alarm is raised: {alarm}", "mend that first: see imagegen status")
    minor, new = version(cluster)[1], version(wanted)[1]
    if new < minor:
        raise FailedError(
            f"the cluster is at {cluster} by now, and etcd {wanted} would not start",
            f"etcdctl downgrade enable 3.{new} opens the way to the minor before",
        )
    if new > version(runs)[1] + 1:
        raise FailedError(f"etcd {wanted} cannot follow on {runs}", "go one minor at a time")
    if version(runs)[1] < 6 <= new and (marked := marked_as_removed(etcd.config)):
        steps = [f"imagegen member replace SPEC {name} --id {marked[name]}" for name in marked]
        raise FailedError(
            f"etcd {wanted} would shut out {' and '.join(marked)}: the upgrade from 3.4 has marked "
            "them as removed in the database, which 3.5 does not heed",
            f"give each a new machine, one after another: {'; '.join(steps)}",
        )
    end = time.monotonic() + SOON
    while etcd.minor_of_data() > new:  # etcd rewrites them once a way down is opened
        if time.monotonic() > end:
            raise FailedError(f"etcd {wanted} could not read this member's data yet", "try again")
        time.sleep(0.5)
    room = shutil.disk_usage(etcd.releases).free
    if not (etcd.releases / wanted).exists() and room < ROOM:
        raise FailedError(f"{etcd.releases} has room for {room >> 20} MB, {ROOM >> 20} are needed")


def see_others(etcd: Etcd) -> tuple[str, str]:
    """The cluster's version and alarm, once every other member is seen to be healthy."""
    _, cluster, alarm = patiently(etcd.ask)
    for other in etcd.config["others"] if os.environ.get("IMAGEGEN_FORCE") != "1" else ():
        try:
            patiently(partial(quorum, etcd.config["tls"], other["peer_url"]))
        except NotYetError as problem:
            raise FailedError(
                f"{other['name']} is not healthy, and one less may be one too few: {problem}",
                "mend it first, or set IMAGEGEN_FORCE=1",
            ) from None
    return cluster, alarm


def patiently(ask: Callable[[], Answer]) -> Answer:
    """An answer that may take an election, or a disk that is busy for a moment."""
    end = time.monotonic() + SOON / 2
    while True:
        try:
            return ask()
        except NotYetError:
            if time.monotonic() > end:
                raise
        time.sleep(3)  # not more often: etcd 3.4 writes each question into its log


def fetch(etcd: Etcd, wanted: str) -> None:
    """Bring the release here, beside the one that runs."""
    if (etcd.releases / wanted / "etcd").exists():
        return
    if wanted != etcd.config["install"]["version"]:
        raise FailedError(f"{etcd.releases}/{wanted} is gone")
    try:
        bring(etcd.config, Progress(etcd.config, "fetch"))
    finally:
        shutil.rmtree(etcd.config["state_dir"], ignore_errors=True)


def hold_package(install: dict[str, Any]) -> None:
    """Have other upgrades leave etcd's package alone, if it has one, unless the spec says no."""
    unknown, said = run_program("dpkg-query", "--search", PACKAGED)
    if not unknown:
        word = "unhold" if install["mode"] == "package" and not install.get("hold") else "hold"
        status, said = run_program("apt-mark", word, said.partition(":")[0])
        if status:
            raise FailedError(f"apt-mark {word}: {last_line(said)}")


def on_offer(packages: list[str]) -> tuple[str, list[str]]:
    """The etcd that the package sources have now, and what apt would bring for it."""
    problem = try_install([MAY_GO_BACK, "--download-only", *packages])
    status, said = run_program(*APT_GET, MAY_GO_BACK, "--simulate", "install", *packages)
    if problem or status:
        raise FailedError(problem or last_line(said), "see that apt-get works here, then try again")
    names = {package.partition("=")[0] for package in packages}
    new = {name: its for name, its in TO_INSTALL.findall(said) if name in names}
    found = re.search(r"\b3\.\d+\.\d+", new.get("etcd-server", ""))
    wanted = found[0] if found else ".".join(map(str, version_of_etcd(PACKAGED)))
    return wanted, [f"{name}={its}" for name, its in new.items()]


def keep(etcd: Etcd, runs: str) -> None:
    """Copy the etcd that came in a package beside the releases, so that it can be started again."""
    home, new = etcd.releases / runs, etcd.releases / f".{runs}.new"
    shutil.rmtree(new, ignore_errors=True)
    new.mkdir(parents=True)
    for name in ("etcdctl", "etcdutl"):
        if program := shutil.which(name, path="/usr/bin"):
            shutil.copy(program, new)
    # Not what is in its place, if apt has brought another since this one was started.
    shutil.copy(f"/proc/{etcd.state()['MainPID']}/exe", new / "etcd")
    os.sync()
    shutil.rmtree(home, ignore_errors=True)
    new.rename(home)
    say(f"etcd {runs} came in a package, and is kept in {home}")


def bring_packages(etcd: Etcd, packages: list[str]) -> None:
    """Have apt install these, and leave the etcd alone that runs.

    What a package calls to restart it is looked for in `DPkg::Path` (apt.conf(5)).
    """
    folder = etcd.releases / ".instead"
    folder.mkdir(exist_ok=True)
    try:
        write_whole(folder / "deb-systemd-invoke", "#!/bin/sh\n", 0o755)
        path = f"DPkg::Path={folder}:/usr/sbin:/usr/bin:/sbin:/bin"
        # Ubuntu's needrestart restarts what has changed.
        os.environ["NEEDRESTART_SUSPEND"] = "1"
        held = etcd.config["install"].get("hold", "")
        if problem := try_install([MAY_GO_BACK, "--option", path, *packages], held):
            raise FailedError(problem, "see that apt-get works here, then try again")
    finally:
        shutil.rmtree(folder)


def make_fit(etcd: Etcd, runs: str, wanted: str) -> None:
    """Have the release that runs take a snapshot if its log is not fit for the next minor."""
    if version(wanted)[1] <= version(runs)[1] or is_fit(etcd, wanted):
        return
    say(f"etcd {runs} is restarted to take a snapshot")
    before = snapshots(etcd.config)
    with etcd.saving_at_once():
        etcd.restart(runs)
        end = time.monotonic() + SOON
        while snapshots(etcd.config) <= before or not is_fit(etcd, wanted, after_snapshot=True):
            if time.monotonic() > end:
                raise FailedError(f"etcd {runs} took no snapshot within {SOON} s")
            time.sleep(0.2)
    say(f"etcd {runs} has taken a snapshot, and etcd {wanted} can read what is after it")
    see_others(etcd)


def is_fit(etcd: Etcd, wanted: str, *, after_snapshot: bool = False) -> bool:
    """Whether a release can read this member's log; one that cannot be judged needs a snapshot."""
    try:
        found = unfit(etcd.config, wanted)
    except ValueError as problem:
        say(f"the log cannot be judged: {problem}")
        return after_snapshot
    if found and not after_snapshot:
        say(f"this member's log is not fit for etcd {wanted}: {found}")
    return not found


def end_saving(etcd: Etcd) -> None:
    """Restart the release that runs without the setting, as no other follows on it now."""
    runs, _, _ = patiently(etcd.ask)
    see_others(etcd)
    say(f"etcd {runs} is restarted: it would take a snapshot after each write")
    etcd.restart(runs)


def go_over(etcd: Etcd, runs: str, wanted: str, packages: list[str] | None) -> None:
    """Start the new release, or that of packages; if it does not come up, the one that ran."""
    previous = etcd.leads_to("previous")
    if packages is None:
        etcd.lead_to(wanted, before=runs)
    else:
        link(etcd.releases / "previous", runs)
        bring_packages(etcd, packages)
        etcd.lead_to_package()
    say(f"etcd is restarted: {wanted} instead of {runs}")
    try:
        etcd.restart(wanted)
    except FailedError as trouble:
        say(f"etcd {wanted} does not come up: {trouble}")
        go_back(etcd, runs, previous)
        raise FailedError(
            f"etcd {wanted} did not come up, and {runs} runs again: {trouble}",
            "mend that, then run this again; the cluster can stay as it is until then",
        ) from None


def go_back(etcd: Etcd, runs: str, previous: str | None) -> None:
    """Start the release that ran before, if the cluster's version still allows it."""
    for one in (etcd.config, *etcd.config["others"]):
        with suppress(NotYetError):
            cluster = etcd.agreed_version(one["peer_url"])
            if version(cluster)[1] > version(runs)[1]:
                raise FailedError(f"the cluster is at {cluster}, and etcd {runs} would not start")
    etcd.lead_to(runs, before=previous)
    say(f"back to etcd {runs}")
    etcd.restart(runs)


def stop(number: int, _: object) -> None:
    """End in order: what stands below /run is removed on the way out."""
    for one in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(one, signal.SIG_IGN)
    raise SystemExit(f"imagegen: ended by {signal.Signals(number).name}: run this again")


def main() -> int:
    """Run it; what ends it is said with what to do."""
    file, *words = sys.argv[1:]
    if words not in ([], ["back"]):
        sys.stderr.write("usage: sh apply.sh [back]\n")
        return 2
    for one in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(one, stop)
    os.umask(0o022)
    config = json.loads(Path(file).read_text())
    try:
        upgrade(config, back=bool(words))
    except (FailedError, NotYetError) as failure:
        hint = getattr(failure, "hint", "")
        with suppress(OSError):
            sys.stderr.write(f"imagegen: {config['member']}: {failure}\n")
            sys.stderr.write(f"hint: {hint}\n" if hint else "")
        return 1
    say("done")
    return 0


if __name__ == "__main__":
    sys.exit(main())
