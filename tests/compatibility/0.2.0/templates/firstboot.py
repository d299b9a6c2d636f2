#!/usr/bin/python3
"""First boot of one etcd member: from a fresh machine to a healthy member of its cluster.

    firstboot run           imagegen-firstboot.service: install, hand over keys, start, follow
    firstboot start-check   ExecCondition of etcd.service: may etcd start as things are?
    firstboot fetch         for an upgrade: bring a release here, beside the one that runs
    firstboot without NAME  at a member that waits: NAME's machine will not come, go on without it

All read /etc/imagegen/member.json and keep result.json, which says how far
this member has come. ``run`` is idempotent: at the next boot it continues
where it stopped, until the member is healthy or refused. Standard library
only, Python 3.10 or newer: it runs on the guest, where nothing else is sure.

When an empty data directory may start
======================================

The danger. A member that has lost its disk must not come back under its old
ID: it has forgotten what it acknowledged, and its vote can make a quorum in
which an acknowledged write is gone while every health check is green. etcd
asks its peers whether it was started before, but when none answers it starts.

The rule. Whose data directory is empty says "no data here" on its peer port,
whether it waits or is refused, until it starts etcd. It starts etcd when, since
this process began to ask, one of these was heard over mutually authenticated TLS:

  1. A quorum. One other member has answered what only a quorum can answer and
     then, over the same connection, listed this member without client URLs.
     (Each member publishes its client URLs as it starts.)
  2. Everybody, if this is a member of the bootstrap and ``bootstrap_until`` has
     not passed. At the address of each other member somebody has said "no data
     here", or an etcd whose list of members has stood for SETTLE_TIME and does not
     show this one as started.

Any list that shows this member as started refuses it for good; so does a quorum's
that has no entry for it: it was removed. A member that came into a running cluster
(``initial_cluster_state`` is existing) has rule 1 alone.

Why it is safe. A write was acknowledged by a quorum Q, when the publications of
all in Q were committed. An append carries the leader's commit index, and etcd
writes both in one sync: each member of Q knows durably that those publications
are committed, and lists them again after a restart, without a leader, once its
list has settled. Let a member of Q come back empty. By rule 1 the read began
after the question, so the list that follows has its publication: refused. By
rule 2, at most f disks are lost, its own among them, and Q has f + 1 members or
more: one of them kept its disk, cannot say "no data", and must be heard: refused.
So whoever starts empty was not in Q, and every later quorum has a member of Q.

Why nobody waits for ever. Who is up and empty answers, the refused too; who has
data runs etcd, which lists members on its peer port before it has a quorum. An
answer never lapses, for nothing this member could have done since would change it.

The price. A new cluster forms once each of its members has been heard. For a
machine that will not come there is the operator's word, ``without NAME``. It
counts as NAME's "no data here" for the process that waits at that moment, is not
stored, and is not taken where somebody knows that NAME has started.

What it cannot see. A write proposed before the publication of a member whose disk
then counted for it, if that disk is lost. A copy of a member's disk that starts
while the original is off, or has its MAC address too. More lost disks than the cluster bears.
The seed of a founder from before the cluster grew, once more of the old members
are lost than the old size bears: hence ``bootstrap_until``. A cluster of one, whose
whole machine is made anew before that date.

tests/first_boot/test_rule.py explores all of this with the functions below.
"""

from __future__ import annotations

import fcntl
import json
import os
import sys
import time
from pathlib import Path

# Every start of etcd passes through here, so what only a first boot needs (ssl,
# http, subprocess, ...) is imported where it is used, and typing not at all.
TYPE_CHECKING = False
if TYPE_CHECKING:
    import socket
    import ssl
    from collections.abc import Callable, Iterable, Iterator
    from http.client import HTTPConnection
    from io import BufferedWriter
    from queue import SimpleQueue
    from typing import Any

CONFIG = "/etc/imagegen/member.json"
# Of an ExecCondition: 1 to 254 end it there, 255 is a failure that is tried again.
REFUSED, FAILED = 1, 255
ANSWER_TIMEOUT = 10  # seconds; an emulated machine takes some of them for one handshake
SETTLE_TIME = 10
ASK_EVERY = 2
LINGER = 2 * ASK_EVERY
CALLERS = 64  # connections to the peer port at once; five other members hold some ten
UNIT = "imagegen-firstboot.service"
LARGEST, LONGEST = 1 << 28, 3600  # bytes and seconds of a download; etcd's have some 25 MB
OPERATOR = "run/imagegen-without"  # what the operator says, until the next power cut at most


class FailedError(Exception):
    """This boot ends here, with a reason and what the operator can do; the next one tries again."""

    def __init__(self, reason: str, hint: str = "") -> None:
        super().__init__(reason)
        self.hint = hint


class RefusedError(FailedError):
    """This member must not start with what it has, now or at a later boot."""


class StrangeDataError(FailedError):
    """This member must not start with the data that are here, or not beside their other owner."""


class LaterError(Exception):
    """Nothing to do until something appears; a path unit waits for it and starts ``run`` again."""

    def __init__(self, reason: str, hint: str, unit: str) -> None:
        super().__init__(reason)
        self.hint, self.unit = hint, unit


class NotYetError(Exception):
    """What we wait for has not happened, and why."""


class LostError(FailedError):
    """A power cut took what cloud-init wrote, which does it again as long as no result is kept."""


