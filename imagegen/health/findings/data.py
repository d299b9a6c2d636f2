"""Findings about members whose data differs although they take part in one cluster."""

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from itertools import takewhile

from imagegen.etcd.destructive_advice import RESCUE, Advice, Evidence, give_advice
from imagegen.etcd.ids import format_id
from imagegen.health.cluster_state import ClusterState
from imagegen.health.facts import Fact, bad, good, unknown
from imagegen.health.findings.context import Finding, FindingContext, error, note
from imagegen.health.kinds import Kind
from imagegen.health.leader_data import explain_doubtful_leader

RETRY = "Run `imagegen status SPEC` again."
CHECK_AGAIN = "Start the members that are down, then run `imagegen status SPEC` again."
#: A member that is far behind gets the leader's whole database, so its agreement proves nothing.
_SAVE_AND_START = (
    "A member that returns may copy the leader's data, so first stop all clients, and save each"
    f" readable disk of the members that are down: `{RESCUE.format(name='NAME')}`. Start the"
    " members that are down, then run `imagegen status SPEC --compare-data`. If they agree with the"
    " leader, check a value that differs before you replace another member."
)
_NEW_MEMBER = re.compile(r"imagegen member (?P<verb>add|replace) SPEC (?P<name>[\w-]+)")


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report members with different data, or why their data was not compared."""
    view, where = context.view, context.known.cluster.name
    if view.different_ids:
        for member_id in sorted(view.different_ids, key=view.get_name):
            yield _report_different_member(view, member_id)
    elif view.data.is_different:
        yield error(Kind.DATA_DIFFERS, where, _describe_difference(view), _suggest_choice(context))
    elif view.hash_problem:
        message = f"the members' data was not compared: {view.hash_problem.what}"
        yield note(Kind.DATA_NOT_COMPARED, where, message, view.hash_problem.hint or RETRY)


def describe_data(view: ClusterState) -> Fact:
    """Return whether all members that serve reads have the same keys and values."""
    if view.different_ids:
        different, majority = join_names(view, view.different_ids), join_names(view, view.majority)
        return bad(f"the data on {different} differs from the data on {majority}")
    if view.data.is_different:
        return bad(_describe_difference(view))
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
    return error(Kind.DATA_DIFFERS, name, message, hint)


def _describe_difference(view: ClusterState) -> str:
    """Return the message if members differ, and no majority has the same data."""
    if view.data.is_complete:
        groups = "; ".join(join_names(view, group) for group in view.data.groups)
        return (
            "the members' data differs, and no version has a majority. Groups with identical"
            f" data: {groups}"
        )
    positions = ", ".join(
        f"{view.get_name(number)} has revision {entry.revision} at raft index {entry.raft_index}"
        for number, entry in view.data.positions.items()
    )
    return f"the members have different data: {positions}"


def _suggest_choice(context: FindingContext) -> str:
    """Return how to find a majority, or else how to continue with one member's data."""
    view = context.view
    if not view.data.is_complete:
        return (view.hash_problem and view.hash_problem.hint) or RETRY
    step = Advice.CHOOSE_ADOPTED_DATA if context.known.adopted else Advice.CHOOSE_DATA
    choice = give_advice(step, {Evidence.NO_MAJORITY})
    if len(view.serving) == view.voter_count:
        return choice
    return f"{_SAVE_AND_START} If they are lost, {choice}"


def postpone_new_members(context: FindingContext, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Yield the findings without the commands that would refuse to copy the leader's data."""
    view = context.view
    first = f" of {view.get_name(view.leader)}" if view.leader in view.different_ids else ""
    for finding in findings:
        doubts = (_find_doubt(context, command) for command in _NEW_MEMBER.finditer(finding.hint))
        # The hint for a learner only promotes it.
        if finding.kind == Kind.LEARNER or not (doubt := next(filter(None, doubts), "")):
            yield finding
            continue
        sentences = re.split(r"(?<=\.) ", finding.hint)
        kept = takewhile(lambda text: not re.search("imagegen (member|snapshot)", text), sentences)
        instead = f"First fix the `data-differs` error{first}, because {doubt}."
        yield replace(finding, hint=" ".join((*kept, instead)))


def _find_doubt(context: FindingContext, command: re.Match[str]) -> str:
    name, view = command["name"], context.view
    urls = {
        member.peer_url for member in context.known.cluster.specified_members if member.name == name
    }
    listed = [item for item in view.members if item.name == name or urls & {*item.peer_urls}]
    if not listed:
        return explain_doubtful_leader(view)
    if command["verb"] == "add":  # it continues an earlier addition
        return ""
    return explain_doubtful_leader(view, listed[0].member_id)


def join_names(view: ClusterState, member_ids: Collection[int]) -> str:
    """Return the names of members, such as "a, b and c"."""
    *names, last = sorted(map(view.get_name, member_ids))
    return f"{', '.join(names)} and {last}" if names else last
