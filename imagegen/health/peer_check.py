"""Let the members test their links, their unit and their disk over SSH.

This shows a new fault at once, also during first boot. It needs no lock, and uses sudo only to
repeat the test of a serving member whose login reaches no peer.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field, replace

from imagegen.base.values import frozen
from imagegen.client.client import Caller
from imagegen.client.errors import Cause, get_cause
from imagegen.cluster.cluster import Member
from imagegen.documents import guest
from imagegen.documents.program import read_module
from imagegen.health.cluster_state import ClusterState
from imagegen.health.faults import Faults, Link
from imagegen.health.probe import MemberProbe

#: Automatic restarts after which a member counts as crashing.
CRASHES = 3
#: Runs a command as etcd's user, because a firewall may restrict only the user of the login.
_AS_ETCD = (
    *("sh", "-c", '[ "$(id -u)" = 0 ] && exec runuser -u "$0" -- "$@"; exec sudo -nu "$0" "$@"'),
    guest.ETCD_USER,
)


@frozen
class _Answer:
    """The output of :mod:`imagegen.on_member.scripts.peer_test` on one member."""

    #: The result for each peer URL.
    links: Mapping[str, str] = field(default_factory=dict)
    is_active: bool = False
    crashes: int = 0
    is_stalled: bool = False

    def reaches_no_peer(self, own_url: str = "") -> bool:
        """Tell whether there were connections to other members, and all of them have failed."""
        results = {result for url, result in self.links.items() if url != own_url}
        return bool(results) and results <= {"lost", "refused"}

    @classmethod
    def parse(cls, output: str) -> _Answer:
        """Read the output. A missing or damaged one is not evidence of any fault."""
        try:
            answer = json.loads(output)
            return cls(
                links={url: str(result) for url, result in answer["links"].items()},
                is_active=bool(answer["is_active"]),
                crashes=int(answer["crashes"]),
                is_stalled=bool(answer["is_stalled"]),
            )
        except AttributeError, KeyError, TypeError, ValueError:
            return cls()


def get_member_id(probe: MemberProbe) -> int:
    """Return the ID that a member reports, or else the one in the store; 0 without either."""
    if probe.member and not probe.status:
        return probe.member.member_id
    return probe.member_id


def compose_peer_test(members: Iterable[Member]) -> tuple[str, ...]:
    """Return the command with which a machine tests itself, and its links to these members."""
    peers = {member.peer_url: str(member.own_addresses[0]) for member in members}
    return ("python3", "-I", "-S", "-c", read_module("peer_test"), json.dumps(peers))


def reaches_no_peer(output: str) -> bool:
    """Tell from the output of that command whether all of its connections have failed."""
    return _Answer.parse(output).reaches_no_peer()


def run_peer_tests(state: ClusterState, caller: Caller) -> Faults:
    """Ask the running machines that imagegen has built, if the caller may log in."""
    asked: dict[int, Member] = {}
    listening: dict[int, Member] = {}
    for probe in state.probes:
        if probe.member is None or state.is_foreign(probe):
            continue
        if get_cause(probe.error) is not Cause.UNREACHABLE:
            asked[get_member_id(probe)] = probe.member
        if probe.status or probe.peer.is_open:
            listening[get_member_id(probe)] = probe.member
    if caller.run_on_members is None or not asked:
        return Faults()
    command = compose_peer_test(listening.values())
    outputs = caller.run_on_members([member.name for member in asked.values()], command)
    answers = {
        member_id: _Answer.parse(outputs.get(member.name, ""))
        for member_id, member in (asked | listening).items()
    }
    cut_off = {
        member_id: asked[member_id].name
        for member_id in asked.keys() & state.serving
        if answers[member_id].reaches_no_peer(asked[member_id].peer_url)
    }
    outputs = caller.run_on_members([*cut_off.values()], (*_AS_ETCD, *command)) if cut_off else {}
    for member_id, name in cut_off.items():
        repeated = _Answer.parse(outputs.get(name, ""))
        answers[member_id] = replace(answers[member_id], links=repeated.links)
    links = dict(_judge_links(listening, answers))
    return Faults(
        untested=frozenset(member_id for member_id in cut_off if not answers[member_id].links),
        lost_links=frozenset(link for link, result in links.items() if result == "lost"),
        narrow_links=frozenset(link for link, result in links.items() if result == "narrow"),
        crashes={
            member_id: answer.crashes
            for member_id, answer in answers.items()
            if answer.crashes >= CRASHES
        },
        stalled=frozenset(member_id for member_id in answers if answers[member_id].is_stalled),
    )


def _judge_links(
    members: Mapping[int, Member], answers: Mapping[int, _Answer]
) -> Iterator[tuple[Link, str]]:
    """Yield the results of the tests that also hold for etcd's own connections."""
    for source in members:
        tested = answers[source].links
        results = {
            target: tested[member.peer_url]
            for target, member in members.items()
            if target != source and member.peer_url in tested
        }
        for target, result in results.items():
            if result != "refused":
                yield (source, target), result
            elif answers[target].is_active:  # otherwise its etcd has just stopped
                yield (source, target), "lost"