class Progress:
    """How far this member has come: result.json, and one line for each change."""

    def __init__(self, config: dict[str, Any], step: str) -> None:
        self.config = config
        self.path = Path(config["state_dir"], "result.json")
        self.finished = Path(config["finished"])
        self.path.parent.mkdir(parents=True, exist_ok=True)
        self.seconds: dict[str, float] = {}
        self.spent_before: dict[str, float] = self.read().get("seconds", {})
        self.step, self.began = step, time.monotonic()
        self.told: tuple[Any, ...] = ()

    def enter(self, step: str) -> None:
        """Begin the next step."""
        self._count_seconds()
        self.step, self.began = step, time.monotonic()

    def read(self) -> dict[str, Any]:
        """Read the result so far; that of an earlier instance is none of ours."""
        try:
            result: dict[str, Any] = json.loads(self.path.read_text())
        except (FileNotFoundError, ValueError):
            return {}
        return result if result.get("instance_id") == self.config["instance_id"] else {}

    def report(
        self, state: str, reason: str, hint: str = "", *, final: bool = False, **facts: Any
    ) -> None:
        """Record where things stand, and say so if that is a change.

        ``run`` and ``start-check`` share one result. Once this member is healthy it
        stays, unless it comes to be refused, and ``run`` is skipped from the next boot
        on. Once refused it stays so until the start check, which looks anew at each
        start, says something else, or there is data again (``final``).
        """
        news, told = (state, self.step, reason), self.told
        try:
            with Path(self.path.parent, "lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                before = self.read()
                is_settled = before.get("state") == "refused" and self.step != "start-check"
                if not final and (is_settled or (self.finished.exists() and state != "refused")):
                    return
                self._write(before, {"state": state, "reason": reason, "hint": hint, **facts})
                if state == "healthy":
                    write_whole(self.finished, f"{state}\n")
                elif final:
                    self.finished.unlink(missing_ok=True)
            told = tuple(map(before.get, ("state", "step", "reason")))
        except OSError:
            pass  # the disk may be full, which `reason` may be about
        self.told = news
        if news != told:
            self.say(state, reason, hint)

    def _write(self, before: dict[str, Any], news: dict[str, Any]) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        self._count_seconds()
        identity = ("instance_id", "cluster", "cluster_id", "member", "member_id")
        result = {
            **{key: self.config[key] for key in identity},
            "started_at": before.get("started_at", now),
            "updated_at": now,
            "step": self.step,
            **news,
            "seconds": {**before.get("seconds", {}), **self.seconds},
        }
        write_whole(self.path, json.dumps(result, indent=2) + "\n")

    def _count_seconds(self) -> None:
        """Add up what a step has cost over all boots: a repeated step is quick and says little."""
        spent = self.spent_before.get(self.step, 0) + time.monotonic() - self.began
        self.seconds[self.step] = round(spent, 1)

    def say(self, state: str, reason: str, hint: str = "") -> None:
        """Print a line."""
        line = f"{self.config['member']}: {state}: {self.step}: {reason}"
        tell(f"{line} ({hint})" if hint else line, self.config["console"])


def tell(line: str, console: str = "/dev/console") -> None:
    """Print a line, to the journal and on the console."""
    sys.stderr.write(f"imagegen: {line}\n")
    try:
        # Without blocking: a serial line nobody reads must not hold up the boot.
        flags = os.O_WRONLY | os.O_APPEND | os.O_NOCTTY | os.O_NONBLOCK
        with open(os.open(console, flags), "wb", buffering=0) as file:  # noqa: PTH123 - Path.open knows no flags
            file.write(f"imagegen: {line}\n".encode())
    except OSError:
        pass  # the journal has the line


def run(config: dict[str, Any], progress: Progress) -> None:
    """Bring this member from wherever it is to healthy, or learn that it is refused."""
    if progress.finished.exists():
        return
    if is_refused(config, progress):
        answer_until_there_is_data(config, progress)
    if not progress.read():
        keep_files(config, progress)
    progress.report("waiting", "first boot begins")
    outlive_seed(config)
    steps = {
        "address": wait_for_addresses,
        "clock": wait_for_clock,
        "install": install,
        # Before anything is made in the data directory, or it is made on the root disk.
        # Of what this member does not need, its program has not even the code.
        "data_disk": prepare_data_disk if config["data_disk"] else None,
        "keys": take_keys if config["keys"]["secrets"] != "embed" else None,
        "snapshot": take_snapshot if config["snapshot"] else None,
        "hand_over": hand_over,
        "start": start,
        "follow": follow,
    }
    for name, step in steps.items():
        progress.enter(name)
        try:
            if step:
                step(config, progress)
        except LaterError as later:
            progress.report("waiting", str(later), later.hint)
            systemctl("start", "--no-block", later.unit)
            return


def is_refused(config: dict[str, Any], progress: Progress) -> bool:
    """Whether this member was refused for its empty data directory; that shuts the gate."""
    return progress.read().get("state") == "refused" and not Path(config["gate"]).exists()


def answer_until_there_is_data(config: dict[str, Any], progress: Progress) -> None:
    """Go on saying "no data here" while refused: others may need to hear it before they start."""
    port = PeerPort(config, refused=progress.read()["reason"])
    while not has_data(config):
        port.open()
        time.sleep(ASK_EVERY)
    progress.report("waiting", f"there is data in {config['data_dir']} again", final=True)
    begin_anew()


def begin_anew() -> None:
    """Forget all that was heard, and free the port for etcd."""
    os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - this very program


def keep_files(config: dict[str, Any], progress: Progress) -> None:
    """Have what cloud-init wrote on the disk, whole, before anything is built on it.

    It does not sync: for half a minute a power cut leaves files of no bytes, beside
    marks that they are written. Until there is a result, the ``bootcmd`` of user-data
    removes those marks at each boot.

    Raises:
        LostError: a file is empty, or ends where a page of the disk's cache does.
    """
    import hashlib

    os.sync()
    for path, digest in config.get("files", {}).items():
        file = root(config, path.lstrip("/"))
        data = file.read_bytes() if file.exists() else b""
        if hashlib.sha256(data).hexdigest().startswith(digest):
            continue
        if len(data) % 4096 == 0 or b"\0" in data:
            raise LostError(
                f"{path} has {len(data)} bytes, and other ones than the seed brought: "
                "the power went before it was on the disk",
                "reboot with the seed attached, and cloud-init writes it again",
            )
        progress.say("waiting", f"{path} is not as the seed brought it; first boot goes on")


def outlive_seed(config: dict[str, Any]) -> None:
    """Have cloud-init do nothing at a later boot at which the seed is gone.

    It uses the first of two datasources without a look if the second is None,
    as some images list them. Without its seed it would then take this machine
    for a new one, and make new host keys and the default network of it
    (canonical/cloud-init#3777). Of two real ones it looks for each, and stays
    off if it finds none.
    """
    if seed_is_a_disk(config):
        listing = root(config, "etc/cloud/cloud.cfg.d/99-imagegen.cfg")
        write_whole(listing, "datasource_list: [ NoCloud, ConfigDrive ]\n")


def seed_is_a_disk(config: dict[str, Any]) -> bool:
    """Whether cloud-init found its documents on something that can be detached."""
    source = root(config, "var/lib/cloud/instance/datasource")
    found = source.read_text() if source.exists() else ""
    return "DataSourceNoCloud" in found and "/dev/" in found


def root(config: dict[str, Any], path: str) -> Path:
    """A path of the machine's own; a test has a root of its own."""
    return Path(config.get("root", "/"), path)


def wait_for_addresses(config: dict[str, Any], progress: Progress) -> None:
    """Wait until each advertised address is on an interface: etcd binds to them."""
    while missing := [address for address in config["addresses"] if not can_bind(address)]:
        found = " ".join(run_program("ip", "-brief", "address")[1].split())
        progress.report(
            "waiting",
            f"{', '.join(missing)} is on no interface; found: {found}",
            "compare network-config with the machine's network cards (MAC addresses)",
        )
        time.sleep(ASK_EVERY)


def can_bind(address: str) -> bool:
    """Whether the address is there for use; an IPv6 address still being probed is not."""
    import socket

    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def wait_for_clock(config: dict[str, Any], progress: Progress) -> None:
    """Wait until the certificates are valid: before that every peer refuses them.

    A quiet network may have no NTP; its clocks are usually right anyway, and
    certificates are backdated, so this rarely waits.
    """
    not_before = seconds_of(config["not_before"])
    while time.time() < not_before:
        now = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime())
        reason = f"the clock says {now}, the certificates begin at {config['not_before']}"
        progress.report("waiting", reason, "set the clock of this machine or its host")
        time.sleep(ASK_EVERY)


def install(config: dict[str, Any], progress: Progress) -> None:
    """Install the packages, however long the mirror is away, or check what the image brought."""
    import shutil

    wanted = config["install"]
    packages, held = wanted["packages"], wanted.get("hold", "")
    if packages and not is_installed(packages, held):
        # Not what is there: apt would upgrade it, and so restart etcd.
        missing = [package for package in packages if not is_installed([package])] or packages
        progress.report("installing", " ".join(missing))
        until_done(lambda: try_install(missing, held), progress)
    if wanted.get("files"):
        bring(config, progress)
        switch(config)
    if not shutil.which("etcd"):
        raise FailedError(
            f"etcd is not installed{image_record(config)}",
            "use an image that has it, or let the first boot install it",
        )
    if (3, 5, 0) <= version_of_etcd() <= (3, 5, 2):
        raise FailedError(
            f"etcd 3.5.0 to 3.5.2 corrupt data{image_record(config)}", "use 3.5.3 or newer"
        )
    minimum = wanted["minimum_version"]
    if minimum and version_of_etcd() < version(minimum):
        found = ".".join(map(str, version_of_etcd()))
        raise FailedError(
            f"etcd {found} is older than {minimum}{image_record(config)}",
            "use a newer image or release",
        )


def until_done(do: Callable[[], str], progress: Progress) -> None:
    """Repeat what returns what went wrong, until nothing does."""
    for pause in backoff(5, 60):
        problem = do()
        if not problem:
            break
        progress.report("installing", problem, "tried again until it works")
        time.sleep(pause)


def image_record(config: dict[str, Any]) -> str:
    """Name the golden image this machine was made from, for a reason; empty if it was none."""
    record = root(config, "etc/imagegen-image.json")
    return f" ({record}: {' '.join(record.read_text().split())})" if record.exists() else ""


# part packages: where apt is asked, for names or files

APT_GET = (
    *("apt-get", "--assume-yes", "--no-install-recommends"),
    # What is held gives way to the version that is asked for by name.
    "--allow-change-held-packages",
    # Our files may be there before the package; dpkg would stop and ask which to keep.
    *("-o", "Dpkg::Options::=--force-confold"),
    *("-o", "DPkg::Lock::Timeout=600", "-o", "Acquire::Retries=3"),
)


def is_installed(packages: list[str], held: str = "") -> bool:
    """Whether dpkg has them all, in the version that is pinned (``name=version``) if one is."""
    form = "${db:Status-Status} ${Package} ${Package}=${Version} ${db:Status-Want}\n"
    names = [package.partition("=")[0] for package in packages]
    _, listing = run_program("dpkg-query", "--show", f"--showformat={form}", *names)
    lines = [line.split() for line in listing.splitlines() if line.startswith("installed ")]
    known = {word for line in lines for word in line[1:]}
    return set(packages) <= known and (not held or "hold" in known)


def try_install(packages: list[str], held: str = "") -> str:
    """Install once, names or files; returns what went wrong, in apt's words.

    apt then leaves the one alone that is to be held: to upgrade etcd's restarts etcd, and
    machines left to themselves do so within the same hour.

    Names always after an update: an image's lists are mostly empty, and when they
    are not they are as old as the image, so that an install from them ends in
    a file the mirror no longer has, or in yesterday's security hole. Not of
    translated descriptions, which are two fifths of what would be fetched.
    """
    import re

    updated = ""
    if packages[0][0] != "/":
        _, updated = run_program(*APT_GET, "-o", "Acquire::Languages=none", "update")
    status, installed = run_program(*APT_GET, "install", *packages)
    if status and "dpkg --configure -a" in installed:
        # A power cut in the middle of an earlier try; apt does nothing before this.
        run_program("dpkg", "--force-confold", "--configure", "-a")
        status, installed = run_program(*APT_GET, "install", *packages)
    if held and not status:
        status, installed = run_program("apt-mark", "hold", held)
    if not status:
        return ""
    sys.stderr.write(updated + installed)
    lines = [*updated.splitlines(), *installed.splitlines()]
    problems = [line for line in dict.fromkeys(lines) if line.startswith(("E: ", "W: "))]
    told = "; ".join([*problems[:1], *problems[1:][-1:]]) or f"apt-get: exit status {status}"
    # A mirror's address may hold a password.
    return re.sub(r"//[^/\s]*@", "//", told)


