"""Put another release of etcd on a member, beside the one that is running."""

from __future__ import annotations

import os
import re
import shutil
import time
from pathlib import Path

from imagegen.on_member.common.contract import Installation
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.paths import EXISTING, exists, locate
from imagegen.on_member.common.processes import run_program
from imagegen.on_member.common.progress import Progress
from imagegen.on_member.common.release import fetch_pinned
from imagegen.on_member.common.system import get_etcd_version
from imagegen.on_member.scripts.etcd_unit import Etcd
from imagegen.on_member.scripts.packages import APT_GET, has_apt, report_apt_error, try_install
from imagegen.on_member.scripts.script import say

PACKAGED = "/usr/bin/etcd"
#: Name and version of each package that `apt-get --simulate` would install.
TO_INSTALL = re.compile(r"^Inst (\S+) (?:\[\S+\] )?\((\S+)", re.MULTILINE)
ALLOW_DOWNGRADES = "--allow-downgrades"  # the spec may have an older version
#: How apt and dpkg report that another program, such as the daily update, holds one of their locks.
APT_LOCKED = re.compile("Could not get lock|locked by another")
APT_LOCK_TIMEOUT = 600
APT_HINT = "fix this apt error, then run this script again"


def run_apt(*command: str) -> str:
    """Run a command of apt, and return its output. Wait while another program holds a lock.

    apt's own DPkg::Lock::Timeout does not apply to updates, to downloads or to apt-mark.
    """
    deadline = time.monotonic() + APT_LOCK_TIMEOUT
    status, output = run_program(*command)
    if status and APT_LOCKED.search(output):
        say("waiting for another program's apt lock")
    while status and APT_LOCKED.search(output) and time.monotonic() < deadline:
        time.sleep(2)
        status, output = run_program(*command)
    if status:
        raise FailedError(report_apt_error(status, output), APT_HINT)
    return output


def check_owners_programs(etcd: Etcd) -> None:
    """Refuse to replace the programs of a machine's owner with the links to a release."""
    if etcd.read_link() or not exists(locate(etcd.config, EXISTING)):
        return
    for name in ("etcdctl", "etcdutl"):
        if exists(path := locate(etcd.config, f"usr/local/bin/{name}")):
            raise FailedError(f"the release would replace {path}", "move that file away")


def record_release(etcd: Etcd, release: str) -> None:
    """Note for uninstall.sh that imagegen unpacks a release. Links name the earlier ones."""
    record = etcd.releases / ".imagegen-releases"
    versions = [etcd.read_link(), etcd.read_link("previous")] if exists(etcd.unit) else []
    if exists(record):
        versions = [*record.read_text().split()]
    write_file(record, "".join(f"{version}\n" for version in (*versions, release) if version))


def fetch(etcd: Etcd, release: str, folder: Path) -> None:
    """Install the release next to the running one."""
    if exists(etcd.releases / release / "etcd"):
        return
    if release != etcd.config["install"]["version"]:
        raise FailedError(f"{etcd.releases}/{release} is missing")
    for file in etcd.config["install"]["files"]:
        for archive in (Path.cwd() / file["name"], folder / file["name"]):
            if exists(archive):
                file["url"] = archive.as_uri()
    record_release(etcd, release)
    try:
        fetch_pinned(etcd.config, Progress(etcd.config, "fetch"))
    finally:
        shutil.rmtree(etcd.config["state_dir"], ignore_errors=True)


def hold_package(install: Installation) -> None:
    """Put etcd's package on hold if it is installed, unless the spec says otherwise."""
    if not has_apt():
        return
    is_missing, output = run_program("dpkg-query", "--search", PACKAGED)
    # dpkg may print warnings before its answer.
    if not is_missing and (owner := re.search(rf"(?m)^([^\s:]+)\S*: {PACKAGED}$", output)):
        word = "unhold" if install["mode"] == "package" and not install.get("hold") else "hold"
        run_apt("apt-mark", word, owner[1])


def find_packages(packages: list[str]) -> tuple[str, list[str]]:
    """Return the etcd version in the package sources, and the packages that apt would install."""
    # By default, apt only warns of a mirror that does not answer, and keeps its outdated lists.
    run_apt(*APT_GET, "-o", "APT::Update::Error-Mode=any", "update")
    run_apt(*APT_GET, ALLOW_DOWNGRADES, "--download-only", "install", *packages)
    output = run_apt(*APT_GET, ALLOW_DOWNGRADES, "--simulate", "install", *packages)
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
    if exists(home):  # the machine's owner may have other files there
        for copy in new.iterdir():
            copy.replace(home / copy.name)
        new.rmdir()
    else:
        record_release(etcd, running)
        new.rename(home)
    say(f"copied the packaged etcd {running} to {home}", kind="package-copied")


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
            raise FailedError(problem, APT_HINT)
    finally:
        shutil.rmtree(folder)
