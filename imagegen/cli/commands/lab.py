"""``imagegen lab``: run a test cluster in virtual machines on this machine."""

import json
import os
import select
import subprocess
import sys
import termios
import time
import tty
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from enum import StrEnum
from pathlib import Path
from shlex import join
from typing import Annotated, Literal, TextIO

import typer

from imagegen.base.files import replace_file
from imagegen.base.paths import exists, is_file
from imagegen.base.problems import ImagegenError
from imagegen.cli import parameters
from imagegen.cli.display.output import print_message
from imagegen.cli.display.progress import show_steps, show_waiting
from imagegen.cli.inputs import parse_duration
from imagegen.cli.invocation import SIGNING, Invocation, takes
from imagegen.lab.debian_image import RELEASES, get_image_path, make_image
from imagegen.lab.drills import DrillResult, run_drill
from imagegen.lab.lab import (
    LabOptions,
    check_lab_requirements,
    open_running_lab,
    remove_lab,
    start_lab,
)
from imagegen.lab.programs import require_programs
from imagegen.lab.virtualization import OWN
from imagegen.specification import distributions

LAB = Path("lab")
#: Image URLs by distribution; see the directory listings on these servers. An unreleased version
#: has an entry of its own, because it has only daily images.
_URLS = {
    "debian": "https://cloud.debian.org/images/cloud/{codename}/latest/"
    "debian-{number}-genericcloud-{architecture}.qcow2",
    "ubuntu": "https://cloud-images.ubuntu.com/{codename}/current/"
    "{codename}-server-cloudimg-{architecture}.img",
    "debian-14": "https://cloud.debian.org/images/cloud/forky/daily/latest/"
    "debian-14-genericcloud-{architecture}-daily.qcow2",
}
#: Connects on the lab's LAN and passes the connection to ssh (ProxyUseFdpass in ssh_config(5)).
_CONNECT = (
    "import socket, sys; "
    "connection = socket.create_connection((sys.argv[1], 22), 30); "
    "socket.send_fds(socket.socket(fileno=1), [b'.'], [connection.fileno()])"
)


class DrillName(StrEnum):
    """Failures that can be simulated."""

    POWER_CUT = "power-cut"
    LOSE_MAJORITY = "lose-majority"
    LOSE_DISK = "lose-disk"
    REPLACE = "replace"
    EXPIRE = "expire"


@takes("pki", "templates", "now", *SIGNING)
def up(
    command: Invocation,
    image: Annotated[
        str | None,
        typer.Option(
            help="Image to boot: the path of a cloud image (not modified), or debian-12 or"
            " debian-13 (built from packages on first use). Default: the spec's distribution, or"
            " debian-13."
        ),
    ] = None,
    member: parameters.Members = None,
    memory: Annotated[
        int, typer.Option(metavar="NUMBER", help="Memory of each machine, in MiB.", min=256)
    ] = 1024,
    bus: Annotated[
        Literal["virtio", "scsi", "ide"],
        typer.Option(metavar="virtio|scsi|ide", help="Bus type for the seed disk."),
    ] = "virtio",
    http: Annotated[
        bool, typer.Option("--http", help="Serve the seeds over HTTP instead of attaching them.")
    ] = False,
    architecture: Annotated[
        Literal["amd64", "arm64"] | None,
        typer.Option(
            metavar="amd64|arm64",
            help="CPU architecture of the image. Default: same as this machine.",
        ),
    ] = None,
    offline: Annotated[
        bool, typer.Option("--offline", help="Block the machines' access to outside networks.")
    ] = False,
    wait: Annotated[
        str,
        typer.Option(
            metavar="DURATION", help="Maximum time to wait for all members to become healthy."
        ),
    ] = "30m",
    as_json: parameters.Json = False,
    directory: parameters.LabDirectory = LAB,
) -> None:
    """Boot a cluster in virtual machines on this machine, from the same seeds as in production.

    The machines have the spec's addresses on an isolated LAN. When they are healthy, this prints
    the output of `imagegen status`. `imagegen lab down` deletes the lab and all its data.
    """
    seconds = parse_duration(wait)
    loaded, options = command.load(for_seeds=True)
    progress = sys.stderr if as_json else sys.stdout
    lab_options = LabOptions(
        image=Path(image or loaded.spec.distribution or "debian-13"),
        members=tuple(member or ()),
        memory=memory,
        architecture=architecture or OWN,
        bus=bus,
        http=http,
        has_outbound_access=not offline,
    )
    check_lab_requirements(loaded.spec, lab_options, directory)
    with start_lab(loaded, options, _prepare_image(lab_options, progress), directory) as lab:
        started = time.monotonic()
        names = ", ".join(machine.name for machine in lab.machines)
        print_message(
            f"started {names}; to stop the lab: imagegen lab down", file=progress, flush=True
        )
        with show_waiting(progress) as show:
            while True:
                states = {machine.name: machine.get_state() for machine in lab.machines}
                lines = [f"{name}: {state or 'booting'}" for name, state in states.items()]
                show(lines, lines)
                healthy = set(states.values()) == {"healthy"}
                if healthy or time.monotonic() > started + seconds:
                    break
                time.sleep(1)
        if healthy:
            print_message(
                f"healthy {time.monotonic() - started:.0f} s after power-on", file=progress
            )
    arguments = ["--json"] if as_json else []
    if _run(lab.build_imagegen_command("status", *arguments)) or not healthy:
        raise typer.Exit(1)


