"""Boot real machines only from their seeds, and report the results.

Select by tags and names, as in `guide`, `ssh-keys-root`, `guide/guide` or `life@trixie`.
"""

import argparse
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from imagegen.lab.debian_image import find_mirror
from tests.harness.virtual.architecture import ARCHITECTURES
from tests.harness.virtual.cloud_image import add_agent, build_cloud_image
from tests.harness.virtual.cluster import VirtualCluster
from tests.harness.virtual.host import PACKAGES, BootError, install_packages
from tests.harness.virtual.image import RELEASES, Image, build_image, get_cache_directory
from tests.harness.virtual.machine import GuestCrashedError
from tests.harness.virtual.network import Network, WebServer
from tests.harness.virtual.scripted import script_first_member
from tests.harness.virtual.testbed import Testbed, example

from . import drill
from .report import Report, Trial
from .selection import ALL, Drills, Guest, Program, Scenarios, select

#: Seconds between two power-ons in the drills' cluster.
STAGGER = 5


def main() -> int:
    """Run or list the selected scenarios; the exit status is 0 if all of them pass."""
    arguments, groups = parse_arguments()
    if arguments.list:
        for group in groups:
            guests = ", ".join(map(str, group.guests))
            print(f"{group.tag} on {guests}: {' '.join(group.runs) or 'its own runner'}")
        return 0
    # After SIGTERM, machines, network and folders are removed as after ^C.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    by_guest: dict[Guest, list[Scenarios]] = {}
    commands: list[str] = []
    for group in groups:
        if isinstance(group, Program):
            commands += group.commands
            continue
        for guest in group.guests:
            by_guest.setdefault(guest, []).append(group)
    failures = 0
    for guest, own in by_guest.items():
        report = run_on_guest(guest, own, arguments.seed)
        print(report.as_table())
        path = Path("out/boot", f"{'+'.join(arguments.words).replace('/', '-')}-{guest}.json")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(report.as_json())
        failures += sum(not trial.passed for trial in report.trials)
    for command in commands:
        failures += subprocess.run((sys.executable, "-m", *command.split())).returncode != 0
    return 1 if failures else 0


def parse_arguments() -> tuple[argparse.Namespace, list[Scenarios]]:
    """Return the arguments, and what they select."""
    parser = argparse.ArgumentParser(prog="python -m tests.machines", description=__doc__)
    parser.add_argument("words", nargs="*", metavar="TAG|NAME", default=[ALL])
    parser.add_argument("--list", action="store_true", help="only print what would run")
    parser.add_argument("--release", choices=sorted(RELEASES), help="instead of the declared ones")
    parser.add_argument("--seed", type=int, help="of the order of the drills' power-ons")
    arguments = parser.parse_args()
    try:
        groups = [group for word in arguments.words for group in select(word)]
    except LookupError as error:
        parser.error(f"{error}. --list shows all of them")
    if arguments.release:
        groups = [
            replace(group, guests=[replace(group.guests[0], release=arguments.release)])
            for group in groups
        ]
    return arguments, groups


def run_on_guest(guest: Guest, groups: list[Scenarios], seed: int | None) -> Report:
    """Build the guest's image, and run the drills and scenarios with it."""
    architecture = ARCHITECTURES[guest.architecture]
    install_packages((*PACKAGES, *architecture.host_packages))
    release = replace(RELEASES[guest.release], architecture=architecture)
    if guest.is_cloud_image:
        image = add_agent(build_cloud_image(release, find_mirror(), get_cache_directory()))
    else:
        image = build_image(release, find_mirror(), get_cache_directory())
    report = Report(release=release.name, order=random.randrange(10_000) if seed is None else seed)
    begun = time.monotonic()
    # A kernel crash is a fault of the host or of QEMU, so later boots would not show more.
    with suppress(GuestCrashedError):
        for group in groups:
            if isinstance(group, Drills):
                if seed is None and group.order is not None:
                    report.order = group.order
                with open_testbed(image) as testbed:
                    run_drills(group, guest, testbed, report)
                continue
            for name, scenario in group.runs.items():
                with open_testbed(image) as testbed:
                    attempt(name, partial(scenario, testbed), report, testbed)
    tried = {trial.name for trial in report.trials}
    names = (name for group in groups for name in group.runs)
    report.trials += [Trial(name, False, 0, "not run") for name in names if name not in tried]
    report.seconds = round(time.monotonic() - begun, 1)
    return report


@contextmanager
def open_testbed(image: Image) -> Iterator[Testbed]:
    """Yield a new network with the image's package source."""
    with tempfile.TemporaryDirectory(prefix="imagegen-boot-") as folder:
        work = Path(folder)
        with (
            Network(work) as network,
            WebServer(network, image.packages, work / "packages.log") as source,
        ):
            yield Testbed(image, network, source, work)


def run_drills(drills: Drills, guest: Guest, testbed: Testbed, report: Report) -> None:
    """Form a cluster, and run the drills on it."""
    # With the distribution's name, as an operator would set it. Other boots do not set it.
    spec = example(drills.members, distribution=testbed.image.release.distribution)
    if guest.is_cloud_image:
        spec["targets"] = ["nocloud-iso", "qemu"]
    cluster = testbed.cluster(testbed.build("cluster", spec))
    if guest.is_cloud_image:
        script_first_member(cluster)
    with cluster:
        is_healthy = attempt("form", partial(form, cluster, report), report, testbed)
        for name, play in drills.runs.items():
            # After a failure, further results for this cluster would be meaningless.
            is_healthy = is_healthy and attempt(
                name, partial(play, cluster, testbed), report, testbed
            )


def form(cluster: VirtualCluster, report: Report) -> str:
    """Form the cluster, and report the time and memory of each first boot."""
    report.members = drill.form(cluster, seed=report.order, stagger=STAGGER)
    starts = {member.name: member.machine.powered_on for member in cluster.members}
    healthy = min(starts[figures.member] + figures.healthy for figures in report.members)
    report.quorum = round(healthy - min(starts.values()), 1)
    return f"{len(cluster.members)} members, power-on in order {report.order}"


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
