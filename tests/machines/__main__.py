"""Boot real machines only from their seeds, and report the results.

Drills share one cluster with the example's members. Each scenario has its own.
"""

import argparse
import random
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from imagegen.lab.debian_image import find_mirror
from tests.harness.virtual.architecture import AMD64, ARCHITECTURES
from tests.harness.virtual.cloud_image import add_agent, build_cloud_image
from tests.harness.virtual.cluster import VirtualCluster
from tests.harness.virtual.host import PACKAGES, BootError, install_packages
from tests.harness.virtual.image import RELEASES, build_image, get_cache_directory
from tests.harness.virtual.machine import GuestCrashedError
from tests.harness.virtual.network import Network, WebServer
from tests.harness.virtual.scripted import script_first_member
from tests.harness.virtual.testbed import Testbed, example

from . import drill
from .attempts import ATTEMPTS
from .borrowed import BORROWED
from .causes import CAUSES
from .defaults import DEFAULTS
from .detached_seeds import DETACHED_SEEDS
from .disk_order import DISK_ORDERS
from .drill import DRILLS as INCIDENTS
from .edits.certificates import CERTIFICATE_EDITS
from .edits.settings import SETTING_EDITS
from .edits.storage import STORAGE_EDITS
from .edits.timers import TIMER_EDITS
from .events import EVENT_SCENARIOS
from .forms import FORMS
from .guide import guide
from .half_broken.scenarios import HALF_BROKEN
from .kept_programs import KEPT_PROGRAMS
from .later_seeds import LATER_SEEDS
from .life import LIFE, restored
from .new_image import NEW_IMAGES
from .own_template import OWN_TEMPLATES
from .platform_habits import PLATFORM_HABITS
from .policies import POLICIES
from .production import PRODUCTION
from .production_guide import production_guide
from .red_hat import RED_HAT
from .report import Report, Trial
from .restores import RESTORES
from .reuse import REUSES
from .scenario import SCENARIOS as ARRIVALS
from .sites import SITES
from .ssh_keys import SSH_KEYS
from .ubuntu import UBUNTU
from .withdrawn_seeds import WITHDRAWN_SEEDS

DRILLS = INCIDENTS | LIFE
#: These need the guest that the Makefile selects for them.
WITH_OWN_GUEST = (
    UBUNTU
    | RED_HAT
    | EVENT_SCENARIOS
    | LATER_SEEDS
    | KEPT_PROGRAMS
    | ATTEMPTS
    | BORROWED
    | OWN_TEMPLATES
    | NEW_IMAGES
    | CAUSES
    | PLATFORM_HABITS
    | POLICIES
    | PRODUCTION
    | HALF_BROKEN
    | CERTIFICATE_EDITS
    | SETTING_EDITS
    | STORAGE_EDITS
    | TIMER_EDITS
    | REUSES
    | RESTORES
    | DETACHED_SEEDS
    | WITHDRAWN_SEEDS
    | DISK_ORDERS
    | FORMS
    | DEFAULTS
    | SSH_KEYS
    | {"guide": guide, "production-guide": production_guide}
)
SCENARIOS = ARRIVALS | {"restored": restored} | SITES | WITH_OWN_GUEST


def main() -> int:
    """Run the selected tests; the exit status is 0 if all of them pass."""
    arguments = parse_arguments()
    # After SIGTERM, machines, network and folders are removed as after ^C.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    architecture = ARCHITECTURES[arguments.architecture]
    install_packages((*PACKAGES, *architecture.host_packages))
    release = replace(RELEASES[arguments.release], architecture=architecture)
    if arguments.cloud_image:
        image = add_agent(build_cloud_image(release, find_mirror(), get_cache_directory()))
    else:
        image = build_image(release, find_mirror(), get_cache_directory())
    report = Report(release=release.name, order=arguments.seed)
    begun = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="imagegen-boot-") as folder:
        work = Path(folder)
        with (
            Network(work) as network,
            WebServer(network, image.packages, work / "packages.log") as source,
            # A kernel crash is a fault of the host or of QEMU, so later boots would not show more.
            suppress(GuestCrashedError),
        ):
            try_all(Testbed(image, network, source, work), arguments, report)
    tried = {trial.name for trial in report.trials}
    report.trials += [Trial(n, False, 0, "not run") for n in arguments.names if n not in tried]
    report.seconds = round(time.monotonic() - begun, 1)
    print(report.as_table())
    if arguments.report:
        arguments.report.parent.mkdir(parents=True, exist_ok=True)
        arguments.report.write_text(report.as_json())
    return 0 if all(trial.passed for trial in report.trials) else 1


