"""Boot members from the files of targets, and report the results."""

import argparse
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from imagegen.lab.debian_image import find_mirror
from tests.harness.virtual.architecture import AMD64
from tests.harness.virtual.cloud_image import add_agent, build_cloud_image
from tests.harness.virtual.host import PACKAGES, install_packages
from tests.harness.virtual.image import RELEASES, Image, Release, get_cache_directory
from tests.harness.virtual.machine import GuestCrashedError
from tests.harness.virtual.network import Network
from tests.harness.virtual.testbed import Testbed

from ..__main__ import attempt
from ..report import Report
from . import clouds, hetzner, hypervisors, incus, lab, libvirt
from .incus_host import build_guest

#: Targets that form a cluster of the given size, and those with a fixed number of members.
CLUSTERS: Mapping[str, Callable[[Testbed, int], str]] = {
    "ec2": clouds.boot_ec2,
    "hetzner": hetzner.boot_hetzner,
    "libvirt": libvirt.follow_page,
    "libvirt-api": libvirt.run_example,
}
FIXED_SIZES: Mapping[str, Callable[[Testbed], str]] = {
    "config-drive": hypervisors.boot_config_drive,
    "gce": clouds.boot_gce,
    "incus": incus.follow_steps,
    "incus-hosts": incus.use_two_hosts,
    "incus-older": incus.repair_older_member,
    "lab": lab.boot_lab,
    "libvirt-steps": libvirt.follow_printed_steps,
    "openstack": clouds.boot_openstack,
    "proxmox": hypervisors.boot_proxmox,
    "qemu": hypervisors.boot_qemu,
    "vsphere": hypervisors.boot_vsphere,
}
TARGETS = sorted({*CLUSTERS, *FIXED_SIZES})
#: These tests reach their members only as a user does, so they get the unchanged image.
WITHOUT_AGENT = ("lab", "libvirt", "libvirt-api", "libvirt-steps")


def main() -> int:
    """Boot the selected targets; the exit status is 0 if all of them pass."""
    arguments = parse_arguments()
    # After SIGTERM, machines, network and folders are removed as after ^C.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    install_packages((*PACKAGES, *AMD64.host_packages, "openssh-client"))
    release = RELEASES[arguments.release]
    report = Report(release=release.name, order=0)
    begun = time.monotonic()
    for target in arguments.targets:
        boot(target, choose_image(target, release), arguments.members, report)
    report.seconds = round(time.monotonic() - begun, 1)
    print(report.as_table())
    if arguments.report:
        arguments.report.parent.mkdir(parents=True, exist_ok=True)
        arguments.report.write_text(report.as_json())
    return 0 if all(trial.passed for trial in report.trials) else 1


def choose_image(target: str, release: Release) -> Image:
    """Return the image that a target's machines start from."""
    if target.startswith("incus"):
        return build_guest(release)
    image = build_cloud_image(release, find_mirror(), get_cache_directory())
    return image if target in WITHOUT_AGENT else add_agent(image)


def parse_arguments() -> argparse.Namespace:
    """Parse the arguments; by default all targets are booted."""
    parser = argparse.ArgumentParser(prog="python -m tests.machines.platforms", description=__doc__)
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=", ".join(TARGETS))
    parser.add_argument("--release", choices=sorted(RELEASES), default="trixie")
    parser.add_argument("--members", type=int, default=3, help=f"for {', '.join(CLUSTERS)}")
    parser.add_argument("--report", type=Path, help="JSON file for the results")
    arguments = parser.parse_args()
    if unknown := set(arguments.targets) - set(TARGETS):
        parser.error(f"cannot boot {', '.join(sorted(unknown))}")
    arguments.targets = arguments.targets or TARGETS
    return arguments


def boot(target: str, image: Image, members: int, report: Report) -> None:
    """Boot one target on a new LAN, and add the result to the report."""
    print(f"{target}: booting {image.release.name}", flush=True)
    with tempfile.TemporaryDirectory(prefix="imagegen-boot-") as folder:
        work = Path(folder)
        with (
            Network(work) as network,
            clouds.MetadataServer(network, image.packages, work) as source,
            suppress(GuestCrashedError),  # the report has it
        ):
            testbed = Testbed(image, network, source, work)
            if target in CLUSTERS:
                attempt(target, partial(CLUSTERS[target], testbed, members), report, testbed)
            else:
                attempt(target, partial(FIXED_SIZES[target], testbed), report, testbed)


if __name__ == "__main__":
    sys.exit(main())
