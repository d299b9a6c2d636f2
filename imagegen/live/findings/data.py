"""Findings about members whose data differs although they take part in one cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice
from imagegen.etcd.ids import format_id
from imagegen.live.cluster_state import ClusterState
from imagegen.live.facts import Fact, bad, good, unknown
from imagegen.live.findings.context import Finding, FindingContext, error, note

RETRY = "Run `imagegen status SPEC` again."
CHECK_AGAIN = "Start the members that are down, then run `imagegen status SPEC` again."


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report members with different data, or why their data was not compared."""
    view, where = context.view, context.known.cluster.name
    if view.different_ids:
        for member_id in sorted(view.different_ids, key=view.get_name):
            yield _report_different_member(view, member_id)
    elif view.data.is_different:
        yield error("data-differs", where, *_explain_difference(view))
    elif view.hash_problem:
        message = f"the members' data was not compared: {view.hash_problem.what}"
        yield note("data-not-compared", where, message, view.hash_problem.hint or RETRY)


def describe_data(view: ClusterState) -> Fact:
    """Return whether all members that serve reads have the same keys and values."""
    if view.different_ids:
        different, majority = join_names(view, view.different_ids), join_names(view, view.majority)
        return bad(f"the data on {different} differs from the data on {majority}")
    if view.data.is_different:
        return bad(_explain_difference(view)[0])
    if view.hash_problem:
        return unknown(view.hash_problem.what)
    if len(view.serving) < 2:
        return unknown("fewer than two members are serving reads")
    if not view.data.is_same:
        return unknown("imagegen did not request hashes of the members' data")
    # etcd's hash of keys does not cover users, roles and leases.
    names = join_names(view, view.serving)
    return good(f"{names} have the same keys and values (users and leases were not compared)")


def _report_different_member(view: ClusterState, member_id: int) -> Finding:
    """Report a member whose data differs from the majority's data, and how to replace it."""
    name = view.get_name(member_id)
    message = f"its data differs from the data on {join_names(view, view.majority)}"
    entries = (view.statuses[other].raft_index for other in view.majority)
    if member_id == view.leader and view.statuses[member_id].raft_index < max(entries):
        message += "; it is the leader but has an older log, so the cluster cannot accept writes"
    [member] = (member for member in view.members if member.member_id == member_id)
    evidence, number = view.collect_evidence(member), format_id(member_id)
    hint = give_advice(
        Advice.REPLACE_DIFFERENT, evidence, name=name, id=number, otherwise=CHECK_AGAIN
    )
    return error("data-differs", name, message, hint)


def _explain_difference(view: ClusterState) -> tuple[str, str]:
    """Return the message and the hint if members differ, and no majority has the same data."""
    if view.data.is_complete:
        groups = "; ".join(join_names(view, group) for group in view.data.groups)
        message = (
            "the members' data differs, and no version has a majority. Groups with identical"
            f" data: {groups}"
        )
        evidence = {Evidence.NO_MAJORITY} if len(view.serving) == view.voter_count else ()
        return message, give_advice(Advice.CHOOSE_DATA, evidence, otherwise=CHECK_AGAIN)
    positions = ", ".join(
        f"{view.get_name(number)} has revision {entry.revision} at raft index {entry.raft_index}"
        for number, entry in view.data.positions.items()
    )
    hint = view.hash_problem.hint if view.hash_problem else RETRY
    return f"the members have different data: {positions}", hint


def join_names(view: ClusterState, member_ids: Collection[int]) -> str:
    """Return the names of members, such as "a, b and c"."""
    *names, last = sorted(map(view.get_name, member_ids))
    return f"{', '.join(names)} and {last}" if names else last
