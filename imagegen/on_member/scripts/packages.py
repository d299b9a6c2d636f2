"""Install packages on a running member. First boot has a script for that."""

from __future__ import annotations

import shutil
import sys

from imagegen.on_member.common.apt_errors import describe_apt_error, repair_dpkg
from imagegen.on_member.common.contract import ScriptConfig
from imagegen.on_member.common.paths import exists, locate
from imagegen.on_member.common.processes import run_program
from imagegen.on_member.scripts.script import announce

APT_GET = (
    *("apt-get", "--assume-yes", "--no-install-recommends"),
    # A held package may change to the version that is requested by name.
    "--allow-change-held-packages",
    # imagegen may have written a configuration file of the package; dpkg would ask which to keep.
    *("-o", "Dpkg::Options::=--force-confdef,confold"),
    *("-o", "DPkg::Lock::Timeout=600", "-o", "Acquire::Retries=3"),
)


def has_apt() -> bool:
    """Tell whether this machine has apt and dpkg, unlike those of the Red Hat family."""
    return shutil.which("apt-get") is not None


def hold_idle_package(config: ScriptConfig) -> None:
    """Put etcd's package on hold beside a release, because its update would restart etcd."""
    if exists(locate(config, "var/lib/dpkg/info/etcd-server.prerm")):
        status, output = run_program("apt-mark", "hold", "etcd-server")
        if status:
            problem = describe_apt_error(status, output)
            announce(config, f"warning: cannot put etcd-server on hold: {problem}")


def try_install(packages: list[str], held: str = "") -> str:
    """Install packages; return apt's error, or an empty text.

    Puts the package ``held`` on hold. Otherwise unattended upgrades would restart etcd on all
    members within the same hour.

    An update comes first, because the package lists may be empty or as old as the
    image: apt would request a file that the mirror no longer has, or install a version with
    known vulnerabilities. The update skips translated descriptions, two fifths of the download.
    """
    _, updated = run_program(*APT_GET, "-o", "Acquire::Languages=none", "update")
    status, installed = run_program(*APT_GET, "install", *packages)
    if status and repair_dpkg(installed):
        status, installed = run_program(*APT_GET, "install", *packages)
    if held and not status:
        status, installed = run_program("apt-mark", "hold", held)
    return report_apt_error(status, updated + installed) if status else ""


def report_apt_error(status: int, output: str) -> str:
    """Print apt's output, and return its first and last problem."""
    sys.stderr.write(output)
    return describe_apt_error(status, output)
