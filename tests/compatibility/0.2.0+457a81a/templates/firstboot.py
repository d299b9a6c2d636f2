#!/usr/bin/python3
"""Turn a new machine into a healthy member of its etcd cluster.

    firstboot run           imagegen-firstboot.service: install etcd, give it its keys, start it
    firstboot start-check   ExecCondition of etcd.service: check whether etcd may start
    firstboot fetch         during an upgrade: install a release next to the one that is running
    firstboot without NAME  on a waiting member: continue without NAME, which will never start

All commands read /etc/imagegen/member.json and record their progress in
result.json. ``run`` is idempotent: after a reboot it continues where it stopped,
until the member is healthy or refused. The program needs only the standard library
of Python 3.10 or newer, because it has to run on every supported image.

When etcd may start with an empty data directory
================================================

The danger. A member that has lost its disk must not return under its old ID. It has
lost the writes that it acknowledged, so its vote can complete a quorum that lacks an
acknowledged write, while every health check is green. etcd asks its peers whether it
has been started before, but if none of them answers, it starts.

The rule. A member with an empty data directory answers "no data" on its peer port until
it starts etcd, whether it is waiting or refused. It starts etcd when it has received one
of these over mutual TLS, since this process began to ask:

  1. The answer of a quorum. One other member has answered a request that needs a quorum.
     Then, on the same connection, it has listed this member without client URLs.
     (Each member publishes its client URLs when it starts.)
  2. The answers of all other members, if this member belongs to the bootstrap and
     ``bootstrap_until`` has not passed. At each address, a machine has answered "no data",
     or an etcd whose member list has been stable for SETTLE_TIME does not list this
     member as started.
  3. The same answer of the only other member, if its list has no third one. This is for a
     cluster of one that was given a second vote, and cannot have a quorum without it.

A list that shows this member as started refuses it permanently. So does the list of a
quorum that lacks this member, because it was removed. Rule 2 does not apply to a member
that was added to a running cluster (``initial_cluster_state`` is existing).

Why it is safe. A write is acknowledged by a quorum Q after the publications of all members
of Q have been committed. An append carries the leader's commit index, and etcd writes both
in one sync. So each member of Q has on its disk that those publications are committed. After
a restart it lists them again, even without a leader, once its list is stable. Suppose that a
member of Q returns with an empty disk. With rule 1, the list is read after the quorum has
answered, so it contains that member's publication: refused. With rule 2, at most f disks are
lost, including its own, and Q has at least f + 1 members. So one of them kept its disk, cannot
answer "no data", and has to be heard: refused. Therefore a member that starts empty was not in
Q, and every later quorum contains a member of Q. With rule 3, a quorum needs both members, so
the other one has all acknowledged writes.

Why no member waits forever. A machine without data answers, even if it is refused. A machine
with data runs etcd, which lists the members on its peer port before it has a quorum. An answer
never expires, because nothing that this member could have done since would change it.

The price. A new cluster forms only after each of its members has been heard. For a machine that
will never start, the operator can run ``without NAME``. This counts as NAME's "no data" for the
process that is waiting at that moment. It is not stored, and it is rejected if another member
reports that NAME has started.

The rule cannot detect:

  * a write that was proposed before the publication of a member whose disk then counted for
    it, if that disk is lost;
  * a copy of a member's disk that starts while the original is off or has the same MAC address;
  * more lost disks than the cluster tolerates;
  * the seed of an original member from before the cluster grew, if more of the original members
    are lost than the old size tolerates: ``bootstrap_until`` limits this;
  * a cluster with one member whose whole machine is recreated before that date.

tests/first_boot/test_rule.py tries the functions below in every order of events.
"""

from __future__ import annotations

import fcntl
import json
import os
import sys
import time
from pathlib import Path

# Every start of etcd runs this program. Modules that only a first boot needs (ssl, http,
# subprocess, ...) are therefore imported where they are used, and typing is never imported.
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
# For an ExecCondition, 1 to 254 skip the start; 255 is a failure, which systemd retries.
REFUSED, FAILED = 1, 255
ANSWER_TIMEOUT = 10  # seconds; a TLS handshake takes several seconds on an emulated machine
SETTLE_TIME = 10
ASK_EVERY = 2
LINGER = 2 * ASK_EVERY
CALLERS = 64  # simultaneous connections to the peer port; five other members need about ten
UNIT = "imagegen-firstboot.service"
LARGEST, LONGEST = 1 << 28, 3600  # limits of a download in bytes and seconds; a release has 25 MB
OPERATOR = "run/imagegen-without"  # directory for requests of `without`, which is lost at a reboot


class FailedError(Exception):
    """An error that ends this boot, with a hint for the operator; the next boot tries again."""

    def __init__(self, reason: str, hint: str = "") -> None:
        super().__init__(reason)
        self.hint = hint


class RefusedError(FailedError):
    """This member must not start with its present data, now or at a later boot."""


class StrangeDataError(FailedError):
    """The data on this machine belongs to another member, or another machine also uses it."""


class LaterError(Exception):
    """A required file is missing. A systemd path unit waits for it, then starts ``run`` again."""

    def __init__(self, reason: str, hint: str, unit: str) -> None:
        super().__init__(reason)
        self.hint, self.unit = hint, unit


class NotYetError(Exception):
    """The reason why an expected condition is not met yet."""


class LostError(FailedError):
    """A power cut damaged files from cloud-init, which writes them again at the next boot."""


