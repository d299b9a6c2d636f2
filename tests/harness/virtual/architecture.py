"""Define the CPU architectures of guests, with their QEMU and Debian settings."""

import os
import platform
from dataclasses import dataclass

from imagegen.lab.virtualization import KERNEL_ARGUMENTS, KINDS

# /dev/kvm may exist but hang, so KVM is used only on request.
_ASKED = os.environ.get("IMAGEGEN_BOOT_ACCEL", "tcg")


@dataclass(frozen=True, kw_only=True)
class Architecture:
    """A CPU architecture, with its name in Debian and in etcd releases."""

    name: str
    machine: str
    """The kernel's name for it, and QEMU's."""
    elf: int
    """Which programs it runs (elf.h)."""
    kernel_arguments: str
    datasources: str
    """What cloud-init of its images tries, one after another."""
    host_packages: tuple[str, ...]
    """What makes an image of it and starts that, on a host of another kind."""

    @property
    def native(self) -> bool:
        """Tell whether this host has the same architecture."""
        return platform.machine() == self.machine

    @property
    def accelerator(self) -> str:
        """Return QEMU's accelerator: KVM works only for the host's own architecture."""
        return _ASKED if self.native else "tcg"

    @property
    def board(self) -> str:
        """Return QEMU's machine type."""
        return KINDS[self.name].board

    @property
    def cpu(self) -> str:
        """Return the guest's CPU model."""
        return "host" if self.accelerator == "kvm" else KINDS[self.name].processor


_ARGUMENTS = f"root=/dev/vda {KERNEL_ARGUMENTS}"

AMD64 = Architecture(
    name="amd64",
    machine="x86_64",
    elf=62,
    kernel_arguments=f"{_ARGUMENTS} console=ttyS0 tsc=reliable",
    # With this list, cloud-init treats a running machine as a new one if its seed is missing. So
    # this is the most difficult image for members whose ISO is detached.
    datasources="NoCloud, None",
    host_packages=("qemu-system-x86",),
)
ARM64 = Architecture(
    name="arm64",
    machine="aarch64",
    elf=183,
    kernel_arguments=f"{_ARGUMENTS} console=ttyAMA0",
    # Without UEFI there is no DMI. Then cloud-init stays off unless it detects a datasource by
    # strict rules (CVE-2024-6174), which it uses only if several datasources are listed.
    datasources="NoCloud, ConfigDrive, None",
    host_packages=("arch-test", "qemu-system-arm", "qemu-user-static"),
)
ARCHITECTURES = {architecture.name: architecture for architecture in (AMD64, ARM64)}
