"""Findings about differences between the members in the spec and in the cluster, and learners."""

from collections.abc import Iterator

from imagegen.client.messages import ListedMember
from imagegen.cluster.cluster import Member
from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice, suggest_move
from imagegen.etcd.ids import format_id
from imagegen.health.findings.context import (
    RESTORE_QUORUM_FIRST,
    Finding,
    FindingContext,
    error,
    note,
    warning,
)
from imagegen.health.kinds import Kind
from imagegen.store.identity import explain_removed, explain_renamed
from imagegen.store.record import ClusterRecord


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report learners, unstarted members, and members missing from the spec or the cluster."""
    if not context.state.members:
        if moved := context.expected.moved_names:
            message = "the addresses in the spec differ from those recorded in the store"
            hint = suggest_move(moved, context.expected.record.current_members)
            yield error(Kind.NOT_LISTED, ", ".join(moved), message, hint)
        return
    entries = {url: entry for entry in context.state.members for url in entry.peer_urls}
    names = {entry.name for entry in context.state.members}
    # These members are running. Another finding explains why they have not joined the cluster.
    explained = {
        probe.name
        for probe in context.state.probes
        if context.state.is_foreign(probe) or probe.peer.is_open
    }
    missing = set()
    for member in context.expected.cluster.members:
        entry = entries.pop(member.peer_url, None)
        if entry is None:
            missing.add(member.name)
            yield _report_missing_member(context, member, is_listed=member.name in names)
        elif not entry.client_urls and member.name not in explained:
            message = (
                f"was added to the cluster (member ID {format_id(entry.member_id)}), but has never"
                " started"
            )
            hint = suggest_first_start(context, member.name, entry)
            yield error(Kind.NOT_STARTED, member.name, message, hint)
        elif entry.name and entry.name != member.name:
            message = f"is called {entry.name} in the cluster"
            hint = (
                "Check ETCD_NAME on the member. The cluster is not affected: etcd identifies"
                " members by ID."
            )
            if entry.name in context.expected.record.current_members:
                hint = explain_renamed({entry.name: member.name})
            yield warning(Kind.NAME, member.name, message, hint)
    for entry in dict.fromkeys(entries.values()):
        if entry.name not in missing and entry.name not in context.expected.adopted:
            yield _report_unexpected_member(context, entry)
    for entry in context.state.members:
        if entry.is_learner:
            yield _report_learner(context, entry)


def _report_missing_member(context: FindingContext, member: Member, *, is_listed: bool) -> Finding:
    """Report a member of the spec whose peer URL the cluster does not list."""
    name, recorded = member.name, context.expected.record.current_members.get(member.name)
    if not (recorded or is_listed):
        message = "is in the spec, but not in the cluster yet"
        return note(Kind.NOT_LISTED, name, message, f"imagegen member add SPEC {name}")
    message = f"is in the spec, but the cluster has no member at {member.peer_url}"
    hint = give_advice(Advice.REJOIN, {Evidence.UNLISTED}, name=name)
    if is_listed or (recorded and recorded.peer_url != member.peer_url):
        hint = suggest_move(
            {name, *context.expected.moved_names}, context.expected.record.current_members
        )
    return error(Kind.NOT_LISTED, name, message, hint)


def suggest_first_start(context: FindingContext, name: str, entry: ListedMember) -> str:
    """Return how to start a member for the first time. It has a seed only if the store lists it."""
    recorded = context.expected.record.current_members.get(name)
    if recorded is None and (context.state.facts.quorum.is_good or context.state.awaited_voter):
        return f"create its seed: imagegen member add SPEC {name}"
    if recorded is None:
        return (
            "Restore quorum first: a new member can start only when the other members have a quorum"
        )
    if recorded.member_id == entry.member_id:
        return "boot the machine with this member's seed"
    evidence = context.state.collect_evidence(entry)
    return give_advice(Advice.REPLACE, evidence, name=name, otherwise=RESTORE_QUORUM_FIRST)


def _report_unexpected_member(context: FindingContext, entry: ListedMember) -> Finding:
    name = entry.name or "unnamed, never started"
    urls = ", ".join(entry.peer_urls)
    message = f"has a member that is not in the spec: {name} ({format_id(entry.member_id)}, {urls})"
    evidence = {*context.state.collect_evidence(entry), Evidence.NOT_IN_SPEC}
    # Identify the member by its ID, because a member of the spec may have the same name.
    remove = give_advice(Advice.REMOVE, evidence, name=entry.name, id=format_id(entry.member_id))
    hint = (
        f"If that member is permanently lost, remove it from the cluster: {remove}. Otherwise: "
        if remove
        else ""
    )
    hint += explain_removed([entry.name or urls])
    return error(Kind.NOT_IN_SPEC, context.expected.cluster.name, message, hint)


def format_joining_command(record: ClusterRecord, name: str) -> str:
    """Return the command that lets a member of the spec join, even if the store is old."""
    joined = record.joined_members.get(name)
    is_being_added = joined and not (joined.replaced_count or joined.promoted)
    verb = "replace" if name in record.current_members and not is_being_added else "add"
    return f"imagegen member {verb} SPEC {name}"


def _report_learner(context: FindingContext, entry: ListedMember) -> Finding:
    name, member_id = entry.name or ", ".join(entry.peer_urls), entry.member_id
    status = context.state.statuses.get(member_id)
    behind = context.state.count_entries_behind(status) if status else None
    message = f"{name} ({format_id(member_id)}) is a learner, without a vote"
    entries = "entry" if behind == 1 else "entries"
    message += "" if behind is None else f", {behind:,} {entries} behind the leader"
    expected = context.expected
    command = context.format_etcdctl(f"member promote {format_id(member_id)}")
    for member in expected.cluster.specified_members:
        if member.peer_url in entry.peer_urls or expected.member_ids.get(member.name) == member_id:
            command = format_joining_command(expected.record, member.name)
    hint = f"promote it once it has caught up: {command}"
    return error(Kind.LEARNER, context.expected.cluster.name, message, hint)
