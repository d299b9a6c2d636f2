"""Install packages with apt, by name or from files."""

from __future__ import annotations

import re
import sys

from imagegen.on_member.common.system import run_program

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
    return report_apt_error(status, updated + installed) if status else ""


def report_apt_error(status: int, output: str) -> str:
    """Print apt's output, and return its first and last problem."""
    sys.stderr.write(output)
    lines = dict.fromkeys(output.splitlines())
    problems = [line for line in lines if line.startswith(("E: ", "W: "))]
    message = "; ".join([*problems[:1], *problems[1:][-1:]]) or f"apt-get: exit status {status}"
    # The URL of a mirror may contain a password.
    return re.sub(r"//[^/\s]*@", "//", message)
