"""A virtual machine of a lab: its power, its disks and its console.

Its configuration is saved in its directory, for later commands.
"""

import json
import os
import re
import signal
import socket
import struct
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any

from imagegen.base.files import replace_file
from imagegen.lab.network import LabNetwork
from imagegen.lab.programs import run_program

#: QEMU's devices for a seed. cloud-init finds the seed by its label on any of them.
BUSES = {
    "virtio": ("virtio-blk-pci,drive=seed",),
    "scsi": ("virtio-scsi-pci", "scsi-cd,drive=seed"),
    "ide": ("ide-cd,drive=seed",),
}
#: Control sequences that move the cursor or set colours.
TERMINAL_CODES = re.compile(r"\x1b(\[[0-9;?!]*[ -/]*[@-~]|[()].|c)|\r")
MACHINE_FILE = "machine.json"
#: Seconds to wait for QEMU.
_TIMEOUT = 10
#: The same as a timeval, for SO_SNDTIMEO (socket(7)).
_TIMEVAL = struct.pack("ll", _TIMEOUT, 0)
#: Process ID, user ID and group ID, from SO_PEERCRED (socket(7)).
_PEER_CREDENTIALS = struct.Struct("3i")


class VirtualMachine:
    """A virtual machine with the name of its member."""

    def __init__(self, folder: Path, lan: LabNetwork) -> None:
        self.folder, self._lan = folder, lan

    @property
    def name(self) -> str:
        """Return the name of the member."""
        return self.folder.name

    def create(
        self, qemu: Sequence[str], disks: Mapping[str, Path | None], disk_gib: int = 0
    ) -> None:
        """Save the configuration and create the disks.

        ``disks`` has the image for each disk, or None for a blank one. Images are not modified.
        A disk whose image is smaller than ``disk_gib`` gets that size.
        """
        self.folder.mkdir(parents=True)
        images = {name: image and str(image) for name, image in disks.items()}
        text = json.dumps({"qemu": list(qemu), "disks": images, "disk_gib": disk_gib}, indent=1)
        replace_file(self.folder / MACHINE_FILE, text.encode())
        self.reset_disks()

    @property
    def configuration(self) -> dict[str, Any]:
        """Return the command for QEMU, and the image of each disk, or None for a blank one."""
        configuration: dict[str, Any] = json.loads((self.folder / MACHINE_FILE).read_text())
        return configuration

    def reset_disks(self) -> None:
        """Replace all disks with new disks."""
        configuration = self.configuration
        for name, image in configuration["disks"].items():
            create_disk(self.folder / f"{name}.qcow2", image, configuration.get("disk_gib", 0))

    def power_on(self, *, at: datetime | None = None) -> None:
        """Start the machine without waiting until it has booted.

        ``at`` sets its clock. Its disks are then restored at power-off, because systemd never sets
        the clock earlier than the time that it last saved (systemd-timesyncd.service(8)).
        """
        clock_options = ("-snapshot", "-rtc", f"base={at:%Y-%m-%dT%H:%M:%S}") if at else ()
        # QEMU runs in this directory, because paths of sockets must be short.
        folder = str(self.folder)
        command = ("env", "--chdir", folder, f"TMPDIR={folder}", *self.configuration["qemu"])
        run_program(self._lan.enter_command(*command, *clock_options, "-daemonize"))

    def power_off(self) -> None:
        """Cut the power. Data that the guest has not written to its disk is lost."""
        while process := self.process:
            with suppress(ProcessLookupError):
                os.kill(process, signal.SIGKILL)
            time.sleep(0.05)

    @property
    def process(self) -> int | None:
        """Return the process ID of QEMU, or None if the machine is off."""
        power_off_errors = (FileNotFoundError, ConnectionRefusedError)
        with suppress(*power_off_errors), self.open_socket("monitor") as monitor:
            peer = monitor.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
            return int(_PEER_CREDENTIALS.unpack(peer)[0])
        return None

    @contextmanager
    def open_socket(self, name: str) -> Iterator[socket.socket]:
        """Connect to ``monitor`` or ``console``.

        Raises:
            OSError: the machine is off.
        """
        # Use a file descriptor of the directory, because socket paths are limited to 107 bytes
        # (unix(7)).
        folder = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                # connect(2) must wait if other clients are waiting; non-blocking, it would fail.
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, _TIMEVAL)
                connection.connect(f"/proc/self/fd/{folder}/{name}.sock")
                connection.settimeout(_TIMEOUT)
                yield connection
        finally:
            os.close(folder)

    def read_console(self) -> str:
        """Return the console output without control sequences."""
        try:
            text = (self.folder / "console.log").read_text(encoding="utf-8", errors="replace")
        except FileNotFoundError:
            return ""
        return TERMINAL_CODES.sub("", text)

    def get_last_message(self) -> str:
        """Return the last state and reason from first boot or the start check, or an empty text."""
        # A message may follow the login prompt, which does not end its line.
        messages = re.findall(rf"imagegen: {re.escape(self.name)}: (.+)", self.read_console())
        return str(messages[-1]) if messages else ""

    def get_state(self) -> str:
        """Return the last state without its reason, such as ``healthy``, or an empty text."""
        return re.split(r"\W", self.get_last_message(), maxsplit=1)[0]


def create_disk(path: Path, image: Path | str | None = None, least_gib: int = 0) -> None:
    """Create a disk that is based on an image and has at least this size, or a blank disk."""
    create = ("qemu-img", "create", "-q", "-f", "qcow2")
    if image:
        details = json.loads(run_program(("qemu-img", "info", "--output=json", str(image))))
        size = max(details["virtual-size"], least_gib * 2**30)
        run_program((*create, "-F", details["format"], "-b", str(image), str(path), str(size)))
    else:
        run_program((*create, str(path), "8G"))  # the file is sparse


def list_hardware_options(nics: Mapping[str, str], architecture: str) -> Iterator[str]:
    """Yield QEMU's options for the boot disk, the consoles and the NICs.

    ``nics`` has the MAC address of each NIC by the name of its tap device.
    """
    yield from ("-nodefaults", "-no-user-config", "-display", "none", "-smp", "1")
    console = "socket,id=console,path=console.sock,server=on,wait=off,logfile=console.log"
    yield from ("-chardev", console, "-serial", "chardev:console")
    yield from ("-qmp", "unix:monitor.sock,server=on,wait=off")
    yield from list_disk_options("disk", "disk.qcow2", "bootindex=1")
    for tap, mac in nics.items():
        yield from ("-netdev", f"tap,id={tap},ifname={tap},script=no,downscript=no")
        yield from ("-device", f"virtio-net-pci,netdev={tap},mac={mac},romfile=")
    yield from ("-device", "virtio-rng-pci")
    if architecture == "amd64":
        # With a BIOS, the GRUB of Debian 13's image needs a video device to start the kernel.
        yield from ("-device", "VGA")


def list_disk_options(name: str, path: str | Path, *properties: str) -> Iterator[str]:
    """Yield QEMU's options for a writable disk."""
    # Cache mode unsafe loses data only if this machine crashes, not if QEMU is killed.
    options = "if=none,format=qcow2,discard=unmap,cache=unsafe"
    yield from ("-drive", f"{options},id={name},file={path}")
    yield from ("-device", ",".join(("virtio-blk-pci", f"drive={name}", *properties)))


def list_seed_options(image: Path, bus: str) -> Iterator[str]:
    """Yield QEMU's options for the seed on one of :data:`BUSES`."""
    yield from ("-drive", f"if=none,id=seed,format=raw,readonly=on,file={image}")
    for device in BUSES[bus]:
        yield from ("-device", device)
