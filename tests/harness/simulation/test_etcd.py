"""Compare the simulated cluster with real etcd: the same scenarios must give the same answers."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from time import sleep
from typing import Any, Protocol

import pytest

from imagegen.client.client import Caller
from imagegen.client.errors import RefusedError, UnreachableError
from tests.harness.loopback.cluster import LoopbackCluster
from tests.harness.simulation.client import caller_for
from tests.harness.simulation.etcd import Simulated
from tests.harness.waiting import eventually
from tests.health.writes import CORRUPT, NOSPACE, put, raise_alarm

NAMES = ("icc-etcd-1", "icc-etcd-2", "icc-etcd-3")
A, B, C = NAMES
NEW_URL = "https://127.0.0.1:23999"


class Subject(Protocol):
    """The operations that scenarios use, on a real or a simulated cluster."""

    caller: Caller
    urls: dict[str, str]
    ids: dict[str, int]

    def stop(self, name: str) -> None: ...
    def start(self, name: str) -> None: ...
    def put(self) -> None: ...
    def alarm(self, name: str, alarm: int) -> None: ...
    def boot(self, name: str, member_id: int) -> None: ...
    def limit_rights(self) -> None: ...
    def settle(self) -> None: ...
    def settle_without_leader(self) -> None: ...
    def pass_a_second(self) -> None: ...
    def lead_first(self) -> None: ...


class RealSubject:
    """A cluster of etcd processes."""

    def __init__(self, real: LoopbackCluster) -> None:
        self.real = real
        real.form()
        self.caller = real.caller
        self.urls = {member.name: member.client_url for member in real.members}
        self.ids = {member.name: member.member_id for member in real.members}

    def stop(self, name: str) -> None:
        self.real.stop(name)

    def start(self, name: str) -> None:
        self.real.start(name)

    def put(self) -> None:
        put(self.caller, self.urls[A], "key", "value")

    def alarm(self, name: str, alarm: int) -> None:
        raise_alarm(self.caller, self.urls[A], self.ids.get(name, 0), alarm)

    def boot(self, name: str, member_id: int) -> None:
        member = self.real[name]
        member.wipe()
        self.real.start_etcd(member, "--initial-cluster-state=existing")

    def limit_rights(self) -> None:
        self.real.etcdctl("user", "add", "client", "--no-password")
        self.real.enable_authentication()

    def settle(self) -> None:
        """Wait until all running members report the same leader, index and term."""

        def fetch_states() -> set[Any]:
            states = set()
            for name, process in self.real.processes.items():
                if process.poll() is None:
                    with self.caller.connect(self.urls[name]) as etcd:
                        status = etcd.fetch_status()
                        states.add((status.leader, status.raft_index, status.raft_term))
            return states

        eventually(lambda: _succeeds(fetch_states) and len(fetch_states()) == 1)
        eventually(lambda: fetch_states() == fetch_states())

    def settle_without_leader(self) -> None:
        eventually(lambda: not self.real.status(self.real.members[0]).leader)

    def pass_a_second(self) -> None:
        sleep(1.1)

    def lead_first(self) -> None:
        """Make the first member the leader, and wait until etcd accepts changes.

        It does so once its connections are five seconds old.
        """
        self.settle()
        leader = self.real.status(self.real.members[0]).leader
        if leader != self.ids[A]:
            url = next(
                self.urls[name] for name, member_id in self.ids.items() if member_id == leader
            )
            with self.caller.connect(url) as etcd:
                etcd.move_leader(self.ids[A])
        sleep(6)
        self.settle()


def _succeeds(request: Callable[[], object]) -> bool:
    try:
        request()
    except UnreachableError, RefusedError:
        return False
    return True


class SimulatedSubject:
    """A :class:`Simulated` cluster."""

    def __init__(self, real: LoopbackCluster) -> None:
        self.members = {member.name: member for member in real.model.members}
        self.cluster = Simulated(real.model, version=f"{real.etcd}.0")
        self.caller = caller_for(self.cluster)(Path())
        self.urls = {server.name: server.client_url for server in self.cluster.servers}
        self.ids = {server.name: server.member_id for server in self.cluster.servers}

    def stop(self, name: str) -> None:
        self.cluster.stop(name)

    def start(self, name: str) -> None:
        self.cluster.start(name)

    def put(self) -> None:
        self.cluster.put()

    def alarm(self, name: str, alarm: int) -> None:
        alarm_name = {NOSPACE: "NOSPACE", CORRUPT: "CORRUPT"}[alarm]
        self.cluster.raise_alarm(self.ids.get(name, 0), alarm_name)

    def boot(self, name: str, member_id: int) -> None:
        self.cluster.boot(replace(self.members[name], member_id=member_id))

    def limit_rights(self) -> None:
        self.cluster.roots = {"root"}

    def settle(self) -> None:
        self.cluster.pass_time(20)

    def settle_without_leader(self) -> None:
        self.cluster.pass_time(20)

    def pass_a_second(self) -> None:
        self.cluster.pass_time(1.1)

    def lead_first(self) -> None:
        self.cluster.pass_time(20)


def query(cluster: Subject, name: str, *, start: dict[str, int]) -> dict[str, Any]:
    """Return all answers of a member, with counters relative to the start.

    The ID of a new member depends on the time, so it is replaced by "new".
    """
    answers: dict[str, Any] = {}

    def label(member_id: int) -> object:
        return member_id if member_id in {0, *cluster.ids.values()} else "new"

    try:
        with cluster.caller.connect(cluster.urls[name]) as etcd:
            status = etcd.fetch_status()
            answers = {
                "cluster_id": status.cluster_id,
                "member_id": label(status.member_id),
                "leader": label(status.leader),
                "is_learner": status.is_learner,
                "errors": sorted(re.sub(r"\s+", " ", text).strip() for text in status.errors),
                "revision": status.revision - start["revision"],
                "index": status.raft_index - start["index"],
                "applied": status.raft_applied_index - start["index"],
                "term": status.raft_term - start["term"],
            }
            answers["members"] = [
                (label(m.member_id), m.name, m.peer_urls, m.client_urls, m.is_learner)
                for m in sorted(etcd.list_members().members, key=lambda m: m.peer_urls)
            ]
            if status.leader:
                etcd.read_with_quorum()
                answers["read"] = True
    except (UnreachableError, RefusedError) as error:
        answers["error"] = get_details(error)
    return answers


def get_details(error: UnreachableError | RefusedError) -> tuple[object, ...]:
    if isinstance(error, UnreachableError):
        return (error.cause,)
    return error.code, error.message


def attempt(cluster: Subject, name: str, change: Callable[[Any], object]) -> object:
    """Send a change to a member, and return the error; None if it succeeds."""
    try:
        with cluster.caller.connect(cluster.urls[name]) as etcd:
            change(etcd)
    except (UnreachableError, RefusedError) as error:
        return get_details(error)
    return None


# --- scenarios: each yields the answers in order --------------------------------------


def losing_one(cluster: Subject, ask: Callable[..., Any]) -> Iterator[Any]:
    """A follower stops and is removed. Removing it again fails."""
    yield [ask(name) for name in NAMES]
    yield attempt(cluster, B, lambda etcd: etcd.hash_keys(1000))  # a later revision
    cluster.put()
    cluster.settle()
    yield [ask(name) for name in NAMES]
    cluster.stop(C)
    yield [ask(name) for name in NAMES]
    removed_id = cluster.ids[C]
    yield attempt(cluster, A, lambda etcd: etcd.remove_member(removed_id))
    yield attempt(cluster, B, lambda etcd: etcd.remove_member(removed_id))
    cluster.settle()
    yield [ask(name) for name in (A, B)]


def a_learner(cluster: Subject, ask: Callable[..., Any]) -> Iterator[Any]:
    """Only one learner can be added, and it cannot be promoted before it has started."""
    new_ids: list[int] = []

    def add(etcd: Any) -> None:
        new_ids.append(etcd.add_learner((NEW_URL,)).member.member_id)

    yield attempt(cluster, A, add)
    cluster.pass_a_second()  # the ID depends on the URL and the second
    yield attempt(cluster, B, lambda etcd: etcd.add_learner((NEW_URL,)))
    yield attempt(cluster, B, lambda etcd: etcd.add_learner(("https://127.0.0.1:23998",)))
    yield attempt(cluster, A, lambda etcd: etcd.promote_member(new_ids[0]))
    yield attempt(cluster, A, lambda etcd: etcd.promote_member(cluster.ids[B]))
    yield attempt(cluster, A, lambda etcd: etcd.promote_member(1))
    yield attempt(cluster, B, lambda etcd: etcd.move_leader(cluster.ids[B]))
    yield attempt(cluster, A, lambda etcd: etcd.remove_member(new_ids[0]))
    cluster.settle()
    yield [ask(name) for name in NAMES]


def a_new_machine(cluster: Subject, ask: Callable[..., Any]) -> Iterator[Any]:
    """Replace a member like `member replace`: remove, add as a learner, start, promote."""
    url = f"{cluster.urls[C].rpartition(':')[0]}:2380"
    new_ids: list[int] = []

    def add(etcd: Any) -> None:
        new_ids.append(etcd.add_learner((url,)).member.member_id)

    cluster.stop(C)
    yield attempt(cluster, A, lambda etcd: etcd.remove_member(cluster.ids[C]))
    yield attempt(cluster, B, add)
    cluster.settle()
    yield [ask(name) for name in (A, B)]
    cluster.boot(C, new_ids[0])
    cluster.settle()
    yield [ask(name) for name in NAMES]
    yield attempt(cluster, C, lambda etcd: etcd.read_with_quorum())
    yield attempt(cluster, B, lambda etcd: etcd.promote_member(new_ids[0]))
    cluster.settle()
    yield [ask(name) for name in NAMES]


def one_of_four_is_down(cluster: Subject, ask: Callable[..., Any]) -> Iterator[Any]:
    """Older versions of etcd then reject new members."""
    cluster.stop(C)
    cluster.settle()
    yield attempt(cluster, A, lambda etcd: etcd.add_learner((NEW_URL,)))
    cluster.settle()
    yield [ask(name) for name in (A, B)]


def rights(cluster: Subject, ask: Callable[..., Any]) -> Iterator[Any]:
    """A user without permissions can only fetch the status. Adding users changed the index."""
    cluster.limit_rights()
    cluster.settle()
    yield [{**ask(name), "index": None, "applied": None} for name in NAMES]
    for change in (
        lambda etcd: etcd.read_with_quorum(),
        lambda etcd: list(etcd.stream_snapshot()),
        lambda etcd: etcd.hash_keys(0),
        lambda etcd: etcd.remove_member(cluster.ids[C]),
        lambda etcd: etcd.add_learner((NEW_URL,)),
    ):
        answer = attempt(cluster, A, change)
        # For a stream, etcd's code and prefix differ from those of a single response.
        yield isinstance(answer, tuple) and str(answer[-1]).rpartition(": ")[2]


def losing_the_quorum(cluster: Subject, ask: Callable[..., Any]) -> Iterator[Any]:
    """The remaining member reports it, still has the member list, and rejects changes."""
    cluster.stop(B)
    cluster.stop(C)
    cluster.settle_without_leader()
    yield {**ask(A), "term": None}  # an election attempt may have raised it
    yield attempt(cluster, A, lambda etcd: etcd.remove_member(cluster.ids[C]))


def alarms(cluster: Subject, ask: Callable[..., Any]) -> Iterator[Any]:
    """Every member reports all alarms, and still serves reads."""
    cluster.alarm(B, NOSPACE)
    cluster.alarm(C, CORRUPT)
    cluster.alarm("", CORRUPT)  # as if etcd did not know which member is wrong
    cluster.settle()
    yield [ask(name) for name in NAMES]


def flatten(value: object, path: str = "") -> Iterator[tuple[str, object]]:
    """Return every field with its path."""
    items = (
        value.items()
        if isinstance(value, dict)
        else enumerate(value)
        if isinstance(value, list | tuple)
        else ()
    )
    yield path, type(value) if isinstance(value, dict | list | tuple) else value
    for key, item in items:
        yield from flatten(item, f"{path}/{key}")


@contextmanager
def create_clusters(
    etcd: str, folder: Path, size: int
) -> Iterator[tuple[RealSubject, SimulatedSubject]]:
    real = LoopbackCluster(folder, etcd=etcd, size=size)
    try:
        yield RealSubject(real), SimulatedSubject(real)
    finally:
        real.close()


@pytest.mark.programs
@pytest.mark.parametrize(
    "etcd", ["3.5", *(pytest.param(etcd, marks=pytest.mark.full) for etcd in ("3.4", "3.7"))]
)
@pytest.mark.parametrize(
    "scenario",
    [losing_one, a_learner, a_new_machine, one_of_four_is_down, losing_the_quorum, alarms, rights],
)
def test_the_simulation_answers_like_etcd(scenario: Any, etcd: str, tmp_path: Path) -> None:
    """Compare every field. At the start, the first member is the leader."""
    size = 4 if scenario is one_of_four_is_down else 3
    answers = []
    with create_clusters(etcd, tmp_path, size) as clusters:
        for cluster in clusters:
            cluster.lead_first()
            with cluster.caller.connect(cluster.urls[A]) as connection:
                status = connection.fetch_status()
            start = {"index": status.raft_index, "term": status.raft_term}
            ask = partial(query, cluster, start={**start, "revision": status.revision})
            answers.append(list(scenario(cluster, ask)))
    real, simulated = (dict(flatten(answer)) for answer in answers)
    differences = {
        key: (real.get(key), simulated.get(key))
        for key in {**real, **simulated}
        if real.get(key) != simulated.get(key)
    }
    assert differences == {}
