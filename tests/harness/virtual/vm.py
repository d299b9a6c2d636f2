"""A virtual machine in QEMU, with the hardware of imagegen's lab."""

import json
import re
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Literal, Self

from imagegen.cluster.hardware import MachineSize
from imagegen.lab import machine as lab
from tests.harness.virtual.agent import AGENT_OPTIONS, AgentSilentError, GuestAgent
from tests.harness.virtual.host import BootError
from tests.harness.virtual.image import Image
from tests.harness.virtual.machine import Machine
from tests.harness.virtual.network import Network

#: MiB for each machine, as the manual advises for a trial.
MEMORY = 1024


class VirtualMachine(Machine):
    """A machine with its own kernel and devices. Like the seed, they may change while it is off."""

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
        super().__init__(folder, image, seed)
        self.mac, self.keys = mac, keys
        self.bus = "virtio"
        self.data_disk: Path | None = None
        self.extra: Path | None = None
        """A further disk that is only read."""
        self.serial: str | None = None
        """What its firmware says is its serial number (SMBIOS type 1)."""
        self.options: Sequence[str] = ()
        """More options for QEMU, which override the usual ones."""
        self._network, self._cards = network, {network.add_port(): mac}
        self._qemu = lab.VirtualMachine(folder, network.lan)
        self._process: int | None = None
        self._agent = GuestAgent(folder / "agent.sock")
        self._disk = folder / "disk.qcow2"
        self._earlier_output = ""
        self.reset_disks()

    def _start(self) -> None:
        # QEMU empties its log at each start.
        self._earlier_output = f"{self.read_console()}\n"
        (self.folder / "console.log").unlink(missing_ok=True)
        self._start_qemu()
        self._process = self.wait(lambda: self._qemu.process, "starts", 60)

    def _start_qemu(self) -> None:
        (self.folder / lab.MACHINE_FILE).write_text(json.dumps({"qemu": self._list_arguments()}))
        self._qemu.power_on()

    def _kill(self) -> None:
        self._qemu.power_off()

    def _has_ended(self) -> bool:
        return not Path(f"/proc/{self._process}").exists()

    def _request(self, action: Literal["poweroff", "reboot"]) -> None:
        mode = "reboot" if action == "reboot" else "powerdown"
        # The agent answers only if the request fails.
        with suppress(AgentSilentError):
            self._agent.call("guest-shutdown", timeout=5, mode=mode)

    def _identify_boot(self) -> str | None:
        with suppress(AgentSilentError):
            return self.read("/proc/sys/kernel/random/boot_id")
        return None

    def reset_disks(self) -> None:
        least_gib = MachineSize().disk_gib if self.image.has_bootloader else 0
        lab.create_disk(self._disk, self.image.disk, least_gib)

    @contextmanager
    def other_disk(self, of: Self | None = None) -> Iterator[None]:
        assert not self.is_on, f"{self.name} is on"
        aside = self._disk.with_suffix(".aside")
        self._disk.rename(aside)
        lab.create_disk(self._disk, of._disk if of else self.image.disk)
        try:
            yield
        finally:
            self.power_off()
            aside.replace(self._disk)

    def run(self, *argv: str, timeout: float = 600) -> subprocess.CompletedProcess[str]:
        return self._agent.run(*argv, timeout=timeout)

    def read(self, path: str) -> str | None:
        return self._agent.read(path)

    def write(self, path: str, content: str) -> None:
        self._agent.write(path, content)

    def read_console(self) -> str:
        return self._earlier_output + self._qemu.read_console()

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
        with self._qemu.open_socket("monitor") as monitor:
            answer = _send(monitor, command, **arguments)
        if "error" in answer:
            raise BootError(f"{command}: {answer['error']['desc']}")

    def memory_used(self) -> int:
        """Return the memory in use, in MiB."""
        meminfo = self.read("/proc/meminfo") or ""
        kib = {key: int(value) for key, value in re.findall(r"(\w+): +(\d+) kB", meminfo)}
        return (kib["MemTotal"] - kib["MemAvailable"]) // 1024

    def _list_arguments(self) -> list[str]:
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
