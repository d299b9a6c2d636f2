"""Tell from a store's record which members may run programs with known faults."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from datetime import datetime

from imagegen._version import __version__
from imagegen.base.problems import Problem, create_warning
from imagegen.specification.model import Spec
from imagegen.store.record import ClusterRecord, ProgramsApplied
from imagegen.store.store import Store

#: The first version of imagegen whose programs on the members do not have the faults below.
CORRECTED = (0, 3, 0)
#: The faults of earlier programs, by the section of the spec that installs them.
FAULTS = {
    "backup": "user backup can become root",
    "renewal": "node exporter's user can overwrite certificates, and a member that starts with "
    "expired certificates never renews them",
}


def list_outdated_members(record: ClusterRecord) -> list[str]:
    """Return the members built before the correction and not updated by `apply` since."""
    versions = dict.fromkeys(record.current_members, record.imagegen_version)
    for event in record.events:
        if isinstance(event, ProgramsApplied) and event.name in versions:
            versions[event.name] = event.imagegen_version
    return [name for name, version in versions.items() if _parse_version(version) < CORRECTED]


def check_member_programs(spec: Spec, record: ClusterRecord) -> Iterator[Problem]:
    """Yield a warning if members may still run a faulty program for backups or renewal."""
    faults = [fault for section, fault in FAULTS.items() if getattr(spec, section)]
    if faults and (names := list_outdated_members(record)):
        yield create_warning(
            ", ".join(names),
            f"may still run the programs of imagegen {record.imagegen_version}, with which "
            f"{', and '.join(faults)}. imagegen cannot see the programs on the members; the store "
            "does not record an update",
            "Update them: imagegen apply SPEC --ssh. Without --ssh, run the members' scripts.",
        )


def record_applied_programs(store: Store, names: Iterable[str], *, at: datetime) -> None:
    """Record in a locked store that these members get the programs of this version."""
    outdated = list_outdated_members(store.load_existing().record)
    for name in names:
        if name in outdated:
            store.record_event(ProgramsApplied(at=at, name=name, imagegen_version=__version__))


def _parse_version(text: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", text)[:3]))
