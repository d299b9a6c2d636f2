"""Control a lab machine in tests, including its guest and its disks."""

import base64
import json
import os
import re
import secrets
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any, Self

from imagegen.cluster.hardware import MachineSize
from imagegen.lab import machine as lab
from tests.harness.virtual.host import BootError, TimedOutError, run, wait_for
from tests.harness.virtual.image import Image
from tests.harness.virtual.network import Network
from tests.helpers.quotations import not_prose

#: MiB for each machine, as the manual advises for a trial.
MEMORY = 1024
CRASH = re.compile(not_prose(r"Kernel panic|Oops:|Out of memory: Killed process"))
#: QEMU's options for the guest agent, whose socket is in the machine's folder.
AGENT_OPTIONS = (
    *("-device", "virtio-serial-pci"),
    *("-chardev", "socket,id=agent,path=agent.sock,server=on,wait=off"),
    *("-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"),
)


class GuestCrashedError(BootError):
    """The guest's kernel has crashed or run out of memory; later results are meaningless."""


class AgentSilentError(BootError):
    """The guest agent does not answer: the guest is off, busy or still booting."""


@dataclass(frozen=True)
class Line:
    """A line on the serial console, and the monotonic time at which it was read."""

    time: float
    text: str


class Console:
    """The output of a running machine."""

    def __init__(self, machine: lab.VirtualMachine) -> None:
        self._machine = machine
        self._seen = 0
        self.lines: list[Line] = []
        """What this boot has printed."""

    def begin_boot(self) -> None:
        """Ignore the output of earlier boots."""
        self.read()
        self.lines = []

    def read(self) -> None:
        """Read new output; raise an error if it shows a crash."""
        printed, now = self._machine.read_console().split("\n")[:-1], time.monotonic()
        new, self._seen = printed[self._seen :], len(printed)
        self.lines += [Line(now, text) for text in new]
        crash = next((text for text in new if CRASH.search(text)), None)
        if crash:
            raise GuestCrashedError(f"{self._machine.name}: {crash.strip()}\n{self.tail()}")

    def find(self, pattern: str) -> Line | None:
        """Return the first line of this boot that matches a pattern."""
        self.read()
        return next((line for line in self.lines if re.search(pattern, line.text)), None)

    def tail(self, count: int = 20) -> str:
        """Return the last lines, for an error message."""
        return "\n".join(f"    {line.text}" for line in self.lines[-count:])


class GuestAgent:
    """QEMU's guest agent, which runs commands in the guest without network, keys or users."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def call(self, command: str, *, timeout: float = 30, **arguments: object) -> Any:
        """Send a request and return its answer."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(timeout)
            try:
                connection.connect(str(self._path))
                stream = connection.makefile("rwb")
                # Answers to an earlier, interrupted request come before the 0xff.
                token = secrets.randbits(31)
                stream.write(b"\xff" + _request("guest-sync-delimited", id=token))
                stream.flush()
                while stream.read(1) not in (b"\xff", b""):
                    pass
                if json.loads(stream.readline() or "{}") != {"return": token}:
                    raise AgentSilentError(f"{command}: out of step with the guest agent")
                stream.write(_request(command, **arguments))
                stream.flush()
                answer = json.loads(stream.readline() or "{}")
            except OSError as error:
                raise AgentSilentError(f"{command}: {error}") from None
        if "error" in answer:
            raise BootError(f"{command}: {answer['error']['desc']}")
        return answer.get("return")

    def answers(self) -> bool:
        """Tell whether the guest agent answers."""
        with suppress(AgentSilentError):
            self.call("guest-ping", timeout=5)
            return True
        return False

    def run(self, *argv: str, timeout: float = 600) -> subprocess.CompletedProcess[str]:
        """Run a program in the guest until it ends."""
        pid = self.call("guest-exec", path=argv[0], arg=list(argv[1:]), **{"capture-output": True})[
            "pid"
        ]

        def ended() -> dict[str, Any] | None:
            status: dict[str, Any] = self.call("guest-exec-status", pid=pid)
            return status if status["exited"] else None

        status = wait_for(ended, what=" ".join(argv), timeout=timeout)
        out, err = (
            base64.b64decode(status.get(key, "")).decode(errors="replace")
            for key in ("out-data", "err-data")
        )
        code = status.get("exitcode", -status.get("signal", 0))
        return subprocess.CompletedProcess(argv, code, out, err)

    def read(self, path: str) -> str | None:
        """Return the content of a small file, or None if it does not exist."""
        try:
            handle = self.call("guest-file-open", path=path)
        except AgentSilentError:
            raise
        except BootError as error:
            if not_prose("No such file") in str(error):
                return None
            raise
        try:
            answer = self.call("guest-file-read", handle=handle, count=1 << 20)
        finally:
            self.call("guest-file-close", handle=handle)
        return base64.b64decode(answer["buf-b64"]).decode()

    def write(self, path: str, content: str) -> None:
        """Write a file for root. Unlike an argument, its content is not in any log."""
        handle = self.call("guest-file-open", path=path, mode="w")
        try:
            encoded: Any = base64.b64encode(content.encode()).decode()
            self.call("guest-file-write", handle=handle, **{"buf-b64": encoded})
        finally:
            self.call("guest-file-close", handle=handle)