def _prepare_image(options: LabOptions, progress: TextIO) -> LabOptions:
    """Return the options with an existing image file; create a Debian image if necessary."""
    if is_file(options.image):
        return options
    if (release := str(options.image)) not in RELEASES:
        raise ImagegenError(
            "image file not found",
            where=release,
            hint=f"download an image (`imagegen lab images` lists URLs) and pass --image FILE, or "
            f"let imagegen create one: --image {' or '.join(RELEASES)}",
        )
    if exists(path := get_image_path(release)):
        return replace(options, image=path)
    print_message(
        f"creating {path} from Debian packages; future labs will reuse this image",
        file=progress,
        flush=True,
    )
    with show_steps(progress) as show_step:
        return replace(options, image=make_image(release, show_step))


def _run(command: Sequence[str]) -> int:
    return subprocess.run(command, check=False).returncode  # noqa: S603  # typed by the user


def images(as_json: parameters.Json = False) -> None:
    """List the URLs of the cloud images that still get updates. Nothing is downloaded.

    Check a downloaded image against SHA512SUMS or SHA256SUMS in the same directory.
    """
    urls = {}
    for name, release in distributions.RELEASES.items():
        if not release.family.has_apt or release.has_ended(datetime.now(UTC).date()):
            continue
        distribution, _, number = name.partition("-")
        codename = release.aliases[0]
        url = _URLS.get(name, _URLS[distribution])
        urls[name] = url.format(codename=codename, number=number, architecture=OWN)
    if as_json:
        print(json.dumps(urls, indent=2))
        return
    for name, url in urls.items():
        print(f"{name}\n  {url}")
    print_message(
        "note: Debian's `genericcloud` images lack drivers for e1000, rtl8139 and LSI devices\n"
        "hint: use virtio devices, or write `generic` instead of `genericcloud` in the URL",
        file=sys.stderr,
    )


def status(as_json: parameters.Json = False, directory: parameters.LabDirectory = LAB) -> None:
    """Check the health of the lab's cluster, as `imagegen status` does."""
    arguments = ["--json"] if as_json else []
    raise typer.Exit(_run(open_running_lab(directory).build_imagegen_command("status", *arguments)))


