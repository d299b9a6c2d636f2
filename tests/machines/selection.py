"""Declare on which guests each scenario runs, and select scenarios by their tags and names.

A module declares its scenarios in a list named ``SCENARIOS``. Nothing else has to name them.
"""

import pkgutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from importlib import import_module
from pathlib import Path

#: This selects every tag except those of `OPTIONAL_TAGS`.
ALL = "all"
#: These need a mirror with the components of Debian's installer.
OPTIONAL_TAGS = {"packer-installer"}


@dataclass(frozen=True)
class Guest:
    """The system that a scenario boots. A cloud image has GRUB, and Debian's usual packages."""

    release: str
    architecture: str = "amd64"
    is_cloud_image: bool = False

    def __str__(self) -> str:
        return f"{self.release}-{self.architecture}{'-cloud' if self.is_cloud_image else ''}"


TRIXIE, BOOKWORM, FORKY = Guest("trixie"), Guest("bookworm"), Guest("forky")
CLOUD_TRIXIE = replace(TRIXIE, is_cloud_image=True)
CLOUD_BOOKWORM = replace(BOOKWORM, is_cloud_image=True)
#: This requires etcd for arm64: .ci/tools DIR arm64.
ARM_TRIXIE = replace(TRIXIE, architecture="arm64")
UBUNTU_LIKE, HARDENED, RED_HAT_LIKE = map(Guest, ("ubuntu-like", "hardened", "red-hat-like"))


class NeedsVm(Enum):
    """What a container cannot show."""

    BOOT_LOADER = "the boot loader"
    KERNEL = "the guest's kernel"
    UDEV = "udev or the initrd"
    DISKS = "a seed or keys on a disk"
    HOTPLUG = "a disk that is attached while the machine runs"
    DISK_ORDER = "the order of disks"
    MAC_ADDRESSES = "MAC addresses"
    DATA_SOURCE = "a data source of cloud-init"
    PACKER = "Packer's builder for QEMU"
    LAB = "imagegen's lab"
    ARM64 = "another processor"
    PAGE_CACHE = "a power cut that drops the page cache"


@dataclass(frozen=True)
class Scenarios:
    """Functions by their names. Each gets a testbed of its own, and returns what it has seen.

    They run in containers, and beside another scenario. Those with ``vm``, and those that
    measure elections, run alone.
    """

    tag: str
    guests: Sequence[Guest]
    runs: Mapping[str, Callable[..., str]]
    vm: NeedsVm | None = None
    measures_elections: bool = False


@dataclass(frozen=True)
class Scenario:
    """One of these functions on one guest."""

    group: Scenarios
    name: str
    guest: Guest

    def __str__(self) -> str:
        return f"{self.group.tag}/{self.name}@{self.guest.release}"

    @property
    def runs_alone(self) -> bool:
        """Tell whether the load of another scenario would disturb this one."""
        return bool(self.group.vm) or self.group.measures_elections


def list_scenarios() -> Iterator[Scenario]:
    """Yield what the modules of this package declare."""
    for module in pkgutil.walk_packages([str(Path(__file__).parent)], f"{__package__}."):
        # OpenStack's services have a Python of their own.
        if ".test_" in module.name or ".services." in module.name:
            continue
        for group in getattr(import_module(module.name), "SCENARIOS", ()):
            for guest in group.guests:
                yield from (Scenario(group, name, guest) for name in group.runs)


def select(word: str) -> list[Scenario]:
    """Return what TAG, NAME or TAG/NAME selects. With @RELEASE at the end, only that guest counts.

    Raises:
        LookupError: it selects nothing.
    """
    name, _, release = word.partition("@")
    declared = list(list_scenarios())
    if name == ALL:
        named = [item for item in declared if item.group.tag not in OPTIONAL_TAGS]
    else:
        named = [item for item in declared if item.group.tag == name] or [
            item for item in declared if name in (item.name, f"{item.group.tag}/{item.name}")
        ]
    if selected := [item for item in named if release in ("", item.guest.release)]:
        return selected
    raise LookupError(f"no tag or scenario: {word}")
