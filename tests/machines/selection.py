"""Declare on which guests each scenario runs, and select scenarios by their tags and names.

A module declares its scenarios in a list named ``SCENARIOS``. Nothing else has to name them.
"""

import pkgutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from importlib import import_module
from pathlib import Path

#: This selects every tag except those of `OPTIONAL_TAGS`.
ALL = "all"
#: These need a mirror with the components of Debian's installer.
OPTIONAL_TAGS = {"packer-installer"}
#: These packages have runners of their own, which a `Program` starts.
_OWN_RUNNERS = ("openstack", "platforms")


@dataclass(frozen=True)
class Guest:
    """The system that a scenario boots. A cloud image has GRUB, and containers can use it."""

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


@dataclass(frozen=True)
class Scenarios:
    """Functions by their names. Each gets a testbed of its own, and returns what it has seen."""

    tag: str
    guests: Sequence[Guest]
    runs: Mapping[str, Callable[..., str]]


@dataclass(frozen=True)
class Drills(Scenarios):
    """Functions that get one running cluster, in their order, and its testbed."""

    members: int = 5
    #: The seed of the order in which the members are powered on. By default it is random.
    order: int | None = None


@dataclass(frozen=True)
class Program(Scenarios):
    """A module that chooses its guests itself, and the arguments of each of its runs."""

    guests: Sequence[Guest] = (TRIXIE,)
    runs: Mapping[str, Callable[..., str]] = field(default_factory=dict)
    commands: Sequence[str] = ()


def list_declared() -> Iterator[Scenarios]:
    """Yield what the modules of this package declare."""
    for module in pkgutil.walk_packages([str(Path(__file__).parent)], f"{__package__}."):
        _, _, *path = module.name.split(".")
        if path[0] not in _OWN_RUNNERS and not path[-1].startswith(("test_", "__")):
            yield from getattr(import_module(module.name), "SCENARIOS", ())


def select(word: str) -> list[Scenarios]:
    """Return what TAG, NAME or TAG/NAME selects. With @RELEASE at the end, only that guest counts.

    Raises:
        LookupError: it selects nothing.
    """
    name, _, release = word.partition("@")
    declared = list(list_declared())
    if name == ALL:
        groups = [group for group in declared if group.tag not in OPTIONAL_TAGS]
    else:
        groups = [group for group in declared if group.tag == name]
    if not groups:
        tag, _, name = name.rpartition("/")
        named = (group for group in declared if name in group.runs and tag in ("", group.tag))
        groups = [replace(group, runs={name: group.runs[name]}) for group in named]
    selected = [
        replace(group, guests=guests)
        for group in groups
        if (guests := [guest for guest in group.guests if release in ("", guest.release)])
    ]
    if not selected:
        raise LookupError(f"no tag or scenario: {word}")
    return selected
