"""What every member's machine needs for a cluster that lasts, and how the steps say that."""

from collections.abc import Iterator
from enum import Flag, auto

from imagegen.cluster.hardware import MachineSize


class Need(Flag):
    """A property of a member's machine. A target provides it, or the operator has to."""

    NONE = 0
    CORES_AND_MEMORY = auto()
    DISK = auto()
    START_WITH_HOST = auto()
    OWN_HOST = auto()
    SIZE = CORES_AND_MEMORY | DISK
    ALL = SIZE | START_WITH_HOST | OWN_HOST


#: For the instructions of targets whose scripts have these variables.
SIZE_VARIABLES = (
    "Each machine gets CPUS={{ size.cores }}, MEMORY={{ size.memory_mib }} (MiB) and"
    " DISK_SIZE={{ size.disk_gib }}G, unless you export other values."
    " MEMORY=1024 is enough for a trial"
)


def describe_needs(needs: Need, size: MachineSize) -> Iterator[str]:
    """Yield at most two lines that tell the operator to provide these needs."""
    sizes = {
        Need.CORES_AND_MEMORY: f"{size.cores} cores and {size.memory_mib // 1024} GiB of memory",
        Need.DISK: f"{size.disk_gib} GiB on each disk",
    }
    settings = {
        Need.START_WITH_HOST: "start with its host",
        Need.OWN_HOST: "run on a different host than the other members",
    }
    for start, texts in (("needs at least", sizes), ("must", settings)):
        if selected := [text for need, text in texts.items() if need in needs]:
            yield f"Each machine {start} {', and '.join(selected)}."
