"""Install etcd with the seed's script, and check its version."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from imagegen.on_member.common.apt_errors import describe_apt_error, repair_dpkg
from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.data import has_data
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.paths import exists, locate
from imagegen.on_member.common.processes import get_last_line, run_program
from imagegen.on_member.common.progress import Progress, retry
from imagegen.on_member.common.release import find_pinned_file
from imagegen.on_member.common.system import get_etcd_version, parse_version

#: The exit status of apt-get and apt-mark after an error.
APT_FAILED = 100


def run_seed_script(script: Path) -> tuple[int, str]:
    """Run a script of the seed, and copy its output to the journal."""
    status, output = run_program("/bin/sh", str(script))
    sys.stderr.write(output)
    return status, output


def try_install_script(script: Path, config: FirstBootConfig, progress: Progress) -> str:
    """Run the script that installs etcd. Return an error of apt that is worth another attempt."""
    status, output = run_seed_script(script)
    if status == APT_FAILED and repair_dpkg(output):
        status, output = run_seed_script(script)
    if status == APT_FAILED:
        problem = describe_apt_error(status, output)
        if config["install"]["mode"] == "bundle":
            raise FailedError(problem, "add all missing dependencies to install.bundle")
        return problem
    result = progress.read()
    if status and result.get("state") == "failed":  # `firstboot fetch` has reported the reason
        raise FailedError(result["reason"], result["hint"])
    if status:
        raise FailedError(f"{script}: {get_last_line(output)}")
    return ""


def install(config: FirstBootConfig, progress: Progress) -> None:
    """Run the seed's script, retrying until the mirror answers, and check etcd's version."""
    options, script = config["install"], locate(config, "usr/local/lib/imagegen/install-etcd.sh")
    if options.get("files"):
        find_pinned_file(config)  # fails on another architecture, before anything is downloaded
    # First boot runs again when lost data returns. The script would then undo an upgrade.
    has_run = has_data(config) and "start-check" in progress.spent_before
    if not has_run:
        progress.report("installing", " ".join(options["packages"]) or "etcd")
        retry(lambda: try_install_script(script, config, progress), progress)
    if not shutil.which("etcd"):
        raise FailedError(
            f"etcd is not installed{describe_image(config)}",
            "use an image with etcd, or change install.mode",
        )
    version = get_etcd_version()
    if (3, 5, 0) <= version <= (3, 5, 2):
        raise FailedError(
            f"etcd 3.5.0 to 3.5.2 corrupt data{describe_image(config)}", "use 3.5.3 or newer"
        )
    minimum = options["minimum_version"]
    if minimum and version < parse_version(minimum):
        installed = ".".join(map(str, version))
        raise FailedError(
            f"etcd {installed} is older than {minimum}{describe_image(config)}",
            "use a newer image or release",
        )


def describe_image(config: FirstBootConfig) -> str:
    """Describe the golden image of this machine for a message; empty if there is none."""
    record = locate(config, "etc/imagegen-image.json")
    return f" ({record}: {' '.join(record.read_text().split())})" if exists(record) else ""