def etcdctl(
    arguments: Annotated[
        list[str],
        typer.Argument(metavar="COMMAND...", help="Command and options for etcdctl."),
    ],
    directory: parameters.LabDirectory = LAB,
) -> None:
    """Run etcdctl against the lab's cluster, with its client certificate."""
    lab = open_running_lab(directory)
    require_programs(["etcdctl"])
    raise typer.Exit(_run(lab.build_etcdctl_command(*arguments)))


def ssh(
    name: Annotated[str, typer.Argument(metavar="[USER@]NAME", help="Member to log in to.")],
    command: Annotated[
        list[str] | None,
        typer.Argument(metavar="COMMAND...", help="Command to run. Default: a shell."),
    ] = None,
    directory: parameters.LabDirectory = LAB,
) -> None:
    """Log in to a machine of the lab over SSH, with a key that the spec authorises."""
    lab = open_running_lab(directory)
    require_programs(["ssh"])
    address = lab.members[lab.get_machine(name.rpartition("@")[2]).name]["address"]
    proxy = join(lab.lan.enter_command(sys.executable, "-c", _CONNECT, address))
    options = (
        *("-o", f"ProxyCommand={proxy}", "-o", "ProxyUseFdpass=yes"),
        # Host keys are new in each lab, and only the lab's machines are on its LAN.
        *("-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null"),
        *("-o", "LogLevel=ERROR"),
    )
    raise typer.Exit(_run(("ssh", *options, name, *(command or ()))))


def console(name: parameters.MemberName, directory: parameters.LabDirectory = LAB) -> None:
    """Show a machine's console output so far, and connect to the console. Ctrl-] leaves it."""
    machine = open_running_lab(directory).get_machine(name)
    print(machine.read_console(), end="", flush=True)
    if not sys.stdin.isatty():
        return
    keyboard = sys.stdin.fileno()
    terminal_settings = termios.tcgetattr(keyboard)
    try:
        with machine.open_socket("console") as line:
            tty.setraw(keyboard)
            while True:
                ready, _, _ = select.select([keyboard, line], [], [])
                if line in ready:
                    if not (output := line.recv(4096)):
                        return
                    os.write(1, output)
                if keyboard in ready:
                    if b"\x1d" in (typed := os.read(keyboard, 1024)):  # Ctrl-]
                        return
                    line.sendall(typed)
    except OSError as error:
        raise ImagegenError(f"{name} is powered off: {error.strerror}") from None
    finally:
        termios.tcsetattr(keyboard, termios.TCSADRAIN, terminal_settings)
        print()


def drill(
    names: Annotated[
        list[DrillName],
        typer.Argument(metavar="DRILL...", help=f"Failures to simulate: {', '.join(DrillName)}."),
    ],
    report: Annotated[
        Path | None,
        typer.Option(
            help="Write a report to this file: JSON if its name ends in .json, otherwise Markdown."
        ),
    ] = None,
    directory: parameters.LabDirectory = LAB,
) -> None:
    """Simulate failures in the lab, and check that the cluster survives them.

    This prints each step, its result, and what to do in production. Data that the cluster
    acknowledged before the failure must still be there afterwards. Exit status 1 means that a
    check failed.
    """
    lab = open_running_lab(directory)
    results: list[DrillResult] = []
    for name in names:
        print_message(name, flush=True)
        result = run_drill(
            lab, name, lambda s: print_message(f"{s.seconds:5} s  {s.what}", flush=True)
        )
        results.append(result)
        print_message(f"{name}: {'passed' if result.passed else 'failed'}")
        print_message(f"In production: {result.in_production}")
        if not result.passed:
            break
    if report:
        if report.suffix == ".json":
            text = json.dumps([result.to_json() for result in results], indent=2) + "\n"
        else:
            text = "\n".join(result.to_markdown() for result in results)
        replace_file(report, text.encode(), mode=0o644)
    if not result.passed:
        raise typer.Exit(1)


def down(directory: parameters.LabDirectory = LAB) -> None:
    """Stop the lab, and delete its machines, disks and copies of private keys."""
    remove_lab(directory)