def parse_arguments() -> argparse.Namespace:
    """Parse the arguments; by default everything runs that works on plain Debian."""
    names = ("form", *DRILLS, *SCENARIOS)
    parser = argparse.ArgumentParser(
        prog="python -m tests.machines", description=(__doc__ or "").partition("\n")[0]
    )
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help=f"drills and scenarios: {', '.join(names)}"
    )
    parser.add_argument("--release", choices=sorted(RELEASES), default="trixie")
    parser.add_argument("--architecture", choices=sorted(ARCHITECTURES), default=AMD64.name)
    parser.add_argument(
        "--cloud-image",
        action="store_true",
        help="boot through GRUB, and start the first member with the script of target qemu",
    )
    parser.add_argument("--members", type=int, default=5, help="of the drills' cluster")
    parser.add_argument("--seed", type=int, default=random.randrange(10_000), help="of the order")
    parser.add_argument("--stagger", type=float, default=5, help="seconds between power-ons")
    parser.add_argument("--report", type=Path, help="JSON file for the figures")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(names):
        parser.error(f"no drill or scenario: {', '.join(sorted(unknown))}")
    if not arguments.names:
        arguments.names = [name for name in names if name not in WITH_OWN_GUEST]
    return arguments


def try_all(testbed: Testbed, arguments: argparse.Namespace, report: Report) -> None:
    """Form the cluster and run the drills, then run the scenarios."""
    names: list[str] = arguments.names
    drills = [name for name in names if name in DRILLS]
    if drills or "form" in names:
        # With the distribution's name, as an operator would set it. Other boots do not set it.
        spec = example(arguments.members, distribution=testbed.image.release.distribution)
        if arguments.cloud_image:
            spec["targets"] = ["nocloud-iso", "qemu"]
        cluster = testbed.cluster(testbed.build("cluster", spec))
        if arguments.cloud_image:
            script_first_member(cluster)
        with cluster:
            is_healthy = attempt("form", lambda: form(cluster, arguments, report), report, testbed)
            for name in drills:
                # After a failure, further results for this cluster would be meaningless.
                is_healthy = is_healthy and attempt(
                    name, partial(DRILLS[name], cluster, testbed), report, testbed
                )
    for name in names:
        if name in SCENARIOS:
            attempt(name, partial(SCENARIOS[name], testbed), report, testbed)


def form(cluster: VirtualCluster, arguments: argparse.Namespace, report: Report) -> str:
    """Form the cluster, and report the time and memory of each first boot."""
    report.members = drill.form(cluster, seed=arguments.seed, stagger=arguments.stagger)
    starts = {member.name: member.machine.powered_on for member in cluster.members}
    healthy = min(starts[figures.member] + figures.healthy for figures in report.members)
    report.quorum = round(healthy - min(starts.values()), 1)
    return f"{len(cluster.members)} members, power-on in order {arguments.seed}"


def attempt(name: str, trial: Callable[[], str], report: Report, testbed: Testbed) -> bool:
    """Run one trial, print its result at once, and return whether it passed."""
    begun = time.monotonic()
    testbed.found.clear()
    try:
        passed, saw = True, trial()
    except GuestCrashedError as crash:
        report.trials.append(Trial(name, False, round(time.monotonic() - begun, 1), str(crash)))
        raise
    except (AssertionError, BootError) as error:
        passed, saw = False, str(error)
    took = round(time.monotonic() - begun, 1)
    result = Trial(name, passed, took, saw, tuple(sorted(testbed.found)))
    report.trials.append(result)
    print(
        f"{name}: {'passed' if passed else 'FAILED'} in {result.seconds:.0f} s: {saw}", flush=True
    )
    return passed


if __name__ == "__main__":
    sys.exit(main())
