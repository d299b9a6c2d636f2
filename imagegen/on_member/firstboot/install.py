"""Install etcd in the way that the spec asks for, and check its version."""

from __future__ import annotations

import shutil

from imagegen.on_member.common.contract import FirstBootConfig
from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.files import locate
from imagegen.on_member.common.packages import is_installed, try_install
from imagegen.on_member.common.progress import Progress, retry
from imagegen.on_member.common.release import activate_release, install_files
from imagegen.on_member.common.system import get_etcd_version, parse_version


def install(config: FirstBootConfig, progress: Progress) -> None:
    """Install the packages, retrying until the mirror answers, and check etcd's version."""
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
            "use an image with etcd, or change install.mode",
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


def describe_image(config: FirstBootConfig) -> str:
    """Describe the golden image of this machine for a message; empty if there is none."""
    record = locate(config, "etc/imagegen-image.json")
    return f" ({record}: {' '.join(record.read_text().split())})" if record.exists() else ""