# end of part packages


def version_of_etcd(program: str = "etcd") -> tuple[int, ...]:
    """Ask an etcd, that on PATH unless told otherwise."""
    try:
        _, said = run_program(program, "--version")
        said = said.partition("\n")[0]  # etcd Version: 3.4.23
        return version(said.rpartition(" ")[2])
    except (OSError, ValueError) as problem:
        said = getattr(problem, "strerror", None) or f"it says {said!r}"
        raise FailedError(f"{program} --version: {said}", "is it made for this CPU?") from None


def version(text: str) -> tuple[int, ...]:
    """Make ``3.4.23`` or ``3.6.0-rc.1`` comparable."""
    return tuple(int(part) for part in text.partition("-")[0].split("."))


# part release: what only install.mode release and bundle need


def bring(config: dict[str, Any], progress: Progress) -> None:
    """Have what the seed pins, by its digests: a release unpacked, or packages installed."""
    wanted = config["install"]
    machine = os.uname().machine
    cpu = {"x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine)
    ours = [file for file in wanted["files"] if file["architecture"] in (cpu, "all")]
    if cpu not in [file["architecture"] for file in ours]:
        there = ", ".join(file["name"] for file in wanted["files"])
        raise FailedError(f"this machine is {cpu}; there is only {there}", "pin one for it")
    folder = Path(config["state_dir"], "bundle")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if wanted["version"]:
        if not root(config, f"opt/etcd/{wanted['version']}").exists():
            unpack(config, obtain(ours[0], config, progress, folder))
    elif not is_installed([file["package"] for file in ours], wanted.get("hold", "")):
        files = [str(obtain(file, config, progress, folder)) for file in ours]
        progress.report("installing", " ".join(file["package"] for file in ours))
        if problem := try_install(files, wanted.get("hold", "")):
            raise FailedError(problem, "the bundle has to hold all that the image lacks")
    for file in folder.iterdir():
        file.unlink()


def obtain(file: dict[str, Any], config: dict[str, Any], progress: Progress, folder: Path) -> Path:
    """Copy a file from where it is, however long it is not there, and take no other."""
    path = Path(folder, file["name"])
    source = file.get("url") or f"a disc labelled {' or '.join(config['install']['discs'])}"
    progress.report("installing", f"{path.name} from {source}")
    until_done(
        lambda: download(file, path) if "url" in file else copy_from_discs(path, config),
        progress,
    )
    if (found := digest_of(path)) != file["sha256"]:
        size = path.stat().st_size
        path.unlink()
        raise FailedError(
            f"{path.name} has SHA-256 {found} ({size} bytes), not {file['sha256']}",
            "put the right one there",
        )
    return path


def download(file: dict[str, Any], path: Path) -> str:
    """Download once; returns what went wrong, with nothing left of it."""
    from http.client import HTTPException
    from urllib.request import ProxyHandler, build_opener

    # Without one, whatever the environment says.
    proxy = dict.fromkeys(("http", "https"), file["proxy"]) if file.get("proxy") else None
    problem, end = "", time.monotonic() + LONGEST
    try:
        opened = build_opener(ProxyHandler(proxy)).open(file["url"], timeout=60)
        with opened as answer, path.open("wb") as copy:
            while not problem and (piece := answer.read1(1 << 20)):
                copy.write(piece)
                if copy.tell() > LARGEST or time.monotonic() > end:
                    problem = f"does not end: {copy.tell()} bytes so far"
            expected = int(answer.headers.get("Content-Length") or copy.tell())
            if not problem and copy.tell() != expected:
                problem = f"cut off after {copy.tell()} of {expected} bytes"
    except (OSError, HTTPException) as error:
        problem = str(error)
    if problem:
        path.unlink(missing_ok=True)
        return f"{path.name}: {problem}"
    return ""


def copy_from_discs(path: Path, config: dict[str, Any]) -> str:
    """Copy from the first disc that has it; or say why there is none."""
    problem = f"{path.name}: no disc labelled {' or '.join(config['install']['discs'])}"
    for label in config["install"]["discs"]:
        disk = root(config, f"dev/disk/by-label/{label}")
        if disk.exists():
            problem = copy_from_disk(disk, path, Path(config["state_dir"], "disk"))
            if not problem:
                break
            problem = f"{path.name}: {problem}"
    return problem


def unpack(config: dict[str, Any], path: Path) -> None:
    """Put a release beside the others, whole or not at all, once its etcd says it is the one."""
    import shutil
    import tarfile
    import zlib

    home = root(config, f"opt/etcd/{config['install']['version']}")
    new = home.with_name(f".{home.name}.new")
    shutil.rmtree(new, ignore_errors=True)
    new.mkdir(parents=True)
    top = path.name.removesuffix(".tar.gz")
    names = [f"{top}/{name}" for name in ("etcd", "etcdctl", "etcdutl")]
    try:
        with tarfile.open(path, "r|gz") as archive:
            for member in archive:
                if member.name in names and (data := archive.extractfile(member)):
                    program = Path(new, Path(member.name).name)
                    with program.open("wb") as copy:
                        shutil.copyfileobj(data, copy)
                    program.chmod(0o755)
    except (tarfile.TarError, EOFError, OSError, zlib.error) as problem:
        raise FailedError(f"cannot unpack {path.name}: {problem}") from problem
    if not Path(new, "etcd").exists():
        raise FailedError(f"{path.name} holds no {names[0]}")
    if (found := version_of_etcd(f"{new}/etcd")) != version(home.name):
        raise FailedError(f"{path.name} holds etcd {'.'.join(map(str, found))}")
    os.sync()
    new.replace(home)


def switch(config: dict[str, Any]) -> None:
    """Make the release the one that is called, by one rename; and a user for it."""
    import pwd

    release, owner = config["install"]["version"], config["owner"]
    if not release:
        return
    try:
        pwd.getpwnam(owner)
    except KeyError:
        home = ("--home-dir", "/var/lib/etcd", "--shell", "/usr/sbin/nologin")
        status, said = run_program("useradd", "--system", "--user-group", *home, owner)
        if status:
            raise FailedError(f"useradd: {last_line(said)}") from None
    current = root(config, "opt/etcd/current")
    link(current, release)
    for program in current.iterdir():
        link(
            root(config, f"usr/local/bin/{program.name}"),
            f"../../../opt/etcd/current/{program.name}",
        )


def link(path: Path, target: str) -> None:
    """Make a link of that name, in place of whatever has it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(f".{path.name}.new")
    new.unlink(missing_ok=True)
    new.symlink_to(target)
    new.replace(path)


# end of part release


# part data_disk: for a disk of the data's own


def prepare_data_disk(config: dict[str, Any], progress: Progress) -> None:
    """Format the disk if it is blank, and mount it. Anything else on it is not ours to touch."""
    disk = config["data_disk"]
    device, label = disk["device"], disk["label"]
    while not Path(device).exists():
        progress.report("waiting", f"data disk {device} is missing", "attach it")
        time.sleep(ASK_EVERY)
    status, listing = run_program("wipefs", "--no-act", "--json", device)
    if status:
        raise FailedError(f"cannot read {device}: {last_line(listing)}")
    # wipefs prints nothing at all, not even JSON, about a device without any.
    signatures = json.loads(listing)["signatures"] if listing.strip() else []
    mkfs = f"mkfs.{disk['filesystem']}", "-q", "-L", label, device
    # Stays if the power goes meanwhile: the disk is not blank any more then, and still ours.
    begun = Path(config["state_dir"], "formatting")
    if not signatures and (begun.exists() or is_zero(Path(device))):
        progress.report("starting", f"formatting {device}")
        begun.touch()
        os.sync()
        status, said = run_program(*mkfs)
        begun.unlink()
        if status:
            raise FailedError(f"cannot format {device}: {last_line(said)}")
    elif [(s["type"], s["label"]) for s in signatures] != [(disk["filesystem"], label)]:
        found = ", ".join(f"{s['type']} {s['label'] or ''}".strip() for s in signatures)
        raise FailedError(
            f"{device} is not blank and no {disk['filesystem']} labelled {label}: "
            f"{found or 'data without a signature'}",
            "attach the right disk, or, if nobody needs what is on it: "
            f"wipefs --all {device} && {' '.join(mkfs)}",
        )
    begun.unlink(missing_ok=True)
    systemctl("start", disk["unit"])


def is_zero(device: Path) -> bool:
    """Whether there is nothing on a disk, by its first MiB and one in each sixteenth of it."""
    with device.open("rb") as disk:
        size = disk.seek(0, os.SEEK_END)
        for place in range(0, size, size // 16 + 1):
            disk.seek(place)
            if disk.read(1 << 20).strip(b"\0"):
                return False
    return True


# end of part data_disk


# part keys: for those that come apart from user-data


def take_keys(config: dict[str, Any], progress: Progress) -> None:
    """Wait for the private keys where user-data did not bring them.

    They come on a disk, or somebody puts them in place. No key is taken that
    does not belong to the certificate that came in user-data.
    """
    keys, tls = config["keys"], config["tls"]
    pairs = [(tls[f"{role}_cert"], Path(tls[f"{role}_key"])) for role in ("client", "peer")]
    disk = keys["disk"] and root(config, f"dev/disk/by-label/{keys['disk']}")
    while problem := trouble_with_keys(pairs):
        if disk and disk.exists():
            problem = keys_from_disk(disk, pairs, Path(config["state_dir"], "keys"))
            if not problem:
                hint = "the disk is not needed any more: detach it and delete it, it holds keys"
                progress.report("starting", f"private keys taken from {disk.name}", hint)
                break
        elif disk or not any(key.exists() for _, key in pairs):
            missing = f"disk labelled {disk.name}" if disk else f"{pairs[0][1]}"
            hint = "attach this member's keys.iso" if disk else "put its files there, as root"
            raise LaterError(f"private keys: no {missing} yet", hint, keys["unit"])
        progress.report("waiting", f"private keys: {problem}", "looked at again until they fit")
        time.sleep(ASK_EVERY)
    systemctl("stop", keys["unit"])


def trouble_with_keys(pairs: list[tuple[str, Path]]) -> str:
    """Why a certificate and the key that is to belong to it will not do; empty if all do."""
    import ssl

    for certificate, key in pairs:
        if not key.exists():
            return f"{key} is missing"
        try:
            # Without a password OpenSSL would ask for one.
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(certificate, key, password="")
        except OSError as problem:  # ssl.SSLError is one
            return f"{key} does not belong to {certificate}: {describe(problem)}"
    return ""


def keys_from_disk(disk: Path, pairs: list[tuple[str, Path]], mount_point: Path) -> str:
    """Copy the keys on a disk into place if they fit; or say why not."""
    if problem := mount(disk, mount_point):
        return problem
    try:
        found = [(certificate, Path(mount_point, key.name)) for certificate, key in pairs]
        problem = trouble_with_keys(found)
        for (_, key), (_, copy) in zip(pairs, () if problem else found, strict=False):
            write_whole(key, copy.read_text(), 0o600)
        return problem
    finally:
        run_program("umount", str(mount_point))


# end of part keys


# part snapshot: for a cluster that begins with one


def take_snapshot(config: dict[str, Any], progress: Progress) -> None:
    """Wait for the snapshot this cluster begins with; no other file will do."""
    snapshot = config["snapshot"]
    if has_data(config):
        return
    file, disk = Path(snapshot["file"]), None
    if snapshot["disk"]:
        disk = root(config, f"dev/disk/by-label/{snapshot['disk']}")
    while not file.exists() or digest_of(file) != snapshot["sha256"]:
        if disk and disk.exists():
            problem = copy_from_disk(disk, file, Path(config["state_dir"], "disk"))
        else:
            problem = f"no disk labelled {disk.name}" if disk else f"no {file}"
        if file.exists() and digest_of(file) != snapshot["sha256"]:
            problem = f"{file} is not the one with SHA-256 {snapshot['sha256']}"
        if problem:
            hint = "attach snapshot.iso" if disk else "put it there, as root"
            progress.report("waiting", f"snapshot: {problem}", f"{hint}; looked for until it fits")
            time.sleep(ASK_EVERY)


# end of part snapshot


# part discs: for whatever comes on one


def mount(disk: Path, mount_point: Path) -> str:
    """Mount a disk to read files from it, whatever else is on it; returns what went wrong."""
    mount_point.mkdir(mode=0o700, exist_ok=True)
    options = "ro,nosuid,nodev,noexec"
    status, said = run_program("mount", "-o", options, str(disk), str(mount_point))
    return f"cannot mount {disk.name}: {last_line(said)}" if status else ""


# end of part discs


# part copies: for what is large, and known by its digest


def copy_from_disk(disk: Path, file: Path, mount_point: Path) -> str:
    """Copy the snapshot that a disk brings, or say why not."""
    import shutil

    if problem := mount(disk, mount_point):
        return problem
    new, source = file.with_name(f".{file.name}.new"), Path(mount_point, file.name)
    try:
        if not source.is_file():
            return f"cannot copy it from {disk.name}: No such file"
        new.unlink(missing_ok=True)
        size, room = source.stat().st_size, shutil.disk_usage(file.parent).free
        if size > room:
            return f"it has {size} bytes on {disk.name}, and {file.parent} has room for {room}"
        new.touch(mode=0o600)
        shutil.copyfile(source, new)
        new.replace(file)
    except OSError as error:
        return f"cannot copy it from {disk.name}: {error.strerror}"
    finally:
        new.unlink(missing_ok=True)
        run_program("umount", str(mount_point))
    return ""


def digest_of(file: Path) -> str:
    """SHA-256 of a file."""
    import hashlib

    digest = hashlib.sha256()
    with file.open("rb") as data:
        while piece := data.read(1 << 20):
            digest.update(piece)
    return digest.hexdigest()


# end of part copies


def has_data(config: dict[str, Any]) -> bool:
    """Whether etcd has ever started here: it has a log then."""
    return bool(log_files(config))


def has_lost_its_log(config: dict[str, Any]) -> bool:
    """Whether etcd's database is there without its log; with a new one it would drop writes."""
    data = Path(config["data_dir"])
    database = Path(data, "member/snap/db")
    if not database.exists() or Path(data, "restored").exists():  # `restore` was cut off
        return False
    # A first start that failed leaves one, too, which knows of no members.
    with database.open("rb") as file:
        return any(b"peerURLs" in line for line in file)


def log_files(config: dict[str, Any]) -> list[Path]:
    """The files of etcd's log, the oldest first."""
    return sorted(Path(config["wal_dir"] or Path(config["data_dir"], "member/wal")).glob("*.wal"))


def check_owner(config: dict[str, Any], progress: Progress) -> None:
    """Refuse the data of another member: its disk, or a machine cloned from it.

    etcd would run as that member, or give its name and addresses to this one.
    Where no file says whose log it is, a start does no harm: etcd then ends by
    itself (3.4 to 3.7 do), and what it runs as is compared before this member
    is called healthy.
    """
    unknown = []
    for path in reversed(log_files(config)):
        try:
            found = owner_of_log(path)
            break
        except (OSError, ValueError) as problem:
            unknown.append(f"{path}: {getattr(problem, 'strerror', None) or problem}")
    else:
        sys.stderr.write(f"imagegen: not known whose data these are: {'; '.join(unknown)}\n")
        return
    us = int(config["member_id"], 16), int(config["cluster_id"], 16)
    if found != us:
        names = {int(other["member_id"], 16): other["name"] for other in config["others"]}
        raise StrangeDataError(
            f"{path.parent} holds the data of {names.get(found[0], 'a stranger')} "
            f"(member {found[0]:x} of cluster {found[1]:x}), not of {config['member']} "
            f"(member {us[0]:x} of cluster {us[1]:x})",
            "attach this member's own disk, or a blank one, and reboot",
        )
    if progress.read().get("state") == "refused":
        # An earlier start found another's.
        progress.enter("start")
        state = "healthy" if progress.finished.exists() else "starting"
        progress.report(state, "its own data are here again", final=True)


def owner_of_log(path: Path) -> tuple[int, ...]:
    """The IDs of the member and the cluster that a file of etcd's log belongs to.

    Its second record (etcd, server/storage/wal) is a protobuf message of type 1 with a
    checksum and, as its data, these two numbers.

    Raises:
        ValueError: it does not say.
    """
    import re

    with path.open("rb") as file:
        head = file.read(64)
    number = rb"([\x80-\xff]*[\0-\x7f])"
    found = re.search(
        rb"\x08\x01\x10%b\x1a.\x08%b\x10%b" % (number, number, number), head, re.DOTALL
    )
    if not found:
        what = "it does not begin as etcd's logs do" if head.strip(b"\0") else "it is empty"
        raise ValueError(f"{what} ({path.stat().st_size} bytes)")
    return tuple(
        sum((byte & 127) << 7 * place for place, byte in enumerate(digits))
        for digits in found.groups()[1:]
    )


# part snapshot: for a cluster that begins with one


def restore(config: dict[str, Any], progress: Progress) -> None:
    """Make the data directory from the snapshot; its log comes last, and makes it one."""
    import shutil

    snapshot, data = config["snapshot"], Path(config["data_dir"])
    file, made = Path(snapshot["file"]), Path(data, "restored")
    tool = shutil.which("etcdutl") or shutil.which("etcdctl")
    if not tool:
        raise FailedError(
            "neither etcdutl nor etcdctl is installed, to restore the snapshot with",
            "use an image that has it, or add its package to install.packages",
        )
    if not file.exists() or digest_of(file) != snapshot["sha256"]:
        raise FailedError(
            f"{file} is not the snapshot with SHA-256 {snapshot['sha256']}",
            "systemctl start imagegen-firstboot: it takes the right one",
        )
    progress.report("starting", f"restoring {file}")
    for leftover in (made, Path(data, "member")):
        shutil.rmtree(leftover, ignore_errors=True)
    flags = {
        "name": config["member"],
        "initial-cluster": snapshot["initial_cluster"],
        "initial-cluster-token": snapshot["token"],
        "initial-advertise-peer-urls": config["peer_url"],
        "data-dir": made,
    }
    if snapshot["bump_revision"]:
        flags |= {"bump-revision": snapshot["bump_revision"], "mark-compacted": "true"}
    options = [f"--{name}={value}" for name, value in flags.items()]
    status, said = run_program(tool, "snapshot", "restore", str(file), *options)
    if status:
        raise FailedError(f"{Path(tool).name} snapshot restore: {last_line(said)}")
    owner = data.stat().st_uid, data.stat().st_gid
    give(made, *owner)
    # It may belong on another disk.
    wal = Path(config["wal_dir"] or Path(data, "member/wal"))
    log = Path(made, "wal")
    Path(made, "member/wal").replace(log)
    Path(made, "member").replace(Path(data, "member"))
    give(wal, *owner)
    for part in sorted(log.iterdir()):
        new = Path(wal, f"{part.name}.new")
        new.unlink(missing_ok=True)
        with part.open("rb") as whole, create(new) as copy:
            shutil.copyfileobj(whole, copy)
            os.fchown(copy.fileno(), *owner)
        os.sync()
        new.replace(Path(wal, part.name))
    shutil.rmtree(made)
    file.unlink()


# end of part snapshot


def hand_over(config: dict[str, Any], progress: Progress) -> None:  # noqa: ARG001 - a step
    """Give etcd its keys and directories; before the package came there was no such user."""
    import pwd

    user = pwd.getpwnam(config["owner"])
    for file in config["owned"]:
        key = reach(file["path"])
        os.fchown(key, user.pw_uid, user.pw_gid)
        os.fchmod(key, int(file["mode"], 8))
        os.close(key)
    disk = config["data_disk"] or {}
    for directory in filter(None, (disk.get("mount_point"), config["data_dir"], config["wal_dir"])):
        give(directory, user.pw_uid, user.pw_gid)


def give(directory: str | Path, uid: int, gid: int) -> None:
    """Make a directory, if it is missing, and all that is in it a user's alone."""
    top = reach(directory)
    os.fchmod(top, 0o700)
    if os.fstat(top).st_uid != uid:
        # All of it: on a data disk that outlived its machine the user may have had another
        # number. From the bottom, so that after a power cut the top still tells.
        for _, folders, files, folder in os.fwalk(".", topdown=False, dir_fd=top):
            for name in (*folders, *files):
                os.chown(name, uid, gid, dir_fd=folder, follow_symlinks=False)
        os.fchown(top, uid, gid)
    os.close(top)


def reach(path: str | Path) -> int:
    """Open a path, with directories made where it ends too early, by no link but in root's own.

    What is in a directory of etcd's user is that user's to replace, by a link to anywhere.
    """
    from contextlib import suppress

    found = os.open("/", os.O_RDONLY)
    for name in Path(path).parts[1:]:
        folder = found
        # Of the folder, which is open: what has the name may be another thing at the next call.
        is_ours = os.fstat(folder).st_uid == os.geteuid()
        flags = os.O_RDONLY | os.O_NONBLOCK | (not is_ours) * os.O_NOFOLLOW
        try:
            with suppress(FileExistsError):
                os.mkdir(name, dir_fd=folder)
            found = os.open(name, flags, dir_fd=folder)
        except OSError as problem:
            hint = "links are followed only in root's directories"
            raise FailedError(f"{path}: cannot open {name}: {problem.strerror}", hint) from problem
        os.close(folder)
    return found


def start(config: dict[str, Any], progress: Progress) -> None:
    """Open the gate and start etcd, without waiting: it is ready only once there is a quorum."""
    service, gate = config["service"], Path(config["gate"])
    unit = show(
        service, "LoadState", "ActiveState", "UnitFileState", "FragmentPath", "NeedDaemonReload"
    )
    if unit["LoadState"] != "loaded":
        raise FailedError(f"{service}: {unit['LoadState']}", f"see `systemctl status {service}`")
    if unit["UnitFileState"] != "enabled":
        # What `systemctl enable` would do, without its reload of every unit.
        link = root(config, f"etc/systemd/system/multi-user.target.wants/{service}")
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(unit["FragmentPath"])
    runs = unit["ActiveState"] in ("active", "activating")
    if runs and gate.exists():
        return
    if unit["NeedDaemonReload"] == "yes":
        systemctl("daemon-reload")
    if unit["ActiveState"] == "failed":
        systemctl("reset-failed", service)
    # What is installed, too, was written with no sync; the gate is to outlive nothing it is for.
    os.sync()
    # Before the start: from then on the start check has something to report itself.
    progress.report("starting", f"{service} is started")
    write_whole(gate, "imagegen: everything etcd needs is in place\n")
    # What ran while the gate was shut was started without our settings.
    systemctl("restart" if runs else "start", "--no-block", service)


def follow(config: dict[str, Any], progress: Progress) -> None:
    """Wait until this member is healthy in its own cluster, or the start check has refused it."""
    service = config["service"]
    for pause in backoff(1, 5):
        if progress.finished.exists():
            return
        if is_refused(config, progress):
            answer_until_there_is_data(config, progress)
        try:
            reason, alarm = probe(config)
        except NotYetError as problem:
            # While the start check has the word it knows better than we do.
            if progress.read().get("step") != "start-check":
                unit = show(service, "ActiveState", "Result", "ExecMainStatus")
                state = f"{service} is {unit['ActiveState']}"
                if unit["Result"] != "success":
                    state += f" ({unit['Result']}, exit status {unit['ExecMainStatus']})"
                progress.report("starting", f"{state}; {problem}", f"journalctl --unit={service}")
            time.sleep(pause)
        else:
            uptime = float(Path("/proc/uptime").read_text().split()[0])
            facts: dict[str, Any] = {"uptime_seconds": uptime}
            hint = ""
            if config["after_boot"] == "scrub":
                progress.enter("scrub")
                scrub(config, progress)
                hint = "detach the seed, it holds keys" if seed_is_a_disk(config) else ""
            if alarm:
                facts["alarm"] = alarm
                reason += f"; an alarm is raised there: {alarm}"
            progress.report("healthy", reason, hint, final=True, **facts)
            return


# part scrub: for after_boot

# What cloud-init keeps of user-data (its paths.py), and a seed that is a directory.
COPIES = ("user-data", "user-data.txt", "user-data.txt.i", "cloud-config.txt", "obj.pkl")


def scrub(config: dict[str, Any], progress: Progress) -> None:
    """Remove cloud-init's copies of the keys, and turn it off.

    Off first: without its copies it would take the next boot for a first one.
    """
    lock = root(config, "etc/cloud/cloud-init.disabled")
    # It may still be at work, and would write some of them again.
    while not lock.exists() and not root(config, "run/cloud-init/result.json").exists():
        progress.report("starting", "etcd is healthy; cloud-init has to end before its copies go")
        time.sleep(2)
    write_whole(lock, "imagegen: scrubbed after first boot; without this file a new seed is read\n")
    for tree in ("var/lib/cloud", "run/cloud-init"):
        for folder, _, names in os.walk(root(config, tree)):
            for path in (Path(folder, name) for name in names):
                # By name, too: a copy may be compressed.
                if path.is_file() and (path.name in COPIES or b"PRIVATE KEY" in path.read_bytes()):
                    path.unlink()


# end of part scrub


def probe(config: dict[str, Any]) -> tuple[str, str]:
    """Judge whether etcd runs as this member, with a vote, in a cluster that has a quorum.

    Returns what it is, and the alarm that is raised, if one is. What is asked depends
    neither on that nor on who may use etcd: users, the JSON gateway and the listeners
    are the operator's to choose. The client port comes last: before this member's own
    publication has reached it, a handshake there gets no answer.
    """
    from contextlib import closing

    us, url = config["member_id"], config["peer_url"]
    with closing(connect(url, tls_client(config["tls"], "peer"))) as connection:
        listed, cluster_id = get(connection, "/members")
    if isinstance(listed, dict):
        raise NotYetError("etcd has not started")
    if not same_id(cluster_id, config["cluster_id"]):
        raise FailedError(
            f"etcd at {url} belongs to cluster {cluster_id}, not {config['cluster_id']}",
            f"look at what is in {config['data_dir']}; it was not made from this seed",
        )
    member = entry_of(us, listed or ())
    if not member.get("clientURLs"):
        raise NotYetError(f"cluster {cluster_id} does not list member {us} as started")
    if member.get("isLearner"):
        raise NotYetError(
            "it is a learner, which has no vote until it is in sync and promoted, by "
            f"imagegen member; in cluster {cluster_id}"
        )
    url = config.get("http_url") or config["client_url"]  # 0.1.0 wrote only the second
    with closing(connect(url, tls_client(config["tls"], "client"))) as connection:
        return (
            f"member {us} of cluster {cluster_id}, {len(listed)} members",
            alarm_at(connection, config),
        )


def alarm_at(connection: HTTPConnection, config: dict[str, Any]) -> str:
    """See that this member's etcd answers here, with a quorum; the alarm that is raised, if any."""
    import re

    _, metrics, _ = exchange(connection, "/metrics")
    for found in re.findall(r'^etcd_server_id{server_id="(\w+)"}', metrics.decode(), re.MULTILINE):
        if not same_id(found, config["member_id"]):
            raise FailedError(
                f"etcd runs as member {found}, not {config['member_id']}",
                f"look at what is in {config['data_dir']}; it is another member's",
            )
    # Once, at the end: etcd 3.4 puts each of these into its log.
    status, said, _ = exchange(connection, "/health")
    if status == 200:
        return ""
    get(connection, "/health?exclude=NOSPACE&exclude=CORRUPT")
    return "".join(re.findall("NOSPACE|CORRUPT", said.decode())) or "NOSPACE or CORRUPT"


def start_check(config: dict[str, Any], progress: Progress) -> None:
    """Return if etcd may start as things are; the argument is at the top of this file."""
    disk = config["data_disk"]
    if disk and not Path(disk["mount_point"]).is_mount():
        raise FailedError(f"the data disk is not mounted at {disk['mount_point']}", "attach it")
    if has_data(config):
        if twin := find_twin(config):
            # Not waited for: the older data of the two must not take over once the newer are gone.
            raise StrangeDataError(
                f"another machine, {twin}",
                f"stop the copy, then `systemctl start {config['service']}`",
            )
        check_owner(config, progress)
        return
    if is_refused(config, progress):
        before = progress.read()
        raise RefusedError(before["reason"], before["hint"])
    if progress.finished.exists():
        raise RefusedError(
            f"{config['data_dir']} is empty, but this machine's member had data",
            f"imagegen member replace SPEC {config['member']}",
        )
    if has_lost_its_log(config):
        raise RefusedError(
            f"{config['data_dir']} has a database, but its log is gone",
            f"bring the log back, or: imagegen member replace SPEC {config['member']}",
        )
    heard = (hear_others if config["others"] else begin_alone)(config, progress)
    if twin := find_twin(config):
        progress.report(
            "waiting", f"another machine, {twin}", "two with one seed: stop one of them"
        )
        while find_twin(config):
            pass  # without a pause: a twin with our MAC address sees us only while we look
        # It may have become the member, and have written since the others were heard.
        begin_anew()
    if config["snapshot"]:
        # Only now: a member that has lost its disk must not come back with it.
        restore(config, progress)
    progress.enter("start")
    progress.report("starting", f"etcd may start: {heard}", final=True)


def find_twin(config: dict[str, Any]) -> str:
    """Find another machine with an address of ours: two may have one seed, or one disk."""
    return next(filter(None, map(twin_at, config["addresses"])), "")


def twin_at(address: str) -> str:
    """Find another machine with this IPv4 address, in a second, as RFC 5227 does.

    Before either of them is known to the others as started, nothing else tells them apart. Of
    IPv6 addresses the kernel does it: one that is taken is not there for use.
    """
    import socket
    from contextlib import suppress
    from struct import pack

    twin = ""
    with suppress(OSError):  # a machine that has no such thing
        _, said = run_program("ip", "-o", "-4", "address", "show", "to", address)
        card = said.split()[1] if ":" in said else "lo"
        if card == "lo":
            return ""
        # Any card of this machine may answer for any of its addresses.
        _, cards = run_program("ip", "link")
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as wire:
            wire.bind((card, 0x0806))
            wire.setblocking(False)
            ours, target = wire.getsockname()[4], socket.inet_aton(address)
            # The random number, where a question has no use for it, tells ours from that of a
            # twin with our MAC address, whose answers no switch would bring us.
            arp = pack("!HHBBH6s4x6s4s", 1, 0x0800, 6, 4, 1, ours, os.urandom(6), target)
            question = b"\xff" * 6 + ours + b"\x08\x06" + arp
            for _ in range(5):
                wire.send(question)
                time.sleep(0.2)
                with suppress(BlockingIOError):
                    while frame := wire.recv(42):
                        sender = frame[22:28].hex(":")
                        if (frame[28:32] == target and sender not in cards) or (
                            frame[:32] == question[:32] and frame != question
                        ):
                            twin = f"{sender}, has {address}"
    return twin


def may_found(config: dict[str, Any]) -> bool:
    """Whether this member may still begin its cluster, and not only come into one that runs."""
    until = config["bootstrap_until"]
    in_time = not until or time.time() <= seconds_of(until)
    return config["initial_cluster_state"] == "new" and in_time


# part alone: for the only member of a cluster


def begin_alone(config: dict[str, Any], progress: Progress) -> str:
    """Let the only member of a cluster begin it, once: nobody else could know of it."""
    while not may_found(config):
        # Not refused for good: the clock may be wrong at power-on.
        progress.report(
            "waiting",
            f"{config['data_dir']} is empty after {config['bootstrap_until']}; "
            f"the clock says {time.strftime('%Y-%m-%d', time.gmtime())}",
            "if this cluster never ran, build with a later bootstrap_until; else bring its data "
            "back, or begin a new cluster from a snapshot",
        )
        time.sleep(ASK_EVERY)
    return "a cluster of one"


# end of part alone


def is_let_in(config: dict[str, Any], name: str, answer: dict[str, Any]) -> bool:
    """Judge one answer by rule 1: whether a quorum lets this member in, or somebody refuses it.

    An answer is ``{"empty": True}`` from a machine without data, or an etcd's ``{"members":
    [...], "settled": ..., "quorum": ...}``, where quorum means that the list was read after
    what only a quorum can answer.
    """
    if "empty" in answer:
        return False
    listed = entry_of(config["member_id"], answer["members"])
    hint = f"imagegen member replace SPEC {config['member']}"
    if listed.get("clientURLs"):
        reason = f"{config['data_dir']} is empty, but {name} has seen this member start"
        raise RefusedError(reason, hint)
    if answer["quorum"] and not listed:
        raise RefusedError(f"{name}'s cluster does not list this member any more", hint)
    return bool(answer["quorum"])


def unheard(config: dict[str, Any], heard: dict[str, Any]) -> list[str]:
    """Name the members whose word rule 2 lacks; ``heard`` has an answer of each, by name."""
    missing = []
    for other in config["others"]:
        answer = heard.get(other["name"], {"members": [], "settled": False})
        # A list without this member is not there yet, or it was removed: no word for a start.
        if "empty" not in answer and not (
            answer["settled"] and entry_of(config["member_id"], answer["members"])
        ):
            missing.append(other["name"])
    return missing


def entry_of(member_id: str, members: Iterable[dict[str, Any]]) -> dict[str, Any]:
    """Return the entry of a member in a list of etcd's; empty if there is none."""
    return next((member for member in members if member["id"] == int(member_id, 16)), {})


def hear_others(config: dict[str, Any], progress: Progress) -> str:
    """Ask every other member, and answer them, until etcd may start; say by whose word."""
    from queue import SimpleQueue
    from threading import Thread

    answers: SimpleQueue[tuple[str, dict[str, Any], str]] = SimpleQueue()
    for other in config["others"]:
        witness = Witness(other, config)
        for question in (witness.list_members, witness.ask_quorum):
            asked = (other["name"], question, answers)
            Thread(target=keep_asking, args=asked, daemon=True).start()
    port, words = PeerPort(config), Words(config)
    while True:
        name, answer, note = answers.get()
        trouble = port.open()
        words.take_from_operator()
        if words.let_in(name, answer, note) and not trouble:
            return f"{name} has a quorum, which has not seen this member start"
        if may_found(config) and not words.missing and not trouble:
            break
        if answers.empty() and all(words.notes.values()):
            reason, hint = words.awaited()
            progress.report("waiting", f"{trouble}; {reason}" if trouble else reason, hint)
    port.linger(sum("empty" in answer for answer in words.heard.values()))
    return f"heard {', '.join(sorted(words.heard))}"


class Words:
    """What the others have said since this process began to ask."""

    def __init__(self, config: dict[str, Any]) -> None:
        self.config = config
        self.heard: dict[str, dict[str, Any]] = {}
        self.notes = {other["name"]: "" for other in config["others"]}
        self.operator = root(config, OPERATOR)
        # What was said to an earlier process is not for this one.
        for word in self.operator.glob("*"):
            word.unlink()

    @property
    def missing(self) -> list[str]:
        """Whose word is missing for a start by rule 2."""
        return unheard(self.config, self.heard)

    def let_in(self, name: str, answer: dict[str, Any], note: str) -> bool:
        """Take an answer; whether it lets this member in at once, by rule 1."""
        self.notes[name] = note or self.notes[name]
        if answer and is_let_in(self.config, name, answer):
            return True
        if answer and name in self.missing:
            # Once it is a word for a start it stays one, for as long as this process asks.
            self.heard[name] = answer
        return False

    def awaited(self) -> tuple[str, str]:
        """Say what this member waits for, with what each of the others says; and a hint."""
        said = "; ".join(f"{name}: {note}" for name, note in self.notes.items())
        if may_found(self.config):
            program, missing = sys.argv[0], self.missing
            hint = (
                f"if its machine will never come: {program} without {missing[0]}" if missing else ""
            )
            return f"waits for {', '.join(missing)}; {said}", hint
        late = f", for it is past {self.config['bootstrap_until']}"
        founder = self.config["initial_cluster_state"] == "new"
        return f"waits for a running cluster to know this member{late * founder}; {said}", ""

    def take_from_operator(self) -> None:
        """Take what ``without NAME`` says at this machine, and write the answer over it."""
        for question in self.operator.glob("*"):
            if question.stat().st_size:
                continue
            refusal = self._why_not_without(question.name)
            if not refusal:
                self.heard[question.name] = {"empty": True}
            question.write_text(
                f"no: {refusal}\n" if refusal else "this start goes on without it\n"
            )

    def _why_not_without(self, name: str) -> str:
        """Why a member cannot be done without; empty if it can."""
        other = next((one for one in self.config["others"] if one["name"] == name), None)
        if not other:
            return f"there is no other member {name}"
        if not may_found(self.config):
            return "this member waits for a running cluster, not for any one machine"
        for witness, answer in self.heard.items():
            known = entry_of(other["member_id"], answer.get("members", ()))
            if known.get("clientURLs") or (known and witness == name):
                return f"{witness} knows that {name} has started, so its data may be needed"
        return ""


def keep_asking(
    name: str,
    ask: Callable[[], tuple[dict[str, Any], str]],
    answers: SimpleQueue[tuple[str, dict[str, Any], str]],
) -> None:
    """Pass on what another member says, or why it says nothing, again and again."""
    while True:
        try:
            answers.put((name, *ask()))
        except NotYetError as problem:
            answers.put((name, {}, str(problem)))
        except (AttributeError, KeyError, TypeError, ValueError) as problem:
            answers.put((name, {}, f"answers, but not as a member does: {problem!r}"))
        time.sleep(ASK_EVERY)


class Witness:
    """Another member, asked on its peer port whether it knows this one as started.

    An answer is as `is_let_in` takes it, or empty if it says nothing, and comes with a note.
    All that it rests on is heard over one connection, and so from one process: right
    after a restart etcd lists the members while it replays its log, and for a moment
    knows of nobody's start.
    """

    def __init__(self, other: dict[str, Any], config: dict[str, Any]) -> None:
        self.other, self.config = other, config
        self.context = tls_client(config["tls"], "peer")
        self.connection: HTTPConnection | None = None
        self.since = 0.0

    def list_members(self) -> tuple[dict[str, Any], str]:
        """Ask for its list, over the same connection as before: it has to stand for a time.

        NotYetError if there was no answer.
        """
        if not self.connection:
            self.connection = connect(self.other["peer_url"], self.context)
            self.since = time.monotonic()
        settled = time.monotonic() - self.since >= SETTLE_TIME
        try:
            said, cluster_id = get(self.connection, "/members")
        except NotYetError:
            self.connection.close()
            self.connection = None
            raise
        if isinstance(said, dict):  # etcd sends a list
            self.connection = None
            if not same_id(said["cluster_id"], self.config["cluster_id"]):
                return {}, f"waits, but for cluster {said['cluster_id']}"
            # Of whichever member: his address has no other data but that of one who was removed.
            return {"empty": True}, "has no data either"
        if not same_id(cluster_id, self.config["cluster_id"]):
            return {}, f"belongs to cluster {cluster_id}, not {self.config['cluster_id']}"
        # Right after a restart etcd sends null: it has not come to any member in its log yet.
        members = said or []
        listed = entry_of(self.config["member_id"], members)
        if not listed:
            note = "runs, does not list this member (removed, or not added yet)"
        elif settled:
            note = "runs, has not seen this member start"
        else:
            note = "runs, but has not been heard for long enough"
        return {"members": members, "settled": settled, "quorum": False}, note

    def ask_quorum(self) -> tuple[dict[str, Any], str]:
        """Ask what only a quorum can answer, and then for its list; no answer if there is none."""
        try:
            connection = connect(self.other["peer_url"], self.context)
        except NotYetError:
            return {}, ""
        try:
            members, cluster_id = get(connection, "/members")
            if isinstance(members, list) and same_id(cluster_id, self.config["cluster_id"]):
                status, _, _ = exchange(connection, "/downgrade/enabled")
                # etcd 3.4 has no such question there.
                if status == 200 or (status == 404 and self._is_healthy(connection, members)):
                    members, _ = get(connection, "/members")
                    return {"members": members, "settled": False, "quorum": True}, "has a quorum"
        except NotYetError:
            pass  # `list_members` says why
        finally:
            connection.close()
        return {}, ""

    def _is_healthy(self, connection: HTTPConnection, members: list[dict[str, Any]]) -> bool:
        """Whether /health on its client URL, which needs a quorum, is true of this very process.

        It is if the connection to its peer port outlives the question.
        """
        from threading import Thread

        found: list[bool] = []
        its = next((m for m in members if self.other["peer_url"] in m["peerURLs"]), {})
        for url in its.get("clientURLs", ()):
            asking = Thread(target=lambda url=url: found.append(self._says_healthy(url, its["id"])))
            asking.start()
            while asking.is_alive():
                # After 5 s of silence etcd would end the connection.
                get(connection, "/members")
                asking.join(ASK_EVERY)
        return any(found)

    def _says_healthy(self, url: str, member_id: int) -> bool:
        """Ask at a client URL; whoever answers there may be another member, or in front of all."""
        try:
            connection = connect(url, tls_client(self.config["tls"], "client"))
        except NotYetError:
            return False
        try:
            _, metrics, _ = exchange(connection, "/metrics")
            # An alarm is no lack of a quorum.
            health, _ = get(connection, "/health?exclude=NOSPACE&exclude=CORRUPT")
            is_it = f'server_id="{member_id:x}"' in metrics.decode()
            return bool(is_it and health.get("health") == "true")
        except NotYetError:
            return False
        finally:
            connection.close()


class PeerPort:
    """The peer port of a member without data, which says so to every other member.

    It closes with this process, which is before systemd starts etcd.
    """

    def __init__(self, config: dict[str, Any], refused: str = "") -> None:
        ids = {key: config[key] for key in ("cluster_id", "member_id")}
        # An object where etcd has a list: an etcd that asks must not take it for a membership.
        body = json.dumps({"waiting": True, **ids, **({"refused": refused} if refused else {})})
        head = f"HTTP/1.0 200 OK\r\nContent-Length: {len(body.encode())}\r\n\r\n"
        self.answer = (head + body).encode()
        self.config = config
        self.trouble = "not open yet"
        self.told: set[str] = set()

    def open(self) -> str:
        """Begin to answer, unless that is so already; or say why it cannot be done."""
        import socket
        from threading import Thread

        if self.trouble:
            host, port = self.config["peer_listen"]
            # Where etcd is told to listen at all addresses, it means both families.
            both = host in ("0.0.0.0", "::") and socket.has_dualstack_ipv6()  # noqa: S104
            family = socket.AF_INET6 if both or ":" in host else socket.AF_INET
            context = tls_server(self.config["tls"])
            try:
                listener = socket.create_server(
                    ("" if both else host, port), family=family, dualstack_ipv6=both
                )
            except OSError as problem:
                self.trouble = f"cannot answer on {host} port {port}: {describe(problem)}"
            else:
                self.trouble = ""
                Thread(target=self._serve, args=(listener, context), daemon=True).start()
        return self.trouble

    def linger(self, waiting: int) -> None:
        """Stay until as many members have been told as wait for that, but not for long.

        They would hear etcd too, but only once its list has settled.
        """
        end = time.monotonic() + LINGER
        while len(self.told) < waiting and time.monotonic() < end:
            time.sleep(0.1)

    def _serve(self, listener: socket.socket, context: ssl.SSLContext) -> None:
        from collections import deque
        from contextlib import suppress
        from threading import Thread

        callers: deque[ssl.SSLSocket] = deque()
        while True:
            # Whatever goes wrong with one caller, the next is answered.
            with suppress(OSError, RuntimeError):
                connection, (host, *_) = listener.accept()
                if len(callers) == CALLERS:
                    # Who keeps silent must not keep members out.
                    hang_up(callers.popleft())
                connection.settimeout(ANSWER_TIMEOUT)
                tls = context.wrap_socket(
                    connection, server_side=True, do_handshake_on_connect=False
                )
                callers.append(tls)
                Thread(target=self._answer, args=(tls, host), daemon=True).start()

    def _answer(self, tls: ssl.SSLSocket, host: str) -> None:
        """Answer one request of a member, once it has shown a certificate of our peer CA."""
        from contextlib import suppress

        with suppress(OSError, ValueError), tls:
            tls.do_handshake()
            if tls.recv(4096).startswith(b"GET /members "):
                tls.sendall(self.answer)
                self.told.add(host)
            else:
                # An etcd that wants its raft streams. Turned away it is back within 100 ms
                # for another handshake, and so are all of its peers; kept waiting it is quiet.
                time.sleep(ANSWER_TIMEOUT)


def hang_up(tls: ssl.SSLSocket) -> None:
    """End a connection that another thread may be waiting on."""
    import socket
    from contextlib import suppress

    with suppress(OSError):
        # Not the method of SSLSocket, which takes the other thread's TLS away first.
        socket.socket.shutdown(tls, socket.SHUT_RDWR)


def without(config: dict[str, Any], name: str) -> int:
    """Tell the process that waits on this machine that another member's machine will not come."""
    said = Progress(config, "without").read().get("reason", "")
    sys.stdout.write(said.replace("; ", "\n") + "\n")
    question = root(config, f"{OPERATOR}/{name}")
    question.parent.mkdir(parents=True, exist_ok=True)
    question.touch()
    end = time.monotonic() + 2 * ANSWER_TIMEOUT
    while not (answer := question.read_text()) and time.monotonic() < end:
        time.sleep(0.1)
    question.unlink()
    sys.stdout.write(answer or "no: nothing waits for other members on this machine now\n")
    return 0 if answer.startswith("this") else REFUSED


def tls_client(tls: dict[str, str], role: str) -> ssl.SSLContext:
    """Trust this role's CA alone, check the name or address dialled, and show our certificate."""
    import ssl

    # Not create_default_context: from Python 3.13 on it is stricter about CA
    # certificates than etcd is, and the operator's own CA has to do for both.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")  # nor Debian's: it refuses a CA of RSA 1024
    return load_credential(context, tls, role)


def tls_server(tls: dict[str, str]) -> ssl.SSLContext:
    """Answer other members only."""
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    load_credential(context, tls, "peer")
    context.verify_mode = ssl.CERT_REQUIRED
    return context


def load_credential(context: ssl.SSLContext, tls: dict[str, str], role: str) -> ssl.SSLContext:
    """Load the credential and the CA of a role."""
    import ssl

    try:
        context.load_cert_chain(tls[f"{role}_cert"], tls[f"{role}_key"])
        context.load_verify_locations(tls[f"{role}_ca"])
        # As to etcd, an intermediate CA is enough to vouch for a certificate.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    except OSError as problem:
        files = ", ".join(tls[f"{role}_{part}"] for part in ("cert", "key", "ca"))
        raise FailedError(f"cannot load {files}: {problem}") from problem
    return context


def connect(url: str, context: ssl.SSLContext) -> HTTPConnection:
    """Connect to a server, once: what is asked over it is asked of one process."""
    from http.client import HTTPConnection, HTTPSConnection
    from urllib.parse import urlsplit

    at = urlsplit(url)
    connection = (
        HTTPConnection(at.hostname or "", at.port, timeout=ANSWER_TIMEOUT)
        if at.scheme == "http"
        else HTTPSConnection(at.hostname or "", at.port, timeout=ANSWER_TIMEOUT, context=context)
    )
    try:
        connection.connect()
    except OSError as problem:
        connection.close()
        raise NotYetError(describe(problem)) from problem
    connection.auto_open = False
    return connection


def exchange(connection: HTTPConnection, path: str) -> tuple[int, bytes, str]:
    """Get an answer: its status, its text, and the cluster ID etcd names."""
    from http.client import HTTPException

    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read(), response.headers.get("X-Etcd-Cluster-ID", "")
    except (OSError, HTTPException) as problem:
        raise NotYetError(describe(problem)) from problem


def get(connection: HTTPConnection, path: str) -> tuple[Any, str]:
    """Get JSON, and the cluster ID etcd puts in a header."""
    status, text, cluster_id = exchange(connection, path)
    if status != 200:
        raise NotYetError(f"{path} answers {status} {text[:80]!r}")
    try:
        return json.loads(text), cluster_id
    except ValueError as problem:
        raise NotYetError(f"{path} answers no JSON: {text[:80]!r}") from problem


def describe(problem: Exception) -> str:
    """Say in a few words why there was no answer."""
    import ssl

    if isinstance(problem, ssl.SSLCertVerificationError):
        return f"tls: {problem.verify_message}"
    if isinstance(problem, ssl.SSLError):
        return f"tls: {problem.reason}"
    if isinstance(problem, TimeoutError):
        return f"no answer within {ANSWER_TIMEOUT} s"
    return getattr(problem, "strerror", None) or repr(problem)


def same_id(one: str, other: str) -> bool:
    """Compare IDs as numbers: etcd prints them without leading zeros."""
    try:
        return int(one, 16) == int(other, 16)
    except ValueError:
        return False


def systemctl(*arguments: str) -> str:
    """Run systemctl, which must succeed."""
    status, said = run_program("systemctl", *arguments)
    if status:
        raise FailedError(f"systemctl {' '.join(arguments)}: {last_line(said)}")
    return said


def show(unit: str, *properties: str) -> dict[str, str]:
    """Ask systemd for properties of a unit."""
    said = systemctl("show", f"--property={','.join(properties)}", unit)
    return dict.fromkeys(properties, "") | dict(
        line.split("=", 1) for line in said.splitlines() if "=" in line
    )


def run_program(*command: str) -> tuple[int, str]:
    """Run a program without a terminal; its exit status, and what it printed."""
    import subprocess

    done = subprocess.run(  # noqa: S603 - our own commands; values come from our own config
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env={**os.environ, "DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C.UTF-8"},
        encoding="utf-8",
        errors="replace",
        check=False,
    )
    return done.returncode, done.stdout


def last_line(text: str) -> str:
    """Where programs tend to put the reason."""
    return text.strip().rpartition("\n")[2] or "no reason given"


def backoff(pause: float, longest: float) -> Iterator[float]:
    """Yield pauses, for ever, each longer than the last up to the longest."""
    while True:
        yield pause
        pause = min(pause * 1.5, longest)


def seconds_of(moment: str) -> float:
    """Read an RFC 3339 time."""
    from datetime import datetime

    # Python 3.10 knows no Z.
    return datetime.fromisoformat(moment.replace("Z", "+00:00")).timestamp()


def write_whole(path: Path, text: str, mode: int = 0o644) -> None:
    """Write a file so that any reader, also after a power cut, sees all of it or the old one."""
    new = path.with_name(f".{path.name}.new")
    new.unlink(missing_ok=True)
    with create(new) as file:
        file.write(text.encode())
        os.fchmod(file.fileno(), mode)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)