class Progress:
    """The progress of this member: result.json, and one console line for each change."""

    def __init__(self, config: dict[str, Any], step: str) -> None:
        self.config = config
        self.path = Path(config["state_dir"], "result.json")
        self.finished = Path(config["finished"])
        self.path.parent.mkdir(parents=True, exist_ok=True)
        self.seconds: dict[str, float] = {}
        self.spent_before: dict[str, float] = self.read().get("seconds", {})
        self.step, self.began = step, time.monotonic()
        self.reported: tuple[Any, ...] = ()

    def enter(self, step: str) -> None:
        """Begin the next step."""
        self._count_seconds()
        self.step, self.began = step, time.monotonic()

    def read(self) -> dict[str, Any]:
        """Return the result so far, or an empty one if it is of an earlier instance-id."""
        try:
            result: dict[str, Any] = json.loads(self.path.read_text())
        except (FileNotFoundError, ValueError):
            return {}
        return result if result.get("instance_id") == self.config["instance_id"] else {}

    def report(
        self, state: str, reason: str, hint: str = "", *, final: bool = False, **facts: Any
    ) -> None:
        """Record the state, and print it if it has changed.

        ``run`` and ``start-check`` share one result. Once a member is healthy, only a refusal
        changes the result, and later boots skip ``run``. A refusal remains until a later start
        check decides otherwise or the data returns; these reports are ``final``.
        """
        current, before = (state, self.step, reason), self.reported
        try:
            with Path(self.path.parent, "lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                result = self.read()
                is_settled = result.get("state") == "refused" and self.step != "start-check"
                if not final and (is_settled or (self.finished.exists() and state != "refused")):
                    return
                self._write(result, {"state": state, "reason": reason, "hint": hint, **facts})
                if state == "healthy":
                    write_file(self.finished, f"{state}\n")
                elif final:
                    self.finished.unlink(missing_ok=True)
            before = tuple(map(result.get, ("state", "step", "reason")))
        except OSError:
            pass  # the disk may be full, and this may be the problem to report
        self.reported = current
        if current != before:
            self.say(state, reason, hint)

    def _write(self, before: dict[str, Any], changes: dict[str, Any]) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        self._count_seconds()
        identity = ("instance_id", "cluster", "cluster_id", "member", "member_id")
        result = {
            **{key: self.config[key] for key in identity},
            "started_at": before.get("started_at", now),
            "updated_at": now,
            "step": self.step,
            **changes,
            "seconds": {**before.get("seconds", {}), **self.seconds},
        }
        write_file(self.path, json.dumps(result, indent=2) + "\n")

    def _count_seconds(self) -> None:
        """Add up the time of a step over all boots, because a repeated step is quick."""
        spent = self.spent_before.get(self.step, 0) + time.monotonic() - self.began
        self.seconds[self.step] = round(spent, 1)

    def say(self, state: str, reason: str, hint: str = "") -> None:
        """Print a state with its reason and hint."""
        line = f"{self.config['member']}: {state}: {self.step}: {reason}"
        tell(f"{line} ({hint})" if hint else line, self.config["console"])


def tell(line: str, console: str = "/dev/console") -> None:
    """Print a line in the journal and on the console."""
    sys.stderr.write(f"imagegen: {line}\n")
    try:
        # Do not block: a serial console without a reader must not delay the boot.
        flags = os.O_WRONLY | os.O_APPEND | os.O_NOCTTY | os.O_NONBLOCK
        with open(os.open(console, flags), "wb", buffering=0) as file:  # noqa: PTH123 - Path.open has no flags
            file.write(f"imagegen: {line}\n".encode())
    except OSError:
        pass  # the line is also in the journal


def run(config: dict[str, Any], progress: Progress) -> None:
    """Continue first boot where it stopped, until this member is healthy or refused."""
    if progress.finished.exists():
        return
    if is_refused(config, progress):
        answer_until_data_returns(config, progress)
    if not progress.read():
        check_files(config, progress)
    progress.report("waiting", "first boot started")
    ignore_missing_seed(config)
    steps = {
        "address": wait_for_addresses,
        "clock": wait_for_clock,
        "install": install,
        # The disk is mounted before anything is created in the data directory, because the
        # directory would otherwise be on the root disk. A member's program lacks the functions of
        # steps that it does not need.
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
            run_systemctl("start", "--no-block", later.unit)
            return


def is_refused(config: dict[str, Any], progress: Progress) -> bool:
    """Tell whether this member was refused because of its empty data directory."""
    return progress.read().get("state") == "refused" and not Path(config["gate"]).exists()


def answer_until_data_returns(config: dict[str, Any], progress: Progress) -> None:
    """Answer "no data" while refused, because other members may need this answer to start."""
    port = PeerPort(config, refused=progress.read()["reason"])
    while not has_data(config):
        port.open()
        time.sleep(ASK_EVERY)
    progress.report("waiting", f"{config['data_dir']} contains data again", final=True)
    restart_program()


def restart_program() -> None:
    """Start this program again: it forgets all answers, and releases the peer port for etcd."""
    os.execv(sys.executable, sys.orig_argv)  # noqa: S606 - runs this program again


def check_files(config: dict[str, Any], progress: Progress) -> None:
    """Flush cloud-init's files to the disk and compare them with the seed.

    cloud-init does not sync. For half a minute a power cut leaves empty files, and marks that
    say they are complete. Until first boot has a result, the ``bootcmd`` of user-data removes
    these marks at each boot.

    Raises:
        LostError: a file is empty, or ends at a page boundary of the disk cache.
    """
    import hashlib

    os.sync()
    for path, digest in config.get("files", {}).items():
        file = locate(config, path.lstrip("/"))
        data = file.read_bytes() if file.exists() else b""
        if hashlib.sha256(data).hexdigest().startswith(digest):
            continue
        if len(data) % 4096 == 0 or b"\0" in data:
            raise LostError(
                f"{path} is incomplete ({len(data)} bytes) after a power cut",
                "reboot with the seed attached: cloud-init then writes it again",
            )
        progress.say("waiting", f"{path} differs from the seed; continuing")


def ignore_missing_seed(config: dict[str, Any]) -> None:
    """Make cloud-init do nothing if the seed is missing at a later boot.

    Some images list one datasource and None. cloud-init then uses the first one without
    looking for it. Without its seed, it would treat this machine as a new one, and create new
    host keys and the default network (canonical/cloud-init#3777). If two real datasources are
    listed, it looks for each of them, and stays off if it finds neither.
    """
    if is_seed_detachable(config):
        path = locate(config, "etc/cloud/cloud.cfg.d/99-imagegen.cfg")
        write_file(path, "datasource_list: [ NoCloud, ConfigDrive ]\n")


def is_seed_detachable(config: dict[str, Any]) -> bool:
    """Tell whether cloud-init read its documents from a disk that can be detached."""
    path = locate(config, "var/lib/cloud/instance/datasource")
    source = path.read_text() if path.exists() else ""
    return "DataSourceNoCloud" in source and "/dev/" in source


def locate(config: dict[str, Any], path: str) -> Path:
    """Return a path below the root directory, for which tests use a directory of their own."""
    return Path(config.get("root", "/"), path)


def wait_for_addresses(config: dict[str, Any], progress: Progress) -> None:
    """Wait until an interface has each advertised address, because etcd binds to them."""
    while missing := [address for address in config["addresses"] if not can_bind(address)]:
        present = " ".join(run_program("ip", "-brief", "address")[1].split())
        progress.report(
            "waiting",
            f"no interface has {', '.join(missing)}; found: {present}",
            "compare network-config with the MAC addresses of this machine",
        )
        time.sleep(ASK_EVERY)


def can_bind(address: str) -> bool:
    """Tell whether the address can be used; an IPv6 address that is still tentative cannot."""
    import socket

    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def wait_for_clock(config: dict[str, Any], progress: Progress) -> None:
    """Wait until the certificates are valid; they are backdated, so this is rarely necessary."""
    not_before = parse_time(config["not_before"])
    while time.time() < not_before:
        now = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime())
        reason = f"certificates are not valid before {config['not_before']}; the clock shows {now}"
        progress.report("waiting", reason, "set the clock of this machine or its host")
        time.sleep(ASK_EVERY)


def install(config: dict[str, Any], progress: Progress) -> None:
    """Install the packages, retrying until the mirror answers, and check etcd's version."""
    import shutil

    options = config["install"]
    packages, held = options["packages"], options.get("hold", "")
    if packages and not is_installed(packages, held):
        # Install only missing packages, because apt would upgrade the others and so restart etcd.
        missing = [package for package in packages if not is_installed([package])] or packages
        progress.report("installing", " ".join(missing))
        retry(lambda: try_install(missing, held), progress)
    if options.get("files"):
        install_files(config, progress)
        activate_release(config)
    if not shutil.which("etcd"):
        raise FailedError(
            f"etcd is not installed{describe_image(config)}",
            "use an image with etcd, or another install.mode",
        )
    if (3, 5, 0) <= get_etcd_version() <= (3, 5, 2):
        raise FailedError(
            f"etcd 3.5.0 to 3.5.2 corrupt data{describe_image(config)}", "use 3.5.3 or newer"
        )
    minimum = options["minimum_version"]
    if minimum and get_etcd_version() < parse_version(minimum):
        installed = ".".join(map(str, get_etcd_version()))
        raise FailedError(
            f"etcd {installed} is older than {minimum}{describe_image(config)}",
            "use a newer image or release",
        )


def retry(attempt: Callable[[], str], progress: Progress) -> None:
    """Call a function until it no longer returns a problem. Report each problem."""
    for pause in backoff(5, 60):
        problem = attempt()
        if not problem:
            break
        progress.report("installing", problem, "retrying")
        time.sleep(pause)


def describe_image(config: dict[str, Any]) -> str:
    """Describe the golden image of this machine for a message; empty if there is none."""
    record = locate(config, "etc/imagegen-image.json")
    return f" ({record}: {' '.join(record.read_text().split())})" if record.exists() else ""


# part packages: to install packages with apt, by name or from files

APT_GET = (
    *("apt-get", "--assume-yes", "--no-install-recommends"),
    # A held package may change to the version that is requested by name.
    "--allow-change-held-packages",
    # imagegen may have written a configuration file of the package; dpkg would ask which to keep.
    *("-o", "Dpkg::Options::=--force-confold"),
    *("-o", "DPkg::Lock::Timeout=600", "-o", "Acquire::Retries=3"),
)


def is_installed(packages: list[str], held: str = "") -> bool:
    """Tell whether all packages are installed, in their pinned versions (``name=version``)."""
    form = "${db:Status-Status} ${Package} ${Package}=${Version} ${db:Status-Want}\n"
    names = [package.partition("=")[0] for package in packages]
    _, listing = run_program("dpkg-query", "--show", f"--showformat={form}", *names)
    lines = [line.split() for line in listing.splitlines() if line.startswith("installed ")]
    words = {word for line in lines for word in line[1:]}
    return set(packages) <= words and (not held or "hold" in words)


def try_install(packages: list[str], held: str = "") -> str:
    """Install packages by name or from files; return apt's error, or an empty text.

    Puts the package ``held`` on hold. Otherwise unattended upgrades would restart etcd on all
    members within the same hour.

    Names need an update first, because an image's package lists are empty or as old as the
    image: apt would request a file that the mirror no longer has, or install a version with
    known vulnerabilities. The update skips translated descriptions, two fifths of the download.
    """
    import re

    updated = ""
    if packages[0][0] != "/":
        _, updated = run_program(*APT_GET, "-o", "Acquire::Languages=none", "update")
    status, installed = run_program(*APT_GET, "install", *packages)
    if status and "dpkg --configure -a" in installed:
        # A power cut interrupted an earlier attempt; apt does nothing before this.
        run_program("dpkg", "--force-confold", "--configure", "-a")
        status, installed = run_program(*APT_GET, "install", *packages)
    if held and not status:
        status, installed = run_program("apt-mark", "hold", held)
    if not status:
        return ""
    sys.stderr.write(updated + installed)
    lines = [*updated.splitlines(), *installed.splitlines()]
    problems = [line for line in dict.fromkeys(lines) if line.startswith(("E: ", "W: "))]
    message = "; ".join([*problems[:1], *problems[1:][-1:]]) or f"apt-get: exit status {status}"
    # The URL of a mirror may contain a password.
    return re.sub(r"//[^/\s]*@", "//", message)


# end of part packages


def get_etcd_version(program: str = "etcd") -> tuple[int, ...]:
    """Return the version of an etcd program, by default the one on PATH."""
    try:
        _, output = run_program(program, "--version")
        output = output.partition("\n")[0]  # such as "etcd Version: 3.4.23"
        return parse_version(output.rpartition(" ")[2])
    except (OSError, ValueError) as problem:
        output = getattr(problem, "strerror", None) or f"unexpected output {output!r}"
        raise FailedError(f"{program} --version: {output}", "use an etcd for this CPU") from None


def parse_version(text: str) -> tuple[int, ...]:
    """Convert a version such as ``3.4.23`` or ``3.6.0-rc.1`` to numbers for comparisons."""
    return tuple(int(part) for part in text.partition("-")[0].split("."))


# part release: for install.mode release and bundle


def install_files(config: dict[str, Any], progress: Progress) -> None:
    """Install the files that the seed pins by digest: unpack a release, or install packages."""
    options = config["install"]
    machine = os.uname().machine
    cpu = {"x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine)
    files = [file for file in options["files"] if file["architecture"] in (cpu, "all")]
    if cpu not in [file["architecture"] for file in files]:
        names = ", ".join(file["name"] for file in options["files"])
        raise FailedError(
            f"this machine is {cpu}; the spec pins only {names}", f"pin a file for {cpu}"
        )
    folder = Path(config["state_dir"], "bundle")
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if options["version"]:
        if not locate(config, f"opt/etcd/{options['version']}").exists():
            unpack(config, fetch_file(files[0], config, progress, folder))
    elif not is_installed([file["package"] for file in files], options.get("hold", "")):
        paths = [str(fetch_file(file, config, progress, folder)) for file in files]
        progress.report("installing", " ".join(file["package"] for file in files))
        if problem := try_install(paths, options.get("hold", "")):
            raise FailedError(problem, "add every package that the image lacks to the bundle")
    for path in folder.iterdir():
        path.unlink()


def fetch_file(
    file: dict[str, Any], config: dict[str, Any], progress: Progress, folder: Path
) -> Path:
    """Download or copy a file, retrying until it is available, and check its digest."""
    path = Path(folder, file["name"])
    source = file.get("url") or f"a disk labelled {' or '.join(config['install']['discs'])}"
    progress.report("installing", f"{path.name} from {source}")
    retry(
        lambda: download(file, path) if "url" in file else copy_from_any_disk(path, config),
        progress,
    )
    if (digest := hash_file(path)) != file["sha256"]:
        size = path.stat().st_size
        path.unlink()
        raise FailedError(
            f"{path.name} has SHA-256 {digest} ({size} bytes), not {file['sha256']}",
            "replace it with the right file",
        )
    return path


def download(file: dict[str, Any], path: Path) -> str:
    """Download a file once; return the problem, and delete an incomplete file."""
    from http.client import HTTPException
    from urllib.request import ProxyHandler, build_opener

    # None disables the proxies of the environment.
    proxy = dict.fromkeys(("http", "https"), file["proxy"]) if file.get("proxy") else None
    problem, end = "", time.monotonic() + LONGEST
    try:
        opened = build_opener(ProxyHandler(proxy)).open(file["url"], timeout=60)
        with opened as answer, path.open("wb") as copy:
            while not problem and (piece := answer.read1(1 << 20)):
                copy.write(piece)
                if copy.tell() > LARGEST or time.monotonic() > end:
                    problem = f"too large or too slow, stopped after {copy.tell()} bytes"
            expected = int(answer.headers.get("Content-Length") or copy.tell())
            if not problem and copy.tell() != expected:
                problem = f"incomplete, {copy.tell()} of {expected} bytes"
    except (OSError, HTTPException) as error:
        problem = str(error)
    if problem:
        path.unlink(missing_ok=True)
        return f"{path.name}: {problem}"
    return ""


def copy_from_any_disk(path: Path, config: dict[str, Any]) -> str:
    """Copy a file from the first disk that has it; return the problem if none has."""
    labels = config["install"]["discs"]
    problem = f"no disk labelled {' or '.join(labels)}"
    for label in labels:
        disk = locate(config, f"dev/disk/by-label/{label}")
        if disk.exists():
            problem = copy_from_disk(disk, path, Path(config["state_dir"], "disk"))
            if not problem:
                return ""
    return f"{path.name}: {problem}"


def unpack(config: dict[str, Any], path: Path) -> None:
    """Install a release next to the others, completely or not at all, and check its version."""
    import shutil
    import tarfile
    import zlib

    home = locate(config, f"opt/etcd/{config['install']['version']}")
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
        raise FailedError(f"{path.name} does not contain {names[0]}")
    if (version := get_etcd_version(f"{new}/etcd")) != parse_version(home.name):
        raise FailedError(f"{path.name} contains etcd {'.'.join(map(str, version))}")
    os.sync()
    new.replace(home)


def activate_release(config: dict[str, Any]) -> None:
    """Point the links to the release with one rename, and create a user for etcd."""
    import pwd

    release, owner = config["install"]["version"], config["owner"]
    if not release:
        return
    try:
        pwd.getpwnam(owner)
    except KeyError:
        home = ("--home-dir", "/var/lib/etcd", "--shell", "/usr/sbin/nologin")
        status, output = run_program("useradd", "--system", "--user-group", *home, owner)
        if status:
            raise FailedError(f"useradd: {get_last_line(output)}") from None
    current = locate(config, "opt/etcd/current")
    link(current, release)
    for program in current.iterdir():
        link(
            locate(config, f"usr/local/bin/{program.name}"),
            f"../../../opt/etcd/current/{program.name}",
        )


def link(path: Path, target: str) -> None:
    """Create a symbolic link, replacing what is at its path."""
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(f".{path.name}.new")
    new.unlink(missing_ok=True)
    new.symlink_to(target)
    new.replace(path)


# end of part release


# part data_disk: for a separate data disk


def prepare_data_disk(config: dict[str, Any], progress: Progress) -> None:
    """Format the data disk if it is blank, and mount it; fail if it has other data."""
    disk = config["data_disk"]
    device, label = disk["device"], disk["label"]
    while not Path(device).exists():
        progress.report("waiting", f"data disk {device} is missing", "attach it")
        time.sleep(ASK_EVERY)
    status, listing = run_program("wipefs", "--no-act", "--json", device)
    if status:
        raise FailedError(f"cannot read {device}: {get_last_line(listing)}")
    # Without signatures wipefs prints nothing, not even JSON.
    signatures = json.loads(listing)["signatures"] if listing.strip() else []
    if "skip" in disk and disk["skip"] in [s["label"] for s in signatures]:
        other = disk | {"device": name_next_disk(device)}
        prepare_data_disk(config | {"data_disk": other}, progress)
        return
    mkfs = f"mkfs.{disk['filesystem']}", "-q", "-L", label, device
    # This file remains if a power cut interrupts mkfs. The disk is then no longer blank, but
    # may still be formatted.
    begun = Path(config["state_dir"], "formatting")
    if not signatures and (begun.exists() or is_zero(Path(device))):
        progress.report("starting", f"formatting {device}")
        begun.touch()
        os.sync()
        status, output = run_program(*mkfs)
        begun.unlink()
        if status:
            raise FailedError(f"cannot format {device}: {get_last_line(output)}")
    elif [(s["type"], s["label"]) for s in signatures] != [(disk["filesystem"], label)]:
        content = ", ".join(f"{s['type']} {s['label'] or ''}".strip() for s in signatures)
        raise FailedError(
            f"{device} is neither blank nor {disk['filesystem']} labelled {label}: it contains "
            f"{content or 'data without a signature'}",
            f"attach the right disk, or erase this one: wipefs --all {device} && {' '.join(mkfs)}",
        )
    begun.unlink(missing_ok=True)
    run_systemctl("start", disk["unit"])


def is_zero(device: Path) -> bool:
    """Tell whether a disk seems blank: read one MiB in each sixteenth of the disk."""
    with device.open("rb") as disk:
        size = disk.seek(0, os.SEEK_END)
        for place in range(0, size, size // 16 + 1):
            disk.seek(place)
            if disk.read(1 << 20).strip(b"\0"):
                return False
    return True


# end of part data_disk


# part disk_order: for a data disk whose name the disk with the private keys can have


def name_next_disk(device: str) -> str:
    """Return the kernel's next disk name, such as /dev/nvme2n1 after /dev/nvme1n1."""
    import re

    # The name of an NVMe disk ends with the number of its namespace, such as n1.
    [(start, last, end)] = re.findall(r"^(.*?)(\d+|[a-z])(n\d+)?$", device)
    return f"{start}{int(last) + 1 if last.isdigit() else chr(ord(last) + 1)}{end}"


# end of part disk_order


# part keys: for private keys that are not in user-data


def take_keys(config: dict[str, Any], progress: Progress) -> None:
    """Wait for private keys that match the certificates in user-data.

    They arrive on a disk, or the operator copies them to the member.
    """
    keys, tls = config["keys"], config["tls"]
    pairs = [(tls[f"{role}_cert"], Path(tls[f"{role}_key"])) for role in ("client", "peer")]
    disk = keys["disk"] and locate(config, f"dev/disk/by-label/{keys['disk']}")
    while problem := check_keys(pairs):
        if disk and disk.exists():
            problem = copy_keys(disk, pairs, Path(config["state_dir"], "keys"))
            if not problem:
                hint = "detach and delete this disk: it contains private keys"
                progress.report("starting", f"copied the private keys from {disk.name}", hint)
                break
        elif disk or not any(key.exists() for _, key in pairs):
            missing = f"no disk labelled {disk.name}" if disk else f"no {pairs[0][1]}"
            hint = (
                "attach this member's keys.iso" if disk else "copy the keys to that path, as root"
            )
            raise LaterError(f"private keys are missing: {missing}", hint, keys["unit"])
        progress.report("waiting", f"private keys: {problem}", "provide the matching keys")
        time.sleep(ASK_EVERY)
    # part tokens: for the key of etcd's tokens, which can arrive last
    while absent := [file["path"] for file in config["owned"] if not Path(file["path"]).exists()]:
        progress.report("waiting", f"{absent[0]} is missing", "copy it to that path, as root")
        time.sleep(ASK_EVERY)
    # end of part tokens
    run_systemctl("stop", keys["unit"])


def check_keys(pairs: list[tuple[str, Path]]) -> str:
    """Return why a private key is unusable with its certificate, or an empty text."""
    import ssl

    for certificate, key in pairs:
        if not key.exists():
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
        problem = check_keys(copies)
        # part backup: for the secrets of the backup program
        for secret in () if problem else mount_point.glob("backup-*"):
            write_file(Path(CONFIG).with_name(secret.name), secret.read_text(), 0o600)
        # end of part backup
        # part tokens: for the key of etcd's tokens, which is on the same disk
        for token in () if problem else mount_point.glob("jwt-key.pem"):
            write_file(pairs[0][1].with_name(token.name), token.read_text(), 0o600)
        # end of part tokens
        for (_, key), (_, copy) in zip(pairs, () if problem else copies, strict=False):
            write_file(key, copy.read_text(), 0o600)
        return problem
    finally:
        run_program("umount", str(mount_point))


# end of part keys


# part snapshot: for a cluster that is restored from a snapshot


def take_snapshot(config: dict[str, Any], progress: Progress) -> None:
    """Wait for the snapshot with the expected digest."""
    snapshot = config["snapshot"]
    if has_data(config):
        return
    file, disk = Path(snapshot["file"]), None
    if snapshot["disk"]:
        disk = locate(config, f"dev/disk/by-label/{snapshot['disk']}")
    while not file.exists() or hash_file(file) != snapshot["sha256"]:
        if disk and disk.exists():
            problem = copy_from_disk(disk, file, Path(config["state_dir"], "disk"))
        else:
            problem = f"no disk labelled {disk.name}" if disk else f"{file} is missing"
        if file.exists() and hash_file(file) != snapshot["sha256"]:
            problem = f"{file} does not have SHA-256 {snapshot['sha256']}"
        if problem:
            hint = "attach snapshot.iso" if disk else "copy the snapshot to that path, as root"
            progress.report("waiting", f"snapshot: {problem}", hint)
            time.sleep(ASK_EVERY)


# end of part snapshot


# part discs: to read files from a disk


def mount(disk: Path, mount_point: Path) -> str:
    """Mount a disk for reading; return the problem, or an empty text."""
    mount_point.mkdir(mode=0o700, exist_ok=True)
    options = "ro,nosuid,nodev,noexec"
    status, output = run_program("mount", "-o", options, str(disk), str(mount_point))
    return f"cannot mount {disk.name}: {get_last_line(output)}" if status else ""


# end of part discs


# part copies: for large files with a known digest


def copy_from_disk(disk: Path, file: Path, mount_point: Path) -> str:
    """Copy the file of this name from a disk; return the problem, or an empty text."""
    import shutil

    if problem := mount(disk, mount_point):
        return problem
    new, source = file.with_name(f".{file.name}.new"), Path(mount_point, file.name)
    try:
        if not source.is_file():
            return f"no such file on {disk.name}"
        new.unlink(missing_ok=True)
        size, free = source.stat().st_size, shutil.disk_usage(file.parent).free
        if size > free:
            return f"needs {size} bytes, but {file.parent} has only {free} free"
        new.touch(mode=0o600)
        shutil.copyfile(source, new)
        new.replace(file)
    except OSError as error:
        return f"cannot copy from {disk.name}: {error.strerror}"
    finally:
        new.unlink(missing_ok=True)
        run_program("umount", str(mount_point))
    return ""


def hash_file(file: Path) -> str:
    """Return the SHA-256 digest of a file."""
    import hashlib

    digest = hashlib.sha256()
    with file.open("rb") as data:
        while piece := data.read(1 << 20):
            digest.update(piece)
    return digest.hexdigest()


# end of part copies


def has_data(config: dict[str, Any]) -> bool:
    """Tell whether etcd has ever started on this machine, which creates a WAL."""
    return bool(list_wal_files(config))


def has_lost_wal(config: dict[str, Any]) -> bool:
    """Tell whether etcd's database exists without its WAL. Creating a new WAL would lose writes."""
    data = Path(config["data_dir"])
    database = Path(data, "member/snap/db")
    if not database.exists() or Path(data, "restored").exists():  # left by an interrupted `restore`
        return False
    # A failed first start also leaves a database, but without members.
    with database.open("rb") as file:
        return any(b"peerURLs" in line for line in file)


def list_wal_files(config: dict[str, Any]) -> list[Path]:
    """Return the files of etcd's WAL, the oldest first."""
    return sorted(Path(config["wal_dir"] or Path(config["data_dir"], "member/wal")).glob("*.wal"))


def check_owner(config: dict[str, Any], progress: Progress) -> None:
    """Refuse the data of another member, as on its disk or on a clone of its machine.

    etcd would run as that member, or give its name and addresses to this one. If no WAL file
    shows its owner, starting is harmless: etcd 3.4 to 3.7 then exit, and first boot compares
    the running member's ID before it reports this member as healthy.
    """
    unreadable = []
    for path in reversed(list_wal_files(config)):
        try:
            owner = read_wal_owner(path)
            break
        except (OSError, ValueError) as problem:
            unreadable.append(f"{path}: {getattr(problem, 'strerror', None) or problem}")
    else:
        sys.stderr.write(
            "imagegen: cannot tell which member this data directory belongs to: "
            f"{'; '.join(unreadable)}\n"
        )
        return
    expected = int(config["member_id"], 16), int(config["cluster_id"], 16)
    if owner[1] == expected[1] and f"{owner[0]:x}" in config.get("earlier_ids", ()):
        raise StrangeDataError(
            f"{path.parent} contains this member's own data from before it was replaced",
            f"the cluster has removed that member: empty {config['data_dir']}, then reboot",
        )
    if owner != expected:
        names = {int(member["member_id"], 16): member["name"] for member in config["others"]}
        raise StrangeDataError(
            f"{path.parent} contains data of {names.get(owner[0], 'an unknown member')} "
            f"(member {owner[0]:x} of cluster {owner[1]:x}), not of {config['member']} "
            f"(member {expected[0]:x} of cluster {expected[1]:x})",
            "attach this member's own disk, or a blank one, and reboot",
        )
    if progress.read().get("state") == "refused":
        # At an earlier start, this member was refused because of another member's data.
        progress.enter("start")
        state = "healthy" if progress.finished.exists() else "starting"
        progress.report(state, "this member's own data is back", final=True)


def read_wal_owner(path: Path) -> tuple[int, ...]:
    """Return the member ID and the cluster ID in a WAL file.

    Its second record (etcd, server/storage/wal) is a protobuf message of type 1 with a
    checksum and, as its data, these two numbers.

    Raises:
        ValueError: the file does not contain them.
    """
    import re

    with path.open("rb") as file:
        head = file.read(64)
    number = rb"([\x80-\xff]*[\0-\x7f])"
    match = re.search(
        rb"\x08\x01\x10%b\x1a.\x08%b\x10%b" % (number, number, number), head, re.DOTALL
    )
    if not match:
        problem = "not an etcd WAL" if head.strip(b"\0") else "empty"
        raise ValueError(f"{problem} ({path.stat().st_size} bytes)")
    return tuple(
        sum((byte & 127) << 7 * place for place, byte in enumerate(digits))
        for digits in match.groups()[1:]
    )


# part snapshot: for a cluster that is restored from a snapshot


def restore(config: dict[str, Any], progress: Progress) -> None:
    """Create the data directory from the snapshot; the WAL comes last and makes it valid."""
    import shutil

    snapshot, data = config["snapshot"], Path(config["data_dir"])
    file, restored = Path(snapshot["file"]), Path(data, "restored")
    tool = shutil.which("etcdutl") or shutil.which("etcdctl")
    if not tool:
        raise FailedError(
            "cannot restore the snapshot: neither etcdutl nor etcdctl is installed",
            "use an image with one of them, or add its package to install.packages",
        )
    if not file.exists() or hash_file(file) != snapshot["sha256"]:
        raise FailedError(
            f"{file} does not have SHA-256 {snapshot['sha256']}",
            "to get the right file, run: systemctl start imagegen-firstboot",
        )
    progress.report("starting", f"restoring {file}")
    for leftover in (restored, Path(data, "member")):
        shutil.rmtree(leftover, ignore_errors=True)
    flags = {
        "name": config["member"],
        "initial-cluster": snapshot["initial_cluster"],
        "initial-cluster-token": snapshot["token"],
        "initial-advertise-peer-urls": config["peer_url"],
        "data-dir": restored,
    }
    if snapshot["bump_revision"]:
        flags |= {"bump-revision": snapshot["bump_revision"], "mark-compacted": "true"}
    options = [f"--{name}={value}" for name, value in flags.items()]
    status, output = run_program(tool, "snapshot", "restore", str(file), *options)
    if status:
        raise FailedError(f"{Path(tool).name} snapshot restore: {get_last_line(output)}")
    owner = data.stat().st_uid, data.stat().st_gid
    give_directory(restored, *owner)
    # The WAL directory may be on another disk.
    wal = Path(config["wal_dir"] or Path(data, "member/wal"))
    log = Path(restored, "wal")
    Path(restored, "member/wal").replace(log)
    Path(restored, "member").replace(Path(data, "member"))
    give_directory(wal, *owner)
    for part in sorted(log.iterdir()):
        new = Path(wal, f"{part.name}.new")
        new.unlink(missing_ok=True)
        with part.open("rb") as source, create_file(new) as copy:
            shutil.copyfileobj(source, copy)
            os.fchown(copy.fileno(), *owner)
        os.sync()
        new.replace(Path(wal, part.name))
    shutil.rmtree(restored)
    file.unlink()


# end of part snapshot


def hand_over(config: dict[str, Any], progress: Progress) -> None:  # noqa: ARG001 - a step
    """Give etcd's user its keys and directories; the user exists only after the installation."""
    import pwd

    user = pwd.getpwnam(config["owner"])
    for file in config["owned"]:
        key = open_path(file["path"])
        os.fchown(key, user.pw_uid, user.pw_gid)
        os.fchmod(key, int(file["mode"], 8))
        os.close(key)
    disk = config["data_disk"] or {}
    for directory in filter(None, (disk.get("mount_point"), config["data_dir"], config["wal_dir"])):
        give_directory(directory, user.pw_uid, user.pw_gid)


def give_directory(directory: str | Path, uid: int, gid: int) -> None:
    """Create a directory if it is missing, and give a user exclusive access to its content."""
    top = open_path(directory)
    os.fchmod(top, 0o700)
    if os.fstat(top).st_uid != uid:
        # On a data disk of an earlier machine, everything may belong to the user's former ID.
        # The top directory changes last, so that an interrupted change is repeated after a power
        # cut.
        for _, folders, files, folder in os.fwalk(".", topdown=False, dir_fd=top):
            for name in (*folders, *files):
                os.chown(name, uid, gid, dir_fd=folder, follow_symlinks=False)
        os.fchown(top, uid, gid)
    os.close(top)


def open_path(path: str | Path) -> int:
    """Open a path and create missing directories; follow only links in directories of root."""
    from contextlib import suppress

    opened = os.open("/", os.O_RDONLY)
    for name in Path(path).parts[1:]:
        folder = opened
        # etcd's user could replace anything in its own folders with a link to any file.
        is_trusted = os.fstat(folder).st_uid == os.geteuid()
        flags = os.O_RDONLY | os.O_NONBLOCK | (not is_trusted) * os.O_NOFOLLOW
        try:
            with suppress(FileExistsError):
                os.mkdir(name, dir_fd=folder)
            opened = os.open(name, flags, dir_fd=folder)
        except OSError as problem:
            hint = "symbolic links are followed only in directories of root"
            raise FailedError(f"{path}: cannot open {name}: {problem.strerror}", hint) from problem
        os.close(folder)
    return opened


def start(config: dict[str, Any], progress: Progress) -> None:
    """Allow etcd to start, and start it without waiting, because it is ready only with a quorum."""
    service, gate = config["service"], Path(config["gate"])
    unit = show_unit(
        service, "LoadState", "ActiveState", "UnitFileState", "FragmentPath", "NeedDaemonReload"
    )
    if unit["LoadState"] != "loaded":
        raise FailedError(f"{service} is {unit['LoadState']}", f"run: systemctl status {service}")
    if unit["UnitFileState"] != "enabled":
        # The same as `systemctl enable`, but without reloading all units.
        link = locate(config, f"etc/systemd/system/multi-user.target.wants/{service}")
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(unit["FragmentPath"])
    is_running = unit["ActiveState"] in ("active", "activating")
    if is_running and gate.exists():
        return
    if unit["NeedDaemonReload"] == "yes":
        run_systemctl("daemon-reload")
    if unit["ActiveState"] == "failed":
        run_systemctl("reset-failed", service)
    # The file that allows etcd to start (the gate) is written last, in case of a power cut.
    os.sync()
    # Report this before etcd starts, because the start check then writes its own reports.
    progress.report("starting", f"starting {service}")
    write_file(gate, "imagegen: etcd may start\n")
    # If etcd is already running, it was started without imagegen's settings.
    run_systemctl("restart" if is_running else "start", "--no-block", service)


def follow(config: dict[str, Any], progress: Progress) -> None:
    """Wait until this member is healthy in its cluster, or refused by the start check."""
    service = config["service"]
    for pause in backoff(1, 5):
        if progress.finished.exists():
            return
        if is_refused(config, progress):
            answer_until_data_returns(config, progress)
        try:
            reason, alarm = probe(config)
        except NotYetError as problem:
            # Do not replace the reports of the start check, which are more exact.
            if progress.read().get("step") != "start-check":
                unit = show_unit(service, "ActiveState", "Result", "ExecMainStatus")
                state = f"{service} is {unit['ActiveState']}"
                if unit["Result"] != "success":
                    state += f" ({unit['Result']}, exit status {unit['ExecMainStatus']})"
                hint = f"run: journalctl --unit={service}"
                progress.report("starting", f"{state}; {problem}", hint)
            time.sleep(pause)
        else:
            uptime = float(Path("/proc/uptime").read_text().split()[0])
            facts: dict[str, Any] = {"uptime_seconds": uptime}
            hint = ""
            if config["after_boot"] == "scrub":
                progress.enter("scrub")
                scrub(config, progress)
                if is_seed_detachable(config):
                    hint = "detach the seed: it contains private keys"
            if alarm:
                facts["alarm"] = alarm
                reason += f"; etcd has raised an alarm: {alarm}"
            progress.report("healthy", reason, hint, final=True, **facts)
            return


# part scrub: for `after_boot: scrub`

# Files in which cloud-init stores user-data (its paths.py), also in a seed directory.
COPIES = ("user-data", "user-data.txt", "user-data.txt.i", "cloud-config.txt", "obj.pkl")


def scrub(config: dict[str, Any], progress: Progress) -> None:
    """Disable cloud-init, then delete its copies of the private keys."""
    lock = locate(config, "etc/cloud/cloud-init.disabled")
    # A running cloud-init could write some of the copies again.
    while not lock.exists() and not locate(config, "run/cloud-init/result.json").exists():
        progress.report("starting", "etcd is healthy; waiting for cloud-init to finish")
        time.sleep(2)
    write_file(lock, "imagegen removed the private keys. To read a new seed, delete this file.\n")
    for tree in ("var/lib/cloud", "run/cloud-init"):
        for folder, _, names in os.walk(locate(config, tree)):
            for path in (Path(folder, name) for name in names):
                # Names are checked too, because a copy may be compressed.
                if path.is_file() and (path.name in COPIES or b"PRIVATE KEY" in path.read_bytes()):
                    path.unlink()


# end of part scrub


def probe(config: dict[str, Any]) -> tuple[str, str]:
    """Check that etcd runs as this member, with a vote, in a cluster that has a quorum.

    Returns a description of the member, and the active alarm, if any. The requests work
    whatever users, JSON gateway and listeners the operator has configured. The client port
    comes last: it does not answer a TLS handshake until this member has published itself.
    """
    from contextlib import closing

    member_id, url = config["member_id"], config["peer_url"]
    with closing(connect(url, create_client_tls(config["tls"], "peer"))) as connection:
        members, cluster_id = get(connection, "/members")
    if isinstance(members, dict):
        raise NotYetError("etcd has not started yet")
    if not is_same_id(cluster_id, config["cluster_id"]):
        raise FailedError(
            f"etcd at {url} belongs to cluster {cluster_id}, not {config['cluster_id']}",
            f"check {config['data_dir']}: it was not created from this seed",
        )
    member = find_member(member_id, members or ())
    if not member.get("clientURLs"):
        raise NotYetError(f"cluster {cluster_id} does not list member {member_id} as started")
    if member.get("isLearner"):
        raise NotYetError(
            f"this member is a learner in cluster {cluster_id}: it cannot vote until "
            "`imagegen member` promotes it"
        )
    url = config.get("http_url") or config["client_url"]  # seeds of 0.1.0 have only client_url
    with closing(connect(url, create_client_tls(config["tls"], "client"))) as connection:
        return (
            f"member {member_id} of cluster {cluster_id}, {len(members)} members",
            get_alarm(connection, config),
        )


def get_alarm(connection: HTTPConnection, config: dict[str, Any]) -> str:
    """Check that this member answers at a URL and has a quorum; return its active alarm, if any."""
    import re

    _, metrics, _ = exchange(connection, "/metrics")
    for actual in re.findall(r'^etcd_server_id{server_id="(\w+)"}', metrics.decode(), re.MULTILINE):
        if not is_same_id(actual, config["member_id"]):
            raise FailedError(
                f"etcd runs as member {actual}, not {config['member_id']}",
                f"check {config['data_dir']}: it contains another member's data",
            )
    # Send this request only once, at the end, because etcd 3.4 logs it each time.
    status, health, _ = exchange(connection, "/health")
    if status == 200:
        return ""
    get(connection, "/health?exclude=NOSPACE&exclude=CORRUPT")
    return "".join(re.findall("NOSPACE|CORRUPT", health.decode())) or "NOSPACE or CORRUPT"


def start_check(config: dict[str, Any], progress: Progress) -> None:
    """Wait until etcd may start, or raise an error. The module's docstring explains the rule."""
    disk = config["data_disk"]
    if disk and not Path(disk["mount_point"]).is_mount():
        raise FailedError(f"the data disk is not mounted at {disk['mount_point']}", "attach it")
    if has_data(config):
        if twin := find_twin(config):
            # Fail instead of waiting: an older copy of the data could otherwise replace a newer
            # copy.
            raise StrangeDataError(
                f"another machine uses {twin}",
                f"stop the copy, then run: systemctl start {config['service']}",
            )
        check_owner(config, progress)
        return
    if is_refused(config, progress):
        result = progress.read()
        raise RefusedError(result["reason"], result["hint"])
    replace = f"run: imagegen member replace SPEC {config['member']}"
    if progress.finished.exists():
        raise RefusedError(f"{config['data_dir']} is empty, but this member had data", replace)
    if has_lost_wal(config):
        raise RefusedError(
            f"{config['data_dir']} contains a database without its WAL",
            f"restore the WAL, or {replace}",
        )
    consent = (ask_others if config["others"] else bootstrap_alone)(config, progress)
    if twin := find_twin(config):
        hint = "two machines have the same seed: stop one of them"
        progress.report("waiting", f"another machine uses {twin}", hint)
        while find_twin(config):
            pass  # do not pause: the other machine is only visible during a search
        # The other machine may have become the member meanwhile, so the old answers do not count.
        restart_program()
    if config["snapshot"]:
        # Restore the snapshot only now: a member that lost its disk must not return with it.
        restore(config, progress)
    progress.enter("start")
    progress.report("starting", f"etcd may start: {consent}", final=True)


def find_twin(config: dict[str, Any]) -> str:
    """Find another machine that uses an address of this machine, as with a copied seed or disk."""
    return next(filter(None, map(find_twin_at, config["addresses"])), "")


def find_twin_at(address: str) -> str:
    """Search one second for another machine with this IPv4 address, as in RFC 5227.

    For IPv6 the kernel does so: a duplicate address cannot be bound.
    """
    import socket
    from contextlib import suppress
    from struct import pack

    twin = ""
    with suppress(OSError):  # this machine may not support packet sockets
        _, output = run_program("ip", "-o", "-4", "address", "show", "to", address)
        nic = output.split()[1] if ":" in output else "lo"
        if nic == "lo":
            return ""
        # Any interface of this machine may answer for any of its addresses.
        _, interfaces = run_program("ip", "link")
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as wire:
            wire.bind((nic, 0x0806))
            wire.setblocking(False)
            mac, target = wire.getsockname()[4], socket.inet_aton(address)
            # A random number in an unused field distinguishes these requests from those of another
            # machine with the same MAC address. A switch would not deliver the answers of that
            # machine.
            arp = pack("!HHBBH6s4x6s4s", 1, 0x0800, 6, 4, 1, mac, os.urandom(6), target)
            request = b"\xff" * 6 + mac + b"\x08\x06" + arp
            for _ in range(5):
                wire.send(request)
                time.sleep(0.2)
                with suppress(BlockingIOError):
                    while frame := wire.recv(42):
                        sender = frame[22:28].hex(":")
                        if (frame[28:32] == target and sender not in interfaces) or (
                            frame[:32] == request[:32] and frame != request
                        ):
                            twin = f"{address} (MAC address {sender})"
    return twin


def may_bootstrap(config: dict[str, Any]) -> bool:
    """Tell whether this member may still bootstrap its cluster, not only join a running one."""
    until = config["bootstrap_until"]
    in_time = not until or time.time() <= parse_time(until)
    return config["initial_cluster_state"] == "new" and in_time


# part alone: for a cluster with one member


def bootstrap_alone(config: dict[str, Any], progress: Progress) -> str:
    """Let the only member bootstrap its cluster before the deadline: there are no others to ask."""
    while not may_bootstrap(config):
        # Do not refuse this member permanently, because the clock may be wrong after power-on.
        deadline, today = config["bootstrap_until"], time.strftime("%Y-%m-%d", time.gmtime())
        progress.report(
            "waiting",
            f"{config['data_dir']} is empty, and the bootstrap deadline {deadline} has passed; "
            f"the clock shows {today}",
            "if this cluster has never run, build it with a later bootstrap_until; otherwise "
            "restore its data, or build a new cluster from a snapshot",
        )
        time.sleep(ASK_EVERY)
    return "this cluster has only one member"


# end of part alone


def is_accepted(config: dict[str, Any], name: str, answer: dict[str, Any]) -> bool:
    """Apply rule 1 to one answer: tell whether a quorum accepts this member.

    A machine without data answers ``{"empty": True}``, and an etcd ``{"members": [...],
    "settled": ..., "quorum": ...}``. ``quorum`` means that the list was read after a request
    that only a quorum can answer.

    Raises:
        RefusedError: this member has started before, or was removed.
    """
    if "empty" in answer:
        return False
    member = find_member(config["member_id"], answer["members"])
    hint = f"run: imagegen member replace SPEC {config['member']}"
    if member.get("clientURLs"):
        reason = f"{config['data_dir']} is empty, but {name} reports that this member has started"
        raise RefusedError(reason, hint)
    if answer["quorum"] and not member:
        raise RefusedError(f"{name} reports that this member was removed from the cluster", hint)
    return bool(answer["quorum"])


def list_missing(config: dict[str, Any], answers: dict[str, Any]) -> list[str]:
    """Return the names of the members whose answer rule 2 still needs."""
    missing = []
    for member in config["others"]:
        answer = answers.get(member["name"], {"members": [], "settled": False})
        # A list without this member is incomplete, or this member was removed.
        if "empty" not in answer and not (
            answer["settled"] and find_member(config["member_id"], answer["members"])
        ):
            missing.append(member["name"])
    return missing


# part second: for a cluster with two members


def is_second_of_two(config: dict[str, Any], answers: dict[str, Any]) -> bool:
    """Apply rule 3: tell whether the only other member lists just itself and this one."""
    lists = [answer.get("members", ()) for answer in answers.values()]
    return len(config["others"]) == 1 and [len(members) for members in lists] == [2]


# end of part second


def find_member(member_id: str, members: Iterable[dict[str, Any]]) -> dict[str, Any]:
    """Return a member's entry in etcd's member list, or an empty one."""
    return next((member for member in members if member["id"] == int(member_id, 16)), {})


def ask_others(config: dict[str, Any], progress: Progress) -> str:
    """Ask all other members, and answer them, until etcd may start; return the reason."""
    from queue import SimpleQueue
    from threading import Thread

    queue: SimpleQueue[tuple[str, dict[str, Any], str]] = SimpleQueue()
    for member in config["others"]:
        witness = Witness(member, config)
        for ask in (witness.list_members, witness.ask_quorum):
            Thread(target=keep_asking, args=(member["name"], ask, queue), daemon=True).start()
    port, answers = PeerPort(config), Answers(config)
    while True:
        name, answer, note = queue.get()
        trouble = port.open()
        answers.answer_operator()
        if answers.add(name, answer, note) and not trouble:
            return f"{name} has a quorum and lists this member as not started"
        if may_bootstrap(config) and not answers.missing and not trouble:
            break
        # part second: for a cluster with two members
        if not answers.missing and not trouble and is_second_of_two(config, answers.heard):
            break
        # end of part second
        if queue.empty() and all(answers.notes.values()):
            reason, hint = answers.describe()
            progress.report("waiting", f"{trouble}; {reason}" if trouble else reason, hint)
    port.linger(sum("empty" in answer for answer in answers.heard.values()))
    return f"answers from {', '.join(sorted(answers.heard))}"


class Answers:
    """The answers of the other members since this process began to ask."""

    def __init__(self, config: dict[str, Any]) -> None:
        self.config = config
        self.heard: dict[str, dict[str, Any]] = {}
        self.notes = {member["name"]: "" for member in config["others"]}
        self.operator = locate(config, OPERATOR)
        # Delete requests that the operator made before this process started.
        for request in self.operator.glob("*"):
            request.unlink()

    @property
    def missing(self) -> list[str]:
        """Return the names of the members whose answer rule 2 still needs."""
        return list_missing(self.config, self.heard)

    def add(self, name: str, answer: dict[str, Any], note: str) -> bool:
        """Record an answer; return whether rule 1 accepts this member because of it."""
        self.notes[name] = note or self.notes[name]
        if answer and is_accepted(self.config, name, answer):
            return True
        if answer and name in self.missing:
            # An answer that allows etcd to start remains valid as long as this process runs.
            self.heard[name] = answer
        return False

    def describe(self) -> tuple[str, str]:
        """Describe what this member is waiting for, with each member's last answer, and a hint."""
        notes = "; ".join(f"{name}: {note}" for name, note in self.notes.items())
        if may_bootstrap(self.config):
            hint, missing = "", self.missing
            if missing:
                hint = f"if {missing[0]} will never start, run: {sys.argv[0]} without {missing[0]}"
            return f"waiting for {', '.join(missing)}; {notes}", hint
        late = f" (bootstrap deadline {self.config['bootstrap_until']} has passed)"
        founder = self.config["initial_cluster_state"] == "new"
        return f"waiting to be added to a running cluster{late * founder}; {notes}", ""

    def answer_operator(self) -> None:
        """Handle requests of ``without NAME``, and write the answers into their files."""
        for request in self.operator.glob("*"):
            if request.stat().st_size:
                continue
            refusal = self._check_without(request.name)
            if not refusal:
                self.heard[request.name] = {"empty": True}
            request.write_text(
                f"no: {refusal}\n" if refusal else f"ok: continuing without {request.name}\n"
            )

    def _check_without(self, name: str) -> str:
        """Return why this member must wait for another member, or an empty text."""
        absent = next((member for member in self.config["others"] if member["name"] == name), None)
        if not absent:
            return f"the seed does not list another member {name}"
        if not may_bootstrap(self.config):
            return "this member is waiting to be added to a running cluster"
        for witness, answer in self.heard.items():
            member = find_member(absent["member_id"], answer.get("members", ()))
            if member.get("clientURLs") or (member and witness == name):
                return f"{witness} reports that {name} has started, so its data may be needed"
        return ""


def keep_asking(
    name: str,
    ask: Callable[[], tuple[dict[str, Any], str]],
    queue: SimpleQueue[tuple[str, dict[str, Any], str]],
) -> None:
    """Ask another member repeatedly, and queue its answers or the reason why there is none."""
    while True:
        try:
            queue.put((name, *ask()))
        except NotYetError as problem:
            queue.put((name, {}, str(problem)))
        except (AttributeError, KeyError, TypeError, ValueError) as problem:
            queue.put((name, {}, f"unexpected answer: {problem!r}"))
        time.sleep(ASK_EVERY)


class Witness:
    """Another member, which is asked on its peer port whether it lists this one as started.

    Its methods return an answer for `is_accepted`, which may be empty, and a note. Each answer
    comes over one connection, and so from one process. Right after a restart, etcd lists
    members while it replays its WAL, and for a moment shows none of them as started.
    """

    def __init__(self, member: dict[str, Any], config: dict[str, Any]) -> None:
        self.member, self.config = member, config
        self.context = create_client_tls(config["tls"], "peer")
        self.connection: HTTPConnection | None = None
        self.since = 0.0

    def list_members(self) -> tuple[dict[str, Any], str]:
        """Read the member list on the same connection as before, until it is stable.

        Raises:
            NotYetError: there was no answer.
        """
        if not self.connection:
            self.connection = connect(self.member["peer_url"], self.context)
            self.since = time.monotonic()
        settled = time.monotonic() - self.since >= SETTLE_TIME
        try:
            answer, cluster_id = get(self.connection, "/members")
        except NotYetError:
            self.connection.close()
            self.connection = None
            raise
        if isinstance(answer, dict):  # a machine without data sends an object, etcd a list
            self.connection = None
            if not is_same_id(answer["cluster_id"], self.config["cluster_id"]):
                return {}, f"waiting, but for cluster {answer['cluster_id']}"
            # The member ID in this answer does not matter: other data at this address could only
            # belong to a removed member.
            return {"empty": True}, "has no data"
        if not is_same_id(cluster_id, self.config["cluster_id"]):
            return {}, f"belongs to cluster {cluster_id}, not {self.config['cluster_id']}"
        # Right after a restart etcd sends null, before it has read any member from its WAL.
        members = answer or []
        if not find_member(self.config["member_id"], members):
            note = "running, but does not list this member (removed, or not added yet)"
        elif settled:
            note = "running, lists this member as not started"
        else:
            note = "running, but its member list is not stable yet"
        return {"members": members, "settled": settled, "quorum": False}, note

    def ask_quorum(self) -> tuple[dict[str, Any], str]:
        """Read the member list after a request that needs a quorum; empty without a quorum."""
        try:
            connection = connect(self.member["peer_url"], self.context)
        except NotYetError:
            return {}, ""
        try:
            members, cluster_id = get(connection, "/members")
            if isinstance(members, list) and is_same_id(cluster_id, self.config["cluster_id"]):
                status, _, _ = exchange(connection, "/downgrade/enabled")
                # etcd 3.4 does not have this path.
                if status == 200 or (status == 404 and self._is_healthy(connection, members)):
                    members, _ = get(connection, "/members")
                    return {"members": members, "settled": False, "quorum": True}, "has a quorum"
        except NotYetError:
            pass  # `list_members` will report the reason
        finally:
            connection.close()
        return {}, ""

    def _is_healthy(self, connection: HTTPConnection, members: list[dict[str, Any]]) -> bool:
        """Tell whether /health, which needs a quorum, is true for the process at the peer port.

        The answer comes from a client URL. It is from the same process if the connection to the
        peer port stays open meanwhile.
        """
        from threading import Thread

        answers: list[bool] = []
        entry = next((m for m in members if self.member["peer_url"] in m["peerURLs"]), {})
        for url in entry.get("clientURLs", ()):
            asking = Thread(
                target=lambda url=url: answers.append(self._reports_health(url, entry["id"]))
            )
            asking.start()
            while asking.is_alive():
                # etcd closes a connection after 5 idle seconds.
                get(connection, "/members")
                asking.join(ASK_EVERY)
        return any(answers)

    def _reports_health(self, url: str, member_id: int) -> bool:
        """Tell whether this member is healthy. Another member may answer at its URL."""
        try:
            connection = connect(url, create_client_tls(self.config["tls"], "client"))
        except NotYetError:
            return False
        try:
            _, metrics, _ = exchange(connection, "/metrics")
            # An alarm does not mean that quorum is lost.
            health, _ = get(connection, "/health?exclude=NOSPACE&exclude=CORRUPT")
            is_member = f'server_id="{member_id:x}"' in metrics.decode()
            return bool(is_member and health.get("health") == "true")
        except NotYetError:
            return False
        finally:
            connection.close()


class PeerPort:
    """The peer port of a member without data, which answers "no data" until this process ends."""

    def __init__(self, config: dict[str, Any], refused: str = "") -> None:
        ids = {key: config[key] for key in ("cluster_id", "member_id")}
        # The answer is an object, not a list, so that etcd does not read it as a member list.
        body = json.dumps({"waiting": True, **ids, **({"refused": refused} if refused else {})})
        head = f"HTTP/1.0 200 OK\r\nContent-Length: {len(body.encode())}\r\n\r\n"
        self.answer = (head + body).encode()
        self.config = config
        self.trouble = "not open yet"
        self.answered: set[str] = set()

    def open(self) -> str:
        """Open the port, unless it is open already; return the problem, or an empty text."""
        import socket
        from threading import Thread

        if self.trouble:
            host, port = self.config["peer_listen"]
            # etcd listens in both address families if it is set to listen on all addresses.
            both = host in ("0.0.0.0", "::") and socket.has_dualstack_ipv6()  # noqa: S104
            family = socket.AF_INET6 if both or ":" in host else socket.AF_INET
            context = create_server_tls(self.config["tls"])
            try:
                listener = socket.create_server(
                    ("" if both else host, port), family=family, dualstack_ipv6=both
                )
            except OSError as problem:
                self.trouble = f"cannot listen on {host} port {port}: {describe(problem)}"
            else:
                self.trouble = ""
                Thread(target=self._serve, args=(listener, context), daemon=True).start()
        return self.trouble

    def linger(self, waiting: int) -> None:
        """Wait, for a few seconds at most, until this many waiting members have an answer.

        They could also ask etcd later, but its member list has to be stable first.
        """
        end = time.monotonic() + LINGER
        while len(self.answered) < waiting and time.monotonic() < end:
            time.sleep(0.1)

    def _serve(self, listener: socket.socket, context: ssl.SSLContext) -> None:
        from collections import deque
        from contextlib import suppress
        from threading import Thread

        callers: deque[ssl.SSLSocket] = deque()
        while True:
            # An error with one caller must not affect other callers.
            with suppress(OSError, RuntimeError):
                connection, (host, *_) = listener.accept()
                if len(callers) == CALLERS:
                    # Idle connections must not block members.
                    hang_up(callers.popleft())
                connection.settimeout(ANSWER_TIMEOUT)
                tls = context.wrap_socket(
                    connection, server_side=True, do_handshake_on_connect=False
                )
                callers.append(tls)
                Thread(target=self._answer, args=(tls, host), daemon=True).start()

    def _answer(self, tls: ssl.SSLSocket, host: str) -> None:
        """Answer one request, after the caller has shown a certificate of the peer CA."""
        from contextlib import suppress

        with suppress(OSError, ValueError), tls:
            tls.do_handshake()
            if tls.recv(4096).startswith(b"GET /members "):
                tls.sendall(self.answer)
                self.answered.add(host)
            else:
                # Another member's etcd requests its raft streams here. Let it wait: after a
                # rejection, it would repeat the handshake every 100 ms.
                time.sleep(ANSWER_TIMEOUT)


def hang_up(tls: ssl.SSLSocket) -> None:
    """Close a connection that another thread may be waiting on."""
    import socket
    from contextlib import suppress

    with suppress(OSError):
        # SSLSocket.shutdown would first remove the TLS object that the other thread uses.
        socket.socket.shutdown(tls, socket.SHUT_RDWR)


def skip_member(config: dict[str, Any], name: str) -> int:
    """Ask the process that is waiting on this machine to continue without another member."""
    reason = Progress(config, "without").read().get("reason", "")
    sys.stdout.write(reason.replace("; ", "\n") + "\n")
    request = locate(config, f"{OPERATOR}/{name}")
    request.parent.mkdir(parents=True, exist_ok=True)
    request.touch()
    end = time.monotonic() + 2 * ANSWER_TIMEOUT
    while not (answer := request.read_text()) and time.monotonic() < end:
        time.sleep(0.1)
    request.unlink()
    sys.stdout.write(answer or "no: this machine is not waiting for other members\n")
    return 0 if answer.startswith("ok") else REFUSED


def create_client_tls(tls: dict[str, str], role: str) -> ssl.SSLContext:
    """Create a TLS context that trusts only the CA of a role and presents its certificate."""
    import ssl

    # create_default_context is stricter about CA certificates than etcd since Python 3.13, and
    # a CA that the operator supplies has to work for both.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")  # Debian would reject CAs with 1024-bit keys
    return load_credential(context, tls, role)


def create_server_tls(tls: dict[str, str]) -> ssl.SSLContext:
    """Create a TLS context that accepts only other members."""
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    load_credential(context, tls, "peer")
    context.verify_mode = ssl.CERT_REQUIRED
    return context


def load_credential(context: ssl.SSLContext, tls: dict[str, str], role: str) -> ssl.SSLContext:
    """Load the certificate, the key and the CA of a role."""
    import ssl

    try:
        context.load_cert_chain(tls[f"{role}_cert"], tls[f"{role}_key"])
        context.load_verify_locations(tls[f"{role}_ca"])
        # Like etcd, accept an intermediate CA as a trust anchor.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    except OSError as problem:
        files = ", ".join(tls[f"{role}_{part}"] for part in ("cert", "key", "ca"))
        raise FailedError(f"cannot load {files}: {problem}") from problem
    return context


def connect(url: str, context: ssl.SSLContext) -> HTTPConnection:
    """Open a connection that never reconnects, so that one process answers all its requests."""
    from http.client import HTTPConnection, HTTPSConnection
    from urllib.parse import urlsplit

    server = urlsplit(url)
    host, port = server.hostname or "", server.port
    connection = (
        HTTPConnection(host, port, timeout=ANSWER_TIMEOUT)
        if server.scheme == "http"
        else HTTPSConnection(host, port, timeout=ANSWER_TIMEOUT, context=context)
    )
    try:
        connection.connect()
    except OSError as problem:
        connection.close()
        raise NotYetError(describe(problem)) from problem
    connection.auto_open = False
    return connection


def exchange(connection: HTTPConnection, path: str) -> tuple[int, bytes, str]:
    """Send a GET request; return the status, the body and etcd's cluster ID."""
    from http.client import HTTPException

    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read(), response.headers.get("X-Etcd-Cluster-ID", "")
    except (OSError, HTTPException) as problem:
        raise NotYetError(describe(problem)) from problem


def get(connection: HTTPConnection, path: str) -> tuple[Any, str]:
    """Return the JSON at a path, and the cluster ID from etcd's header."""
    status, text, cluster_id = exchange(connection, path)
    if status != 200:
        raise NotYetError(f"{path} returned status {status}: {text[:80]!r}")
    try:
        return json.loads(text), cluster_id
    except ValueError as problem:
        raise NotYetError(f"{path} did not return JSON: {text[:80]!r}") from problem


def describe(problem: Exception) -> str:
    """Describe a connection error briefly."""
    import ssl

    if isinstance(problem, ssl.SSLCertVerificationError):
        return f"tls: {problem.verify_message}"
    if isinstance(problem, ssl.SSLError):
        return f"tls: {problem.reason}"
    if isinstance(problem, TimeoutError):
        return f"no answer within {ANSWER_TIMEOUT} s"
    return getattr(problem, "strerror", None) or repr(problem)


def is_same_id(first: str, second: str) -> bool:
    """Compare IDs as numbers, because etcd prints them without leading zeros."""
    try:
        return int(first, 16) == int(second, 16)
    except ValueError:
        return False


def run_systemctl(*arguments: str) -> str:
    """Run systemctl and return its output; raise FailedError if it fails."""
    status, output = run_program("systemctl", *arguments)
    if status:
        raise FailedError(f"systemctl {' '.join(arguments)}: {get_last_line(output)}")
    return output


def show_unit(unit: str, *properties: str) -> dict[str, str]:
    """Return properties of a systemd unit."""
    output = run_systemctl("show", f"--property={','.join(properties)}", unit)
    return dict.fromkeys(properties, "") | dict(
        line.split("=", 1) for line in output.splitlines() if "=" in line
    )


def run_program(*command: str) -> tuple[int, str]:
    """Run a program without a terminal; return its exit status and its output."""
    import subprocess

    done = subprocess.run(  # noqa: S603 - fixed commands, with values from imagegen's own config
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


def get_last_line(text: str) -> str:
    """Return the last line of an output, where most programs print the reason of a failure."""
    return text.strip().rpartition("\n")[2] or "no output"


def backoff(pause: float, longest: float) -> Iterator[float]:
    """Yield increasing pauses without end, up to the longest."""
    while True:
        yield pause
        pause = min(pause * 1.5, longest)


def parse_time(text: str) -> float:
    """Convert an RFC 3339 time to seconds since the epoch."""
    from datetime import datetime

    # Python 3.10 does not accept Z for UTC.
    return datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()


def write_file(path: Path, text: str, mode: int = 0o644) -> None:
    """Replace a file atomically, so that a power cut leaves either the old or the new one."""
    new = path.with_name(f".{path.name}.new")
    new.unlink(missing_ok=True)
    with create_file(new) as file:
        file.write(text.encode())
        os.fchmod(file.fileno(), mode)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)


def create_file(path: Path) -> BufferedWriter:
    """Create a file that only root can open, even for the moment before its mode is set."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb")


def main() -> int:
    """Run one command, and record the error that ends it."""
    import argparse

    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("command", choices=("run", "start-check", "fetch", "without"))
    parser.add_argument("name", nargs="?", help="member that will never start, for `without`")
    parser.add_argument("--config", type=Path, default=CONFIG)
    arguments = parser.parse_intermixed_args()
    try:
        config = json.loads(arguments.config.read_text())
    except (OSError, ValueError) as problem:
        # A power cut can damage this file: see check_files.
        hint = "reboot with the seed attached: cloud-init then writes it again"
        tell(f"cannot read {arguments.config}: {problem} ({hint})")
        return FAILED
    # etcd's user has to read the installed files, but apply.sh, which runs `fetch`, sets umask 077.
    os.umask(0o022)
    if arguments.command == "without":
        return skip_member(config, arguments.name or parser.error("without needs a member's name"))
    try:
        if arguments.command == "run":
            progress = Progress(config, "address")
            run(config, progress)
        elif arguments.command == "fetch":
            progress = Progress(config, "fetch")
            install_files(config, progress)
        else:
            progress = Progress(config, "start-check")
            start_check(config, progress)
    except RefusedError as refusal:
        # This file allows etcd to start. Without it, systemd also skips etcd at later boots.
        Path(config["gate"]).unlink(missing_ok=True)
        progress.report("refused", str(refusal), refusal.hint, final=True)
        # First boot, which ends when the member is healthy, has to answer the other members.
        run_program("systemctl", "start", "--no-block", UNIT)
        return REFUSED
    except StrangeDataError as refusal:
        # Keep the file that allows etcd to start: the right disk may be attached next time.
        progress.report("refused", str(refusal), refusal.hint)
        return REFUSED
    except FailedError as failure:
        report = progress.say if isinstance(failure, LostError) else progress.report
        report("failed", str(failure), failure.hint)
        return FAILED
    except Exception as bug:
        import traceback

        traceback.print_exc()
        progress.report("failed", f"unexpected error: {bug!r}")
        return FAILED
    return 0


if __name__ == "__main__":
    status = main()
    sys.stdout.flush()
    # sys.exit would release OpenSSL while a thread may still answer a caller.
    os._exit(status)
