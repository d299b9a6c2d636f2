"""Choose how QEMU runs machines: with KVM if it works, otherwise with emulation."""

import platform
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from imagegen.base.paths import exists
from imagegen.base.problems import ImagegenError

#: Time limit in seconds for the boot sector, which takes 0.1 s with emulation.
_TIMEOUT = 10
#: Boot sector that writes 16 to port 0xf4. QEMU's isa-debug-exit then exits with 2 * 16 + 1.
_BOOT_SECTOR = bytes.fromhex("b010e6f4ebfe").ljust(510, b"\0") + b"\x55\xaa"
_EXIT_STATUS = 33


class MachineKind(NamedTuple):
    """QEMU's settings for a CPU architecture."""

    qemu: str
    #: For amd64 not q35, because Debian 12's cloud kernel has no driver for its CD drive.
    board: str
    #: The emulated CPU. QEMU 7.2 has a bug in cmpxchg16b, which kernels from 6.12 on use. Newer
    #: arm64 CPUs sign return addresses, which is slow to emulate.
    processor: str
    #: The firmware, if QEMU does not include it.
    firmware: str | None = None


#: Architectures by the names that Debian and etcd's releases use.
KINDS: Mapping[str, MachineKind] = {
    "amd64": MachineKind("qemu-system-x86_64", "pc", "Westmere,cx16=off"),
    "arm64": MachineKind(
        "qemu-system-aarch64", "virt", "cortex-a72", "/usr/share/qemu-efi-aarch64/QEMU_EFI.fd"
    ),
}
#: Kernel options for faster booting without KVM. Without address randomization, QEMU can reuse
#: translated code for other processes, which saves a third of the work. Seeds do not depend on
#: these options.
KERNEL_ARGUMENTS = "norandmaps mitigations=off"
#: Architecture of this machine.
OWN = {"aarch64": "arm64"}.get(platform.machine(), "amd64")


def build_qemu_command(architecture: str) -> tuple[str, ...]:
    """Return QEMU's program and options for an architecture, with KVM if possible."""
    kind = KINDS[architecture]
    if kind.firmware and not exists(Path(kind.firmware)):
        raise ImagegenError(
            f"{kind.firmware} is not installed", hint="apt install qemu-efi-aarch64"
        )
    firmware = ("-bios", kind.firmware) if kind.firmware else ()
    uses_kvm = architecture == OWN and check_kvm()
    accelerator, cpu = ("kvm", "host") if uses_kvm else ("tcg", kind.processor)
    return (kind.qemu, "-machine", f"{kind.board},accel={accelerator}", "-cpu", cpu, *firmware)


def check_kvm() -> bool:
    """Return whether KVM runs a test program, and is not much slower than emulation.

    The device can exist but hang. It can also be implemented in software (PVM): that is forty times
    slower than emulation, and systems do not boot because some instructions are missing.
    """
    if not exists(Path("/dev/kvm")):
        return False
    if platform.machine() != "x86_64":
        return True
    with tempfile.NamedTemporaryFile() as disk:
        disk.write(_BOOT_SECTOR)
        disk.flush()
        emulated = _measure_boot(disk.name, "tcg", "max", timeout=_TIMEOUT)
        return _measure_boot(disk.name, "kvm", "host", timeout=10 * emulated) < 10 * emulated


def _measure_boot(disk: str, accelerator: str, processor: str, *, timeout: float) -> float:
    """Return how many seconds the boot sector takes, or ``timeout`` if it does not finish."""
    command = (
        *("qemu-system-x86_64", "-machine", f"pc,accel={accelerator}", "-cpu", processor),
        *("-m", "16", "-nodefaults", "-display", "none"),
        *("-device", "isa-debug-exit,iobase=0xf4,iosize=4"),
        *("-drive", f"file={disk},format=raw,if=ide,readonly=off"),
    )
    started = time.monotonic()
    try:
        result = subprocess.run(command, capture_output=True, timeout=timeout, check=False)
    except subprocess.TimeoutExpired:
        return timeout
    return time.monotonic() - started if result.returncode == _EXIT_STATUS else timeout
