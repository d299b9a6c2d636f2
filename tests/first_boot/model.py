"""Model an etcd cluster with integers, to explore what the start check allows.

The decisions come from the program's own ``is_accepted`` and ``list_missing``, with answers as
they receive them. The model includes only the necessary parts of Raft: logs with terms, a commit
index that arrives with the next append, and votes for members whose log is not older. It tries
every order of events. States that differ only in the names of members count as one.

Where the model is simpler than reality, it makes a loss more likely:

* A member with data may answer, vote or be silent at any moment. So power cuts, network failures
  and slow members need no events of their own.
* A waiting member has received every answer that was possible since it began to ask. It forgets a
  refusal and asks again.
* An etcd lists only what its disk proves: the commit index of its last append.

Sets of members and logs are integers. In a set, each bit is a member. In a log, these bits are the
members' publications, followed by bits for the other relevant entries.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property
from itertools import combinations, groupby, permutations, product
from typing import Any, NamedTuple

from tests.first_boot.program import load_program

program = load_program()


class Empty(NamedTuple):
    """A waiting machine without data; ``heard`` is the set of members that allow its start."""

    heard: int = 0


class Data(NamedTuple):
    """A member with data: the rank of its term, its log, and the committed entries it knows of."""

    rank: int = 0
    log: int = 0
    committed: int = 0


class State(NamedTuple):
    """All members (None if not added yet), and the set of those that have lost their disk."""

    members: tuple[Empty | Data | None, ...]
    lost: int = 0
    acknowledged: bool = False


class Step(NamedTuple):
    """A description of an event, and the state after it."""

    event: str
    state: State


def count(bits: int) -> int:
    """Return the size of a set."""
    return bits.bit_count()


@dataclass(kw_only=True)
class Model:
    """A cluster with some original members, and conditions of the rule that can be disabled.

    ``successors`` are the addresses of members that join later: the number of the original
    member that each one replaces, or a new number.
    """

    founders: int
    successors: tuple[int, ...] = ()
    #: Accept a member list only when it is stable.
    settled: bool = True
    #: Get the answer of the quorum and the following member list from one process.
    one_connection: bool = True
    #: Bootstrap only before a deadline; the cluster grows after it.
    date: bool = True
    #: Include later members in the seeds of the original ones.
    seeds_anew: bool = False
    #: Let refused members continue to answer.
    refused_answer: bool = True
    #: Use the rule of 0.1.0: the answers of a majority of the others.
    majority: bool = False
    #: Write only when the acknowledging members have published themselves.
    published: bool = True
    #: Add members with a vote, as `etcdctl member add` does, instead of as learners.
    with_vote: bool = False
    #: Let a member start without a quorum only if the list has no third member.
    only_two: bool = True
    _decided: dict[tuple[int, int, int], bool] = field(default_factory=dict)

    # --- log entries ---

    @cached_property
    def size(self) -> int:
        """Return the number of all members, past and future."""
        return self.founders + len(self.successors)

    @cached_property
    def write(self) -> int:
        """Return the log entry of the write that must not be lost."""
        return 1 << self.size

    def added(self, successor: int) -> int:
        """Return the entry that adds a successor as a learner and removes its predecessor."""
        return self.write << 1 << 2 * (successor - self.founders)

    def promoted(self, successor: int) -> int:
        """Return the entry that promotes a successor to a voting member."""
        return self.added(successor) << 1

    def voters(self, log: int) -> int:
        """Return the voting members according to a log."""
        voters = (1 << self.founders) - 1
        for successor, address in enumerate(self.successors, self.founders):
            if log & self.added(successor) and address < self.founders:
                voters &= ~(1 << address)
            if log & (self.added(successor) if self.with_vote else self.promoted(successor)):
                voters |= 1 << successor
        return voters

    def listed(self, log: int) -> int:
        """Return all members according to a log."""
        learners = (n for n in range(self.founders, self.size) if log & self.added(n))
        return self.voters(log) | sum(1 << learner for learner in learners)

    def tolerated(self, log: int) -> int:
        """Return how many disks may be lost at the same time."""
        return (count(self.voters(log)) - 1) // 2

    # --- members without data ---

    def others(self, me: int) -> list[int]:
        """Return the other members in the seed of an original member."""
        number = self.size if self.seeds_anew else self.founders
        return [member for member in range(number) if member != me]

    def address(self, member: int) -> int:
        """Return the address of a member."""
        return self.successors[member - self.founders] if member >= self.founders else member

    def may_found(self, me: int, members: list[Empty | Data | None], heard: int) -> bool:
        """Ask the program whether an original member may start with these answers."""
        peers = self.others(me)
        if self.majority:
            return count(heard) >= len(peers) // 2 + 1
        lists = sum(1 << n for n, member in enumerate(members) if isinstance(member, Data)) & heard
        key = me, heard, lists
        if key not in self._decided:
            config = {
                "member_id": f"{me + 1:x}",
                "others": [{"name": str(peer)} for peer in peers],
            }
            member_list = {"members": [{"id": me + 1}], "settled": True, "quorum": False}
            answers: dict[str, Any] = {
                str(peer): member_list if lists >> peer & 1 else {"empty": True}
                for peer in peers
                if heard >> peer & 1
            }
            self._decided[key] = not program.list_missing(config, answers)
        return self._decided[key]

    def _hear(self, members: list[Empty | Data | None]) -> None:
        """Give all waiting members every answer that is possible now."""
        words = {}
        for me, member in enumerate(members):
            if isinstance(member, Empty) and me < self.founders:
                heard = member.heard
                for peer, peer_state in enumerate(members):
                    refuses = (
                        isinstance(peer_state, Data)
                        and peer_state.committed >> me & 1
                        and self.settled
                    )
                    if peer != me and peer_state is not None and not refuses:
                        heard |= 1 << self.address(peer)
                words[me] = Empty(heard & ~(1 << me))
        for me, word in words.items():
            members[me] = word

    # --- events ---

    def steps(self, state: State) -> Iterator[Step]:
        """Yield every possible event; raise LostError if an acknowledged write is lost."""
        members, lost, acknowledged = state
        data = {n: member for n, member in enumerate(members) if isinstance(member, Data)}
        newest = max(data.values(), default=Data()).log
        grown = self.listed(newest) >= 1 << self.founders
        for me, member in enumerate(members):
            if isinstance(member, Empty):
                begins = me < self.founders and not (self.date and grown)
                if begins and self.may_found(me, list(members), member.heard):
                    yield self._step(f"{me} starts", state, {me: Data()})
            elif member:
                all_lost = (lost | 1 << me) & self.voters(newest)
                if count(all_lost) <= self.tolerated(newest):
                    yield self._step(f"{me} loses its disk", state, {me: Empty()}, lost | 1 << me)
        for leader, leader_data in data.items():
            for quorum in self._quorums(leader, data):
                if acknowledged and not leader_data.log & self.write:
                    raise LostError(f"{leader} is elected by {quorum} without the write")
                yield from self._read(state, leader, leader_data)
                yield from self._append(state, leader, leader_data, quorum)
        yield from self._join_pair(state)

    def _join_pair(self, state: State) -> Iterator[Step]:
        """Let members that were added to a cluster of one apply rule 3."""
        for me in range(self.founders, self.size):
            for other, its in enumerate(state.members):
                is_possible = isinstance(state.members[me], Empty) and isinstance(its, Data)
                if is_possible and self._is_second_of_two(me, other, its.committed):
                    yield self._step(f"{me} is alone with {other}", state, {me: Data()})

    def _is_second_of_two(self, me: int, other: int, committed: int) -> bool:
        """Ask the program whether a later member may start with this one's list."""
        config = {
            "member": str(me),
            "member_id": f"{me + 1:x}",
            "data_dir": "",
            "others": [{"name": str(other)}],  # each seed lists the members of its time
        }
        members = [
            {"id": n + 1, "clientURLs": ["https://etcd:2379"] if committed >> n & 1 else []}
            for n in range(self.size)
            if self.listed(committed) >> n & 1
        ]
        answers = {str(other): {"members": members, "settled": True, "quorum": False}}
        try:
            program.is_accepted(config, str(other), answers[str(other)])
        except program.RefusedError:
            return False
        is_pair = program.is_second_of_two(config, answers) or not self.only_two
        return is_pair and not program.list_missing(config, answers)

    def _quorums(self, leader: int, data: dict[int, Data]) -> Iterator[tuple[int, ...]]:
        """Yield the smallest sets of members that can elect this leader."""
        leader_data, voters = data[leader], self.voters(data[leader].log)
        if not voters >> leader & 1:
            return
        followers = [
            n for n in data if voters >> n & 1 and n != leader and data[n].rank <= leader_data.rank
        ]
        for quorum in combinations(followers, count(voters) // 2):
            yield leader, *quorum

    def _read(self, state: State, leader: int, its: Data) -> Iterator[Step]:
        """Let waiting members read a current member list from this quorum, and apply rule 1."""
        for me, member in enumerate(state.members):
            if isinstance(member, Empty) and self.listed(its.log) >> me & 1:
                started = its.log >> me & 1 and self.one_connection
                if self._accepts(me, bool(started)):
                    yield self._step(
                        f"{me} is accepted by the quorum of {leader}", state, {me: Data()}
                    )

    def _accepts(self, me: int, started: bool) -> bool:
        entry = {"id": me + 1, "clientURLs": ["https://etcd:2379"] if started else []}
        answer = {"members": [entry], "settled": False, "quorum": True}
        config = {"member": str(me), "member_id": f"{me + 1:x}", "data_dir": ""}
        try:
            return bool(program.is_accepted(config, "other", answer))
        except program.RefusedError:
            return False

    def _append(
        self, state: State, leader: int, its: Data, quorum: tuple[int, ...]
    ) -> Iterator[Step]:
        """Let the leader send its log to a quorum, with or without a new entry."""
        members = state.members
        new = 1 + max(member.rank for member in members if isinstance(member, Data))
        learners = [
            n
            for n in range(self.founders, self.size)
            if isinstance(members[n], Data) and its.log & self.added(n) and n not in quorum
        ]
        for reached in (quorum, *((*quorum, learner) for learner in learners)):
            followers = {n: member for n in reached if isinstance(member := members[n], Data)}
            led = {
                n: Data(new, its.log, member.committed | its.committed)
                for n, member in followers.items()
            }
            yield self._step(f"{leader} leads {reached}", state, led)
            for entry, description in self._entries(state, its.log, quorum):
                # A single voter commits an entry by itself; others learn of it later.
                committed = its.log | entry if len(quorum) == 1 else its.log
                after: dict[int, Data | Empty] = dict.fromkeys(
                    reached, Data(new, its.log | entry, committed)
                )
                lost, acknowledged = state.lost & ~entry, state.acknowledged or entry == self.write
                for n in range(self.founders, self.size):
                    if entry == self.added(n):
                        after[n] = Empty()
                        lost &= ~(1 << self.address(n))
                yield self._step(f"{reached} have {description}", state, after, lost, acknowledged)

    def _entries(
        self, state: State, log: int, quorum: tuple[int, ...]
    ) -> Iterator[tuple[int, str]]:
        """Yield the entries that may be proposed next, with their descriptions."""
        for member, present in enumerate(state.members):
            if isinstance(present, Data) and self.listed(log) & ~log & 1 << member:
                yield 1 << member, f"the publication of {member}"
        if self.published and not all(log >> n & 1 for n in quorum):
            return
        if not state.acknowledged:
            yield self.write, "the write"
        for n, address in enumerate(self.successors, self.founders):
            replaced = address >= self.founders or isinstance(state.members[address], Empty)
            if not log & self.added(n):
                if replaced:
                    yield self.added(n), f"{n} added"
            elif log >> n & 1 and not log & self.promoted(n):
                yield self.promoted(n), f"{n} promoted"

    def _step(
        self,
        event: str,
        state: State,
        changes: dict[int, Data] | dict[int, Empty] | dict[int, Data | Empty],
        lost: int | None = None,
        acknowledged: bool | None = None,
    ) -> Step:
        members = [changes.get(n, member) for n, member in enumerate(state.members)]
        self._hear(members)
        return Step(
            event,
            State(
                tuple(members),
                state.lost if lost is None else lost,
                state.acknowledged if acknowledged is None else acknowledged,
            ),
        )

    # --- equivalent states ---

    def normal(self, state: State) -> State:
        """Return one state for all that differ only in terms and the names of original members."""
        ranks = sorted({0, *(member.rank for member in state.members if isinstance(member, Data))})
        members = tuple(
            member._replace(rank=ranks.index(member.rank)) if isinstance(member, Data) else member
            for member in state.members
        )
        fixed = {address for address in self.successors if address < self.founders}
        free = [n for n in range(self.founders) if n not in fixed]
        signed = sorted((self._signature(n, members, state.lost), n) for n in free)
        alike = [[n for _, n in group] for _, group in groupby(signed, key=lambda pair: pair[0])]
        orders = product(*map(permutations, alike))
        return min(
            (
                self._renamed(members, state, dict(zip(free, sum(order, ()), strict=True)))
                for order in orders
            ),
            key=lambda state: ([member or () for member in state.members], state.lost),
        )

    def _signature(self, n: int, members: tuple[Empty | Data | None, ...], lost: int) -> Any:
        """Return the properties of an original member that do not depend on names."""
        member = members[n]
        data = [peer for peer in members if isinstance(peer, Data)]
        counts = (
            sum(peer.log >> n & 1 for peer in data),
            sum(peer.committed >> n & 1 for peer in data),
            sum(peer.heard >> n & 1 for peer in members if isinstance(peer, Empty)),
            lost >> n & 1,
        )
        if isinstance(member, Data):
            return (
                1,
                member.rank,
                count(member.log),
                count(member.committed),
                member.log >> n & 1,
                counts,
            )
        assert member
        return 0, count(member.heard), 0, 0, 0, counts

    def _renamed(
        self, members: tuple[Empty | Data | None, ...], state: State, names: dict[int, int]
    ) -> State:
        """Replace each original member n with ``names[n]``."""
        place = {old: new for new, old in names.items()}
        moved = sum(1 << n for n in names)

        def rename(bits: int) -> int:
            return bits & ~moved | sum(1 << place[n] for n in names if bits >> n & 1)

        def of(one: Empty | Data | None) -> Empty | Data | None:
            if isinstance(one, Data):
                return Data(one.rank, rename(one.log), rename(one.committed))
            return one and Empty(rename(one.heard))

        return State(
            tuple(of(members[names.get(n, n)]) for n in range(self.size)),
            rename(state.lost),
            state.acknowledged,
        )

    # --- exploration ---

    @property
    def beginning(self) -> State:
        """Return the first state: all original members are waiting and have heard each other."""
        members: list[Empty | Data | None] = [Empty()] * self.founders
        members += [None] * len(self.successors)
        self._hear(members)
        return State(tuple(members))

    def explore(self, *beginnings: State, events: int = 99) -> dict[State, Step | None]:
        """Return all reachable states with the last step to each.

        Raises:
            LostError: an acknowledged write can be lost; the notes list the steps.
        """
        first = [self.normal(state) for state in beginnings or (self.beginning,)]
        reached: dict[State, Step | None] = dict.fromkeys(first)
        todo = deque((state, 0) for state in first)
        seen = set()  # as they were, because normal() takes most of the time
        while todo:
            state, depth = todo.popleft()
            try:
                for event, after in self.steps(state) if depth < events else ():
                    if after in seen:
                        continue
                    seen.add(after)
                    new = self.normal(after)
                    if new not in reached:
                        reached[new] = Step(event, state)
                        todo.append((new, depth + 1))
            except LostError as error:
                for event in _list_events(reached, state):
                    error.add_note(event)
                raise
        return reached

    # --- members that wait forever ---

    def waits_forever(self, state: State) -> int:
        """Return the members that wait forever, even if all machines are up and no disk fails."""
        members = [Empty() if isinstance(member, Empty) else member for member in state.members]
        refused = 0
        while True:
            before = list(members), refused
            data = {n: member for n, member in enumerate(members) if isinstance(member, Data)}
            leaders = [n for n in data if any(self._quorums(n, data))]
            if leaders:
                log = max(data[n] for n in leaders).log
                log |= sum(1 << n for n in data) & self.listed(log)
                for n in data:
                    members[n] = Data(1, log, log)
            for me, member in enumerate(members):
                if not isinstance(member, Empty) or refused >> me & 1:
                    continue
                if any(peer_data.committed >> me & 1 for peer_data in data.values()):
                    refused |= 1 << me
                elif leaders or any(
                    self._is_second_of_two(me, peer, peer_data.committed)
                    for peer, peer_data in data.items()
                    if me >= self.founders
                ):
                    members[me] = Data()
                elif me < self.founders:
                    silent = 0 if self.refused_answer else refused
                    heard = sum(1 << peer for peer in self.others(me)) & ~silent
                    if self.may_found(me, members, heard):
                        members[me] = Data()
            if (members, refused) == before:
                return sum(
                    1 << n
                    for n, member in enumerate(members)
                    if isinstance(member, Empty) and not refused >> n & 1
                )


class LostError(Exception):
    """A quorum has formed without an acknowledged write."""


def _list_events(reached: dict[State, Step | None], state: State) -> list[str]:
    """Return the events that led to a state."""
    events: list[str] = []
    while step := reached[state]:
        events.append(step.event)
        state = step.state
    return events[::-1]