def create(path: Path) -> BufferedWriter:
    """Make a file that is root's alone from the first moment on: whoever opens one may keep it."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")


def main() -> int:
    """Run one subcommand; whatever ends it is in the result."""
    import argparse

    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("command", choices=("run", "start-check", "fetch", "without"))
    parser.add_argument("name", nargs="?", help="of the member that `without` is about")
    parser.add_argument("--config", type=Path, default=CONFIG)
    arguments = parser.parse_intermixed_args()
    try:
        config = json.loads(arguments.config.read_text())
    except (OSError, ValueError) as problem:
        # As after a power cut: see keep_files.
        hint = "reboot with the seed attached, and cloud-init writes it again"
        tell(f"{arguments.config} cannot be read: {problem} ({hint})")
        return FAILED
    # etcd's user must get at what it installs; apply.sh, which calls it, lets nobody.
    os.umask(0o022)
    if arguments.command == "without":
        return without(config, arguments.name or parser.error("without whom?"))
    try:
        if arguments.command == "run":
            progress = Progress(config, "address")
            run(config, progress)
        elif arguments.command == "fetch":
            progress = Progress(config, "fetch")
            bring(config, progress)
        else:
            progress = Progress(config, "start-check")
            start_check(config, progress)
    except RefusedError as refusal:
        # Not only this start: without the gate the next boot does not even ask.
        Path(config["gate"]).unlink(missing_ok=True)
        progress.report("refused", str(refusal), refusal.hint, final=True)
        # It answers others from now on. After a healthy first boot it does not run any more.
        run_program("systemctl", "start", "--no-block", UNIT)
        return REFUSED
    except StrangeDataError as refusal:
        # The gate stays: at the next start its own disk may be there.
        progress.report("refused", str(refusal), refusal.hint)
        return REFUSED
    except FailedError as failure:
        tell_of = progress.say if isinstance(failure, LostError) else progress.report
        tell_of("failed", str(failure), failure.hint)
        return FAILED
    except Exception as bug:
        import traceback

        traceback.print_exc()
        progress.report("failed", f"unexpected: {bug!r}")
        return FAILED
    return 0


if __name__ == "__main__":
    status = main()
    sys.stdout.flush()
    # Not sys.exit: a thread that still answers a caller would lose OpenSSL under its feet.
    os._exit(status)
