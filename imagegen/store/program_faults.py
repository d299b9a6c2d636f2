"""Warn about members that may run programs of imagegen with known faults."""

from __future__ import annotations

from collections.abc import Iterator

from imagegen.base.problems import Problem, create_warning
from imagegen.specification.model import Spec
from imagegen.store.migration import guess_program_version, is_older
from imagegen.store.received import ReceivedByMembers
from imagegen.store.record import ClusterRecord

#: The first version of imagegen whose programs on the members do not have the faults below.
CORRECTED = "0.3.0"


def list_faults(spec: Spec) -> Iterator[str]:
    """Yield the faults of the earlier programs that a spec has installed."""
    if not spec.is_plain:
        yield "user etcd can become root"
    if spec.backup:
        yield "user backup can become root"
    if spec.renewal:
        yield "node exporter's user can overwrite certificates"
        yield "a member that starts with expired certificates never renews them"


def list_outdated_members(record: ClusterRecord, received: ReceivedByMembers) -> dict[str, str]:
    """Return the version of each member that has not received the corrected programs."""
    versions = {}
    for name, member in record.built_members.items():
        entry = received.find(member.member_id)
        versions[name] = entry.programs.value if entry else guess_program_version(record, name)
    return {name: version for name, version in versions.items() if is_older(version, CORRECTED)}


def check_member_programs(
    spec: Spec, record: ClusterRecord, received: ReceivedByMembers
) -> Iterator[Problem]:
    """Yield a warning if members may still run a faulty program."""
    if (faults := [*list_faults(spec)]) and (outdated := list_outdated_members(record, received)):
        yield create_warning(
            ", ".join(outdated),
            f"may still be running programs installed by imagegen {min(outdated.values())}, which"
            f" have known bugs: {'; '.join(faults)}. The store has no record of an update, and"
            " imagegen cannot check which version the members have",
            "Update them: imagegen apply SPEC --ssh. Without --ssh, run the members' scripts.",
        )
