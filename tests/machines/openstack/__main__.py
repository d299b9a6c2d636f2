"""Run the scenarios on one cloud, and report the results."""

import argparse
import signal
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from imagegen.lab.debian_image import find_mirror
from tests.harness.virtual.cloud_image import add_agent, build_cloud_image
from tests.harness.virtual.host import PACKAGES, install_packages
from tests.harness.virtual.image import RELEASES, get_cache_directory
from tests.harness.virtual.network import Network, WebServer
from tests.harness.virtual.testbed import Testbed

from ..__main__ import attempt
from ..report import Report
from .attempts import repeat_with_other_settings, use_foreign_network
from .cloud import Cloud
from .members import run_cluster
from .terraform import rename_network

#: The last one leaves a host down.
SCENARIOS = {
    "other-settings": repeat_with_other_settings,
    "foreign-network": use_foreign_network,
    "renamed-network": rename_network,
    "cluster": run_cluster,
}


def main() -> int:
    """Run the selected scenarios; the exit status is 0 if all of them pass."""
    arguments = parse_arguments()
    # After SIGTERM, machines, network and folders are removed as after ^C.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    install_packages((*PACKAGES, "libarchive-tools", "openssh-client"))
    release = RELEASES["trixie"]
    image = add_agent(build_cloud_image(release, find_mirror(), get_cache_directory()))
    report = Report(release=release.name, order=0)
    begun = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="imagegen-boot-") as folder:
        work = Path(folder)
        with (
            Network(work) as network,
            WebServer(network, image.packages, work / "packages.log") as source,
            Cloud(Testbed(image, network, source, work)) as cloud,
        ):
            for name, scenario in SCENARIOS.items():
                if name in arguments.names or not arguments.names:
                    attempt(name, partial(scenario, cloud), report, cloud.testbed)
    report.seconds = round(time.monotonic() - begun, 1)
    print(report.as_table())
    if arguments.report:
        arguments.report.parent.mkdir(parents=True, exist_ok=True)
        arguments.report.write_text(report.as_json())
    return 0 if all(trial.passed for trial in report.trials) else 1


def parse_arguments() -> argparse.Namespace:
    """Parse the arguments; by default all scenarios run."""
    parser = argparse.ArgumentParser(prog="python -m tests.machines.openstack", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(SCENARIOS))
    parser.add_argument("--report", type=Path, help="JSON file for the results")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(SCENARIOS):
        parser.error(f"no scenario: {', '.join(sorted(unknown))}")
    return arguments


if __name__ == "__main__":
    sys.exit(main())
