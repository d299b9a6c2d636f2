"""Compare the files that were rescued from several members, as raft compares their logs.

The revision does not show which one is newer. A leader that was cut off has entries that were never
acknowledged, and lacks those that the others acknowledged in a later term.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from imagegen.base.files import read_small_text, replace_file
from imagegen.base.json_values import format_json, parse_json
from imagegen.base.problems import ImagegenError, Problem, create_warning, explain_os_errors
from imagegen.base.values import frozen

#: The ending of the file beside a snapshot that describes its rescue.
ENDING = ".rescue.json"


@frozen
class Rescue:
    """Where the WAL of a rescued member ended, and which changes had reached that member."""

    member: str
    #: Empty if the WAL was not readable.
    cluster_id: str = ""
    term: int = 0
    index: int = 0
    #: The size of the snapshot, to notice if another file has taken its name.
    size: int
    #: The member's file with its stamp, and its CRLs in base64.
    stamp: str = ""
    crls: tuple[str, ...] = ()


def record_rescue(file: Path, rescue: Rescue) -> None:
    """Describe a rescued snapshot in a file beside it."""
    path = file.with_name(file.name + ENDING)
    with explain_os_errors(path, "cannot write"):
        replace_file(path, format_json(rescue).encode())


def read_rescue(file: Path) -> Rescue | None:
    """Return the description of a snapshot, if it was rescued."""
    with suppress(OSError, ValueError, RecursionError, ImagegenError):
        rescue = parse_json(Rescue, read_small_text(file.with_name(file.name + ENDING)))
        if file.stat().st_size == rescue.size:
            return rescue
    return None


def list_rescues(file: Path) -> dict[Path, Rescue]:
    """Return a rescued file and those of its cluster in the same directory, the newest first."""
    rescues = {}
    for path in sorted(file.parent.glob(f"*{ENDING}")):
        snapshot = path.with_name(path.name.removesuffix(ENDING) or ENDING)
        if (rescue := read_rescue(snapshot)) and rescue.cluster_id:
            rescues[snapshot] = rescue
    if file not in rescues:
        return {}
    same = [item for item in rescues.items() if item[1].cluster_id == rescues[file].cluster_id]
    # Among equal ones, the file itself comes first.
    return dict(sorted(same, key=lambda item: (-item[1].term, -item[1].index, item[0] != file)))


def warn_of_newer_rescue(file: Path) -> Iterator[Problem]:
    """Yield a warning if another rescue of the same cluster has a newer log."""
    rescues = list_rescues(file)
    if (newest := next(iter(rescues), file)) != file:
        own, other = (f"term {rescues[p].term}, index {rescues[p].index}" for p in (file, newest))
        message = (
            f"may be missing acknowledged writes: its last Raft entry is at {own}, but {newest}"
            f" goes up to {other}"
        )
        yield create_warning(str(file), message, f"Restore {newest} instead")
