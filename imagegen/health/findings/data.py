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
    state, where = context.state, context.expected.cluster.name
    if state.different_ids:
        for member_id in sorted(state.different_ids, key=state.get_name):
            yield _report_different_member(state, member_id)
    elif state.data.is_different:
        yield error(Kind.DATA_DIFFERS, where, _describe_difference(state), _suggest_choice(context))
    elif state.hash_problem:
        message = f"the members' data was not compared: {state.hash_problem.what}"
        yield note(Kind.DATA_NOT_COMPARED, where, message, state.hash_problem.hint or RETRY)


def describe_data(state: ClusterState) -> Fact:
    """Return whether all members that serve reads have the same keys and values."""
    if state.different_ids:
        different, majority = (
            join_names(state, state.different_ids),
            join_names(state, state.majority),
        )
        return bad(f"the data on {different} differs from the data on {majority}")
    if state.data.is_different:
        return bad(_describe_difference(state))
    if state.hash_problem:
        return unknown(state.hash_problem.what)
    if len(state.serving) < 2:
        return unknown("fewer than two members are serving reads")
    if not state.data.is_same:
        return unknown("imagegen did not request hashes of the members' data")
    # etcd's hash of keys does not cover users, roles and leases.
    names = join_names(state, state.serving)
    return good(f"{names} have the same keys and values (users and leases were not compared)")


def _report_different_member(state: ClusterState, member_id: int) -> Finding:
    """Report a member whose data differs from the majority's data, and how to replace it."""
    name = state.get_name(member_id)
    message = f"its data differs from the data on {join_names(state, state.majority)}"
    entries = (state.statuses[other].raft_index for other in state.majority)
    if member_id == state.leader and state.statuses[member_id].raft_index < max(entries):
        message += "; it is the leader but has an older log, so the cluster cannot accept writes"
    [member] = (member for member in state.members if member.member_id == member_id)
    evidence, number = state.collect_evidence(member), format_id(member_id)
    hint = give_advice(
        Advice.REPLACE_DIFFERENT, evidence, name=name, id=number, otherwise=CHECK_AGAIN
    )
    return error(Kind.DATA_DIFFERS, name, message, hint)


def _describe_difference(state: ClusterState) -> str:
    """Return the message if members differ, and no majority has the same data."""
    if state.data.is_complete:
        groups = "; ".join(join_names(state, group) for group in state.data.groups)
        return (
            "the members' data differs, and no version has a majority. Groups with identical"
            f" data: {groups}"
        )
    positions = ", ".join(
        f"{state.get_name(number)} has revision {entry.revision} at raft index {entry.raft_index}"
        for number, entry in state.data.positions.items()
    )
    return f"the members have different data: {positions}"


def _suggest_choice(context: FindingContext) -> str:
    """Return how to find a majority, or else how to continue with one member's data."""
    state = context.state
    if not state.data.is_complete:
        return (state.hash_problem and state.hash_problem.hint) or RETRY
    step = Advice.CHOOSE_ADOPTED_DATA if context.expected.adopted else Advice.CHOOSE_DATA
    choice = give_advice(step, {Evidence.NO_MAJORITY})
    if len(state.serving) == state.voter_count:
        return choice
    return f"{_SAVE_AND_START} If they are lost, {choice}"


def postpone_new_members(context: FindingContext, findings: Iterable[Finding]) -> Iterator[Finding]:
    """Yield the findings without the commands that would refuse to copy the leader's data."""
    state = context.state
    first = f" of {state.get_name(state.leader)}" if state.leader in state.different_ids else ""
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
    name, state = command["name"], context.state
    urls = {
        member.peer_url
        for member in context.expected.cluster.specified_members
        if member.name == name
    }
    listed = [item for item in state.members if item.name == name or urls & {*item.peer_urls}]
    if not listed:
        return explain_doubtful_leader(state)
    if command["verb"] == "add":  # it continues an earlier addition
        return ""
    return explain_doubtful_leader(state, listed[0].member_id)


def join_names(state: ClusterState, member_ids: Collection[int]) -> str:
    """Return the names of members, such as "a, b and c"."""
    *names, last = sorted(map(state.get_name, member_ids))
    return f"{', '.join(names)} and {last}" if names else last
