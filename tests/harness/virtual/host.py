"""Prepare the host: programs, a Debian mirror and emulation."""

import fcntl
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.harness.virtual.architecture import Architecture

# Programs that a minimal Debian host may lack.
PACKAGES = (
    "apt-utils",  # apt-ftparchive, for the guests' package source
    "curl",  # clients with and without certificates
    "dnsmasq-base",  # DHCP, for seeds from a web server
    "e2fsprogs",  # mke2fs and debugfs, for disks without loop devices
    "etcd-client",
    "fdisk",  # sfdisk, for disks with partitions
    "genisoimage",  # seeds for guests that test the suite itself
    "gnupg",  # signs the guests' package source
    "iproute2",
    "mmdebstrap",
    "nftables",  # faults of the LAN
    "qemu-utils",  # qemu-img
    "systemd-container",  # systemd-nspawn, for containers
)

# Here the kernel registers interpreters for programs of other architectures (binfmt_misc).
BINFMT = Path("/proc/sys/fs/binfmt_misc")


class BootError(Exception):
    """A boot did not do what imagegen promises."""


class TimedOutError(BootError):
    """A condition was not met in time."""


def run(
    *argv: str, stdin: str = "", timeout: float = 60, env: Mapping[str, str] | None = None
) -> str:
    """Run a program and return its output; an error contains all of its output."""
    done = subprocess.run(
        argv, input=stdin, capture_output=True, text=True, timeout=timeout, env=env
    )
    if done.returncode:
        raise BootError(f"{' '.join(argv)}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def install_packages(packages: Sequence[str] = PACKAGES) -> None:
    """Install missing packages with the host's own apt configuration."""
    with Path(__file__).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # apt does not wait for another test's run
        _install_missing(packages)


def _install_missing(packages: Sequence[str]) -> None:
    query = ("dpkg-query", "--show", "--showformat", "${Package} ${db:Status-Status}\n")
    # Its exit status is an error if some packages are unknown, which is expected here.
    listing = subprocess.run([*query, *packages], capture_output=True, text=True).stdout
    missing = [name for name in packages if f"{name} installed" not in listing.splitlines()]
    if missing:
        print(f"installing Debian packages on this machine: {' '.join(missing)}", flush=True)
        run("apt-get", "update", timeout=300)
        run("apt-get", "install", "--yes", "--no-install-recommends", *missing, timeout=900)


@contextmanager
def run_foreign_programs(architecture: Architecture) -> Iterator[None]:
    """Make this host run programs of another architecture inside this context.

    Existing registrations remain. New ones are removed at the end.
    """
    if architecture.native:
        yield
        return
    # This file of qemu-user-static is for systemd, which may not be running here.
    registration = Path(f"/usr/lib/binfmt.d/qemu-{architecture.machine}.conf")
    entry = BINFMT / registration.stem
    with ExitStack() as after:
        # The registration remains if another run may need it.
        fcntl.flock(after.enter_context(registration.open()), fcntl.LOCK_EX)
        if not (BINFMT / "register").exists():
            run("mount", "-t", "binfmt_misc", "binfmt_misc", str(BINFMT))
            after.callback(run, "umount", str(BINFMT))
        if not entry.exists():
            (BINFMT / "register").write_text(registration.read_text())
            after.callback(entry.write_text, "-1")
        yield


def wait_for[T](
    condition: Callable[[], T | None],
    *,
    what: str,
    timeout: float,
    alive: Callable[[], None] = lambda: None,
) -> T:
    """Repeat a request until its result is true; ``alive`` raises an error if it cannot succeed."""
    end = time.monotonic() + timeout
    while not (answer := condition()):
        alive()
        if time.monotonic() > end:
            raise TimedOutError(f"{what}: not within {timeout:.0f} s")
        time.sleep(0.5)
    return answer