def _request(command: str, **arguments: object) -> bytes:
    return json.dumps({"execute": command, "arguments": arguments}).encode() + b"\n"


# Its mounts disappear with its mount namespace.
_ON_DISK = """
    mount -o loop "$1" /media
    mount --bind "$2" /media/mnt
    mount --bind /dev /media/dev
    mount -t proc proc /media/proc
    mount -t tmpfs tmpfs /media/run
    chroot /media sh -euc "$0"
"""


class Machine(lab.VirtualMachine):
    """A virtual machine on the LAN; it is off at first, and when its context ends.

    ``seed``, ``bus``, ``keys``, ``data_disk`` and ``serial`` may change while it is off. The next
    boot uses them, as if an operator had attached or detached something. A new ``image`` applies to
    the next new disk.
    """

    def __init__(
        self,
        folder: Path,
        image: Image,
        network: Network,
        *,
        mac: str,
        seed: Path | None = None,
        keys: Path | None = None,
    ) -> None:
        super().__init__(folder, network.lan)
        self.seed, self.keys = seed, keys
        self.bus = "virtio"
        self.data_disk: Path | None = None
        self.extra: Path | None = None
        """A further disk that is only read."""
        self.serial: str | None = None
        """What its firmware says is its serial number (SMBIOS type 1)."""
        self.options: Sequence[str] = ()
        """More options for QEMU, which override the usual ones."""
        self.image, self.mac = image, mac
        self._cards = {network.add_port(): mac}
        self._process: int | None = None
        self.powered_on = 0.0
        """When, by our monotonic clock."""
        folder.mkdir(parents=True)
        self.console = Console(self)
        self.agent = GuestAgent(folder / "agent.sock")
        self.reset_disks()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.power_off()

    @property
    def configuration(self) -> dict[str, Any]:
        """Use the devices that are attached now, and create a new disk from the image."""
        disk_gib = MachineSize().disk_gib if self.image.has_bootloader else 0
        return {"qemu": self.qemu, "disks": {"disk": self.image.disk}, "disk_gib": disk_gib}

    @contextmanager
    def other_disk(self, of: Self | None = None) -> Iterator[None]:
        """Use a new disk, or a copy of another machine's, while this context is open."""
        assert not self._process, f"{self.name} is on"
        aside = self._disk.with_suffix(".aside")
        self._disk.rename(aside)
        lab.create_disk(self._disk, of._disk if of else self.image.disk)
        try:
            yield
        finally:
            self.power_off()
            aside.replace(self._disk)

    def run_on_disk(self, script: str, source: Path, timeout: float) -> None:
        """Run a shell script as root in the powered-off system, with ``source`` at /mnt.

        It runs on this host, which is many times faster than an emulated guest. Services of the
        system do not run, and there is no network.
        """
        assert not self._process, f"{self.name} is on"
        raw = self._disk.with_suffix(".raw")
        run("qemu-img", "convert", "-O", "raw", str(self._disk), str(raw), timeout=300)
        apart = ("unshare", "--mount", "--pid", "--net", "--fork", "--kill-child")
        run(*apart, "sh", "-euc", _ON_DISK, script, str(raw), str(source), timeout=timeout)
        run("qemu-img", "convert", "-O", "qcow2", str(raw), str(self._disk), timeout=300)
        raw.unlink()

    @property
    def _disk(self) -> Path:
        return self.folder / "disk.qcow2"

    def power_on(self, *, at: datetime | None = None) -> None:
        """Power on the machine without waiting."""
        assert not self._process, f"{self.name} is on"
        self.powered_on = time.monotonic()
        self._start(at)
        self._process, self.console = self.process, Console(self)

    def _start(self, at: datetime | None) -> None:
        super().power_on(at=at)

    def power_off(self) -> None:
        """Cut the power: data that the guest has not written to its disks is lost."""
        super().power_off()
        self._process = None

    def shut_down(self, timeout: float = 180) -> None:
        """Shut down the guest."""
        assert self._process, f"{self.name} is off"
        # The agent answers only if the request fails.
        with suppress(AgentSilentError):
            self.agent.call("guest-shutdown", timeout=5)
        wait_for(self._has_ended, what=f"{self.name} turns off", timeout=timeout)
        self._process = None

    def _has_ended(self) -> bool:
        return not Path(f"/proc/{self._process}").exists()

    def reboot(self, timeout: float = 600) -> None:
        """Reboot the guest, and return when the guest agent answers again."""
        before = self._boot_id()
        with suppress(AgentSilentError):
            self.agent.call("guest-shutdown", timeout=5, mode="reboot")
        self.wait(lambda: self._boot_id() not in (None, before), "answers again", timeout)

    def _boot_id(self) -> str | None:
        with suppress(AgentSilentError):
            return self.agent.read("/proc/sys/kernel/random/boot_id")
        return None

    def plug(self, image: Path, name: str) -> None:
        """Attach a disk to the running machine."""
        file = {"driver": "file", "filename": str(image)}
        node = {"node-name": name, "driver": "raw", "read-only": True, "file": file}
        self._tell("blockdev-add", **node)
        self._tell("device_add", driver="virtio-blk-pci", drive=name, id=f"{name}-disk")

    def unplug(self, name: str) -> None:
        """Detach a disk from the running machine, after the guest has released it."""
        self._tell("device_del", id=f"{name}-disk")

        def gone() -> bool:
            # The guest does not release a disk that is in use.
            with suppress(BootError):
                self._tell("blockdev-del", **{"node-name": name})
                return True
            return False

        self.wait(gone, f"lets go of {name}", 120)

    def _tell(self, command: str, **arguments: object) -> None:
        with self.open_socket("monitor") as monitor:
            answer = _send(monitor, command, **arguments)
        if "error" in answer:
            raise BootError(f"{command}: {answer['error']['desc']}")

    def check(self) -> None:
        """Raise an error if the guest has crashed or QEMU has ended."""
        self.console.read()
        if self._process and self._has_ended():
            raise BootError(f"{self.name}: QEMU has ended\n{self.console.tail()}")

    def wait[T](self, condition: Callable[[], T | None], what: str, timeout: float) -> T:
        """Wait for a condition while this machine is running."""
        try:
            return wait_for(
                condition, what=f"{self.name} {what}", timeout=timeout, alive=self.check
            )
        except TimedOutError as error:
            raise TimedOutError(f"{error}\n{self.console.tail()}") from None

    def wait_for_line(self, pattern: str, timeout: float) -> Line:
        """Wait until this boot has printed a matching line."""
        return self.wait(lambda: self.console.find(pattern), f"prints {pattern!r}", timeout)

    def memory_used(self) -> int:
        """Return the memory in use, in MiB."""
        meminfo = self.agent.read("/proc/meminfo") or ""
        kib = {key: int(value) for key, value in re.findall(r"(\w+): +(\d+) kB", meminfo)}
        return (kib["MemTotal"] - kib["MemAvailable"]) // 1024

    def cpu_seconds(self) -> float:
        """Return the host's CPU seconds since power-on, which hardly depend on other load."""
        assert self._process, f"{self.name} is off"
        # utime and stime; the name before them may contain any character except a closing
        # parenthesis.
        fields = Path(f"/proc/{self._process}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    @property
    def qemu(self) -> list[str]:
        """Return QEMU's arguments for the attached devices."""
        kind = self.image.release.architecture
        command = [
            *(f"qemu-system-{kind.machine}", "-name", self.name, "-m", str(MEMORY)),
            *("-machine", f"{kind.board},accel={kind.accelerator}", "-cpu", kind.cpu),
            *lab.list_hardware_options(self._cards, kind.name),
            *AGENT_OPTIONS,
        ]
        if not self.image.has_bootloader:
            command += ["-kernel", str(self.image.kernel), "-initrd", str(self.image.initrd)]
            command += ["-append", kind.kernel_arguments]
        if self.serial:
            command += ["-smbios", f"type=1,serial={self.serial}"]
        if self.data_disk:
            command += lab.list_disk_options("data", self.data_disk, "serial=data")
        if self.seed:
            command += lab.list_seed_options(self.seed, self.bus)
        if self.extra:
            command += ["-drive", f"if=none,id=extra,format=raw,readonly=on,file={self.extra}"]
            command += ["-device", "virtio-blk-pci,drive=extra"]
        if self.keys:
            node = (
                f"driver=raw,node-name=keys,read-only=on,file.driver=file,file.filename={self.keys}"
            )
            command += ["-blockdev", node, "-device", "virtio-blk-pci,drive=keys,id=keys-disk"]
        return [*command, *self.options]


def _send(monitor: socket.socket, command: str, **arguments: object) -> dict[str, Any]:
    """Send a command to QEMU and return its answer (QEMU's QMP specification)."""
    answer: dict[str, Any] = {}
    with monitor.makefile("rwb") as stream:
        stream.readline()  # the greeting
        for name, more in (("qmp_capabilities", {}), (command, arguments)):
            stream.write(json.dumps({"execute": name, "arguments": more}).encode() + b"\n")
            stream.flush()
            answer = {"event": ""}
            while "event" in answer:
                answer = json.loads(stream.readline() or "{}")
    return answer
