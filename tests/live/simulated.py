"""Simulate an etcd cluster in memory, with its own clock and with faults.

Tests query it through :class:`imagegen.live.client.Caller`, and can compare the answers with its
real state. It follows the rules in etcd's source (server/etcdserver, such as mayAddMember).
`test_simulated.py` runs the same scenarios with real etcd and compares the answers.

Members can have different data, as after restores from different backups, and run as a cluster of
their own. TLS is simulated for members that have files. It does not simulate the content of
snapshots or the duration of writes.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from statistics import mode
from typing import Any, NoReturn, Self, TypeVar
from zlib import crc32

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents import guest
from imagegen.documents.env_file import parse_env
from imagegen.etcd.quota import DEFAULT_QUOTA
from imagegen.etcd.versions import Version, count_voters_needed_to_add
from imagegen.live.client import Caller, HttpResponse, SystemClock, create_caller
from imagegen.live.errors import Cause, UnreachableError, classify_refusal
from imagegen.live.messages import (
    HashKvResponse,
    Header,
    ListedMember,
    MemberAddResponse,
    MemberList,
    Status,
)
from imagegen.pki.chain import is_issued_by

Result = TypeVar("Result")

#: Seconds until another leader is elected, and until etcd counts a connection as stable.
ELECTION, STABLE = 1.0, 5.0
#: Entries that a member receives in a second to catch up.
RATE = 2000
FAILED, UNAVAILABLE, DENIED = 9, 14, 7


@dataclass(frozen=True, slots=True, kw_only=True)
class State:
    """The result of the raft log: members, counters and alarms."""

    members: tuple[ListedMember, ...]
    index: int
    term: int = 1
    revision: int = 1
    alarms: tuple[tuple[int, str], ...] = ()

    @property
    def voters(self) -> tuple[ListedMember, ...]:
        return tuple(member for member in self.members if not member.is_learner)

    @property
    def needed(self) -> int:
        return len(self.voters) // 2 + 1

    def lists(self, member_id: int) -> bool:
        return any(member.member_id == member_id for member in self.members)


@dataclass(eq=False, kw_only=True)
class Server:
    """A machine with etcd."""

    name: str
    member_id: int
    peer_url: str
    client_url: str
    #: The state that it has applied; None before it has joined.
    state: State | None = None
    running: bool = True
    #: Whether the tested program can reach it, and whether other members can.
    reachable: bool = True
    connected: bool = True
    #: Whether a firewall rejects only the tested program, which looks like a closed port.
    rejects: bool = False
    #: When its connections were established.
    since: float = 0.0
    #: Entries that it is behind.
    behind: int = 0
    #: ID of another cluster whose machine has its address; else 0.
    foreign: int = 0
    version: str = ""
    #: Acknowledged writes that its data lacks. A new member copies the data of the leader.
    missing: int = 0
    #: Acknowledged writes that only its disk has, as after the others were restored from backups.
    own_writes: frozenset[str] = frozenset()
    #: Whether it has started without a quorum, so that it serves no clients until there is one.
    is_waiting: bool = False
    #: Whether it is connected, but cannot join because its log does not match.
    is_stuck: bool = False
    #: Why the first-boot program does not let etcd start; it then answers at the peer port.
    refusal: str = ""
    #: The IDs of the members to which it cannot connect, although they are running.
    blocked: frozenset[int] = frozenset()
    #: The same, but packets are dropped, so that its connections seem to be open.
    dropped: frozenset[int] = frozenset()
    #: The time on its clock; None if it does not send one.
    clock: datetime | None = None
    #: The state of its own cluster with the same ID, as after ETCD_FORCE_NEW_CLUSTER.
    apart: State | None = None
    #: Its settings and certificates by path. Without them, every handshake succeeds.
    files: dict[str, bytes] = field(default_factory=dict)

    @property
    def settings(self) -> dict[str, str]:
        return parse_env(self.files[guest.ETCD_DEFAULTS].decode())

    @property
    def revision(self) -> int:
        """Return the revision of the data on its disk."""
        return self.state.revision - self.missing if self.state else 0

    @property
    def writes(self) -> frozenset[object]:
        """Return the acknowledged writes on its disk."""
        return frozenset(range(1, self.revision)) | self.own_writes

    def read_certificate(self, setting: str) -> x509.Certificate:
        """Return the first certificate in the file that a setting names."""
        return x509.load_pem_x509_certificate(self.files[self.settings[setting]])

    def force_new_cluster(self, state: State) -> None:
        """Make it a cluster of one member with its present data."""
        own = tuple(member for member in state.members if member.member_id == self.member_id)
        self.apart, self.connected = replace(state, members=own, term=state.term + 1), False


def is_trusted(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Tell whether a CA has signed a certificate, and neither has expired."""
    now = datetime.now(UTC)
    return is_issued_by(certificate, authority) and all(
        item.not_valid_before_utc <= now <= item.not_valid_after_utc
        for item in (certificate, authority)
    )


def _create_server(member: Member, **options: Any) -> Server:
    return Server(
        name=member.name,
        member_id=member.member_id,
        peer_url=member.peer_url,
        client_url=member.client_url,
        **options,
    )


class Killed(BaseException):
    """The tested command ends here, as after SIGKILL."""


class Simulated:
    """A running cluster. Its time passes only during requests and waits."""

    def __init__(
        self, cluster: Cluster, *, version: str = "3.5.33", seed: object = 0, strict: bool = True
    ) -> None:
        self.seed, self.random = seed, Random(repr(seed))
        #: Whether it rejects changes that endanger its quorum, as etcd does by default.
        self.strict = strict
        self.cluster_id, self.version = cluster.cluster_id, version
        self.time = 0.0
        self.servers = [
            _create_server(member, since=-60.0, version=version) for member in cluster.members
        ]
        members = tuple(
            ListedMember(
                member_id=server.member_id,
                name=server.name,
                peer_urls=(server.peer_url,),
                client_urls=(server.client_url,),
            )
            for server in self.servers
        )
        self.state = State(members=members, index=3 * len(members) + 2)
        for server in self.servers:
            server.state = self.state
        self.leader = self.servers[0].member_id
        self._leaderless = -60.0
        #: Whether there was no leader at some point since this was set to False.
        self.was_leaderless = False
        self._number = 0x1000
        #: Users with the root role; None if authentication is disabled.
        self.roots: set[str] | None = None
        #: Bytes that each database uses.
        self.db_size = 16384
        #: Other clusters in the same network.
        self.neighbours: list[Simulated] = []
        #: Bytes that each database would use after a compaction.
        self.compacted_size = 16384
        #: The quota that the members report in their metrics; 0 if they do not.
        self.quota = 0
        #: The members that have defragmented their database, and whether they were the leader.
        self.defragmented: list[tuple[str, bool]] = []
        #: Called with the name of each request, before and after it. May raise Killed.
        self.on_call: Callable[[str], None] = lambda _: None
        #: Called with the name of each membership change once it is committed.
        self.on_change: Callable[[str], None] = lambda _: None
        self.settle()

    # --- real state -----------------------------------------------------------------------

    def server(self, name: str) -> Server:
        """Return the newest machine of a member."""
        return next(server for server in reversed(self.servers) if server.name == name)

    @property
    def client_urls(self) -> set[str]:
        return {server.client_url for server in self.servers}

    @property
    def together(self) -> list[Server]:
        """Return the listed members that are running and connected."""
        return [
            server
            for server in self.servers
            if server.running
            and server.connected
            and not server.foreign
            and not server.apart
            and self.state.lists(server.member_id)
        ]

    @property
    def voting(self) -> list[Server]:
        """Return the connected members that have a vote."""
        voters = {member.member_id for member in self.state.voters}
        joined = (server for server in self.together if server.state and not server.is_stuck)
        return [server for server in joined if server.member_id in voters]

    @property
    def has_quorum(self) -> bool:
        return len(self.voting) >= self.state.needed

    # --- time -----------------------------------------------------------------------------

    def pass_time(self, seconds: float) -> None:
        """Advance the clock in steps, so that members react to changes."""
        while seconds > 0:
            step = min(seconds, 0.5)
            self.time += step
            seconds -= step
            for server in self.together:
                server.behind = max(0, server.behind - int(RATE * step))
            self.settle()

    def settle(self) -> None:
        """Elect a leader, replicate the state and publish new members, if possible."""
        self._settle()
        self.was_leaderless |= not self.leader

    def _settle(self) -> None:
        if not self.has_quorum:
            self.leader = 0
            self._leaderless = self.time
            return
        if self.leader not in {server.member_id for server in self.voting}:
            self.leader = 0
            if self.time - self._leaderless < ELECTION:
                return
            self.lead(self.random.choice(self.voting).member_id)
        self._leaderless = self.time
        for server in self.together:
            self._publish(server)
        for server in self.together:
            server.is_waiting = False
            if not server.behind and not server.is_stuck:
                if server.state is None:
                    server.missing = self._leading.missing
                server.state = self.state
        for server in self.servers:
            # A removed member learns of its removal from the others, and stops.
            if (
                server.running
                and server.connected
                and server.state
                and not self.state.lists(server.member_id)
            ):
                server.running = bool(server.foreign)

    @property
    def _leading(self) -> Server:
        return next(server for server in self.together if server.member_id == self.leader)

    def lead(self, member_id: int) -> None:
        """Start a new term with this leader, which adds an entry to the log."""
        self.leader = member_id
        self._commit(term=self.state.term + 1)

    def _publish(self, server: Server) -> None:
        listed = next(m for m in self.state.members if m.member_id == server.member_id)
        if not server.behind and not listed.client_urls:
            new = replace(listed, name=server.name, client_urls=(server.client_url,))
            self._commit(members=self._with(new))

    def _with(self, new: ListedMember) -> tuple[ListedMember, ...]:
        others = [m for m in self.state.members if m.member_id != new.member_id]
        return tuple(sorted((*others, new), key=lambda member: member.member_id))

    def _commit(self, **changes: Any) -> None:
        self.state = replace(self.state, index=self.state.index + 1, **changes)

    # --- machines -------------------------------------------------------------------------

    def stop(self, name: str) -> None:
        self.server(name).running = False
        self.settle()

    def start(self, name: str) -> None:
        server = self.server(name)
        if not server.running:
            server.running, server.since = True, self.time
        self.settle()

    def boot(self, member: Member) -> None:
        """Boot a new machine from a member's seed, in place of the old server."""
        self.servers = [server for server in self.servers if server.name != member.name]
        new = _create_server(member, since=self.time, behind=self.state.index)
        if any(voter.member_id == new.member_id for voter in self.state.voters):
            new.state = self.state  # It takes part in elections before it has any data.
        self.servers.append(new)

    def raise_alarm(self, member_id: int, alarm: str) -> None:
        self._commit(alarms=(*self.state.alarms, (member_id, alarm)))
        self.settle()

    def disarm(self, alarm: tuple[int, str]) -> None:
        self._commit(alarms=tuple(other for other in self.state.alarms if other != alarm))

    def disarm_alarms(self) -> None:
        """Disarm all alarms. Those whose cause remains are raised again."""
        alarms = self.state.alarms
        self._commit(alarms=())
        for member_id, alarm in alarms:
            if self.db_size >= DEFAULT_QUOTA if alarm == "NOSPACE" else self.different:
                self.raise_alarm(member_id, alarm)
        self.settle()

    @property
    def different(self) -> list[Server]:
        """Return the voting members whose data differs from that of the majority."""
        usual = mode([server.missing for server in self.voting] or [0])
        return [server for server in self.voting if server.missing != usual]

    def put(self, count: int = 1) -> None:
        """Write some keys."""
        if self.leader:
            revision = self.state.revision + count
            self.state = replace(self.state, index=self.state.index + count, revision=revision)
            self.settle()

    # --- membership changes ---------------------------------------------------------------

    def count_stable_voters(self, server: Server) -> int:
        """Count the voters with stable connections to a member, including the member itself."""
        latest = self.time - STABLE
        stable = [v for v in self.voting if v is server or v.since <= latest]
        return len(stable)

    def add(self, server: Server, peer_urls: tuple[str, ...]) -> ListedMember:
        version = Version.parse(server.version or self.version)
        required = count_voters_needed_to_add(version, len(self.state.voters))
        if self.strict and self.count_stable_voters(server) < required:
            raise _RefusalError(UNAVAILABLE, "etcdserver: unhealthy cluster")
        # etcd checks the rest only after adding an entry to the log.
        if any(url in m.peer_urls for m in self.state.members for url in peer_urls):
            self._commit()
            raise _RefusalError(FAILED, "etcdserver: Peer URLs already exists")
        if any(member.is_learner for member in self.state.members):
            self._commit()
            raise _RefusalError(FAILED, "etcdserver: too many learner members in cluster")
        self._number += 1
        new = ListedMember(
            member_id=self._number, name="", peer_urls=peer_urls, client_urls=(), is_learner=True
        )
        self._commit(members=self._with(new))
        self.on_change("add")
        return new

    def remove(self, server: Server, member_id: int) -> None:
        if not self.state.lists(member_id):
            self._commit()
            raise _RefusalError(5, "etcdserver: member not found")
        removed = next(m for m in self.state.members if m.member_id == member_id)
        if self.strict and not removed.is_learner:
            remaining = [m for m in self.state.voters if m.member_id != member_id]
            if len([m for m in remaining if m.client_urls]) < len(remaining) // 2 + 1:
                text = "etcdserver: re-configuration failed due to not enough started members"
                raise _RefusalError(FAILED, text)
            active = any(voter.member_id == member_id for voter in self.voting)
            if (
                active
                and self.count_stable_voters(server) - 1 < 1 + (len(self.state.voters) - 1) // 2
            ):
                raise _RefusalError(UNAVAILABLE, "etcdserver: unhealthy cluster")
        members = tuple(m for m in self.state.members if m.member_id != member_id)
        self._commit(members=members)
        self.on_change("remove")

    def promote(self, member_id: int) -> None:
        listed = next((m for m in self.state.members if m.member_id == member_id), None)
        if listed is None:
            if self.version.startswith("3.4"):
                self._commit()
            raise _RefusalError(5, "etcdserver: member not found")
        if not listed.is_learner:
            self._commit()
            raise _RefusalError(FAILED, "etcdserver: can only promote a learner member")
        server = next((o for o in self.together if o.member_id == member_id), None)
        if server is None or server.behind > self.state.index // 10:
            text = "etcdserver: can only promote a learner member which is in sync with leader"
            raise _RefusalError(FAILED, text)
        self._commit(members=self._with(replace(listed, is_learner=False)))
        self.on_change("promote")


class _RefusalError(Exception):
    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code, self.message = code, message


class SimulatedClock(SystemClock):
    """A clock that does not wait, and runs concurrent tasks in random order."""

    def __init__(self, cluster: Simulated) -> None:
        self._cluster = cluster

    def now(self) -> float:
        return self._cluster.time

    def sleep(self, seconds: float) -> None:
        self._cluster.pass_time(seconds)

    def run_concurrently(
        self, tasks: Sequence[Callable[[], Result]], *, within: float
    ) -> list[Result | None]:
        """Start all tasks at the same time, and advance the clock to the end of the last."""
        start = latest = self._cluster.time
        results: list[Result | None] = [None] * len(tasks)
        for index in self._cluster.random.sample(range(len(tasks)), len(tasks)):
            self._cluster.time = start
            results[index] = tasks[index]()
            latest = max(latest, self._cluster.time)
        self._cluster.time = latest
        return results


@dataclass(frozen=True, slots=True)
class SimulatedCaller(Caller):
    """Connects to a simulated cluster without reading files."""

    cluster: Simulated = field(default=None, repr=False)  # type: ignore[assignment]
    name: str = "client"

    def create_tls_context(self) -> Any:
        return None

    @property
    def user(self) -> str:
        return self.name

    def connect(self, url: str) -> Any:
        for neighbour in self.cluster.neighbours:
            if url not in self.cluster.client_urls and url in neighbour.client_urls:
                return replace(self, cluster=neighbour).connect(url)
        server = _find_server(self, "client_url", url)
        certificate = self._shake_hands(server, url)
        if (server.state is None or server.is_waiting or server.is_stuck) and not server.foreign:
            self.cluster.pass_time(self.timeout)
            _time_out(url, self.timeout)
        return SimulatedEtcd(self, server, certificate)

    def fetch(self, url: str, path: str) -> HttpResponse:
        for server in self.cluster.servers:
            if server.refusal and url == server.peer_url:
                cluster_id = f"{self.cluster.cluster_id:x}"
                answer = {"cluster_id": cluster_id, "waiting": True, "refused": server.refusal}
                body = json.dumps(answer).encode()
                return HttpResponse(
                    url=url, body=body, cluster_id=0, server_time=None, certificate=b""
                )
        server = _find_server(self, "peer_url" if path == "/members" else "client_url", url)
        if path == "/members":
            # etcd presents its certificate, then rejects this client's IP address.
            certificate = self._shake_hands(server, url, "PEER_") or b"x"
            raise UnreachableError(
                "cut off", where=url, cause=Cause.DISCONNECTED, certificate=certificate
            )
        self._shake_hands(server, url)
        if server.is_waiting or server.is_stuck:
            _time_out(url, self.timeout)
        text = self._metrics(server) if path == "/metrics" else self._version()
        return HttpResponse(
            url=url, body=text, cluster_id=0, server_time=server.clock, certificate=b""
        )

    def _shake_hands(self, server: Server, url: str, role: str = "") -> bytes:
        """Return the server's certificate, unless it or that of this client is rejected."""
        if not server.files:
            return b""
        certificate = server.read_certificate(f"ETCD_{role}CERT_FILE")
        own, authority = (
            x509.load_pem_x509_certificate(path.read_bytes())
            for path in (self.certificate, self.ca)
        )
        cause = None
        if not is_trusted(certificate, authority):
            cause = Cause.SERVER_CERTIFICATE
        elif not is_trusted(own, server.read_certificate(f"ETCD_{role}TRUSTED_CA_FILE")):
            cause = Cause.CLIENT_CERTIFICATE
        data = certificate.public_bytes(Encoding.DER)
        if cause:
            raise UnreachableError("TLS failed", where=url, cause=cause, certificate=data)
        return data

    def _version(self) -> bytes:
        """Return the cluster version."""
        return json.dumps({"etcdcluster": self.cluster.version}).encode()

    def _metrics(self, server: Server) -> bytes:
        """Return the metrics about peers.

        Members notice a lost connection at different times. As in etcd, only the leader and each
        follower exchange data.
        """
        connected = (
            {other.member_id for other in self.cluster.together} if server.connected else set()
        )
        stopped = {other.member_id for other in self.cluster.servers if not other.running}
        lines = [
            "process_start_time_seconds 1",
            f"etcd_server_quota_backend_bytes {self.cluster.quota}",
        ]
        for member in server.state.members if server.state else ():
            member_id, time = member.member_id, self.cluster.time
            if member_id == server.member_id:
                continue
            labels = f'Local="{server.member_id:x}",Remote="{member_id:x}"'
            pair = Random(repr((self.cluster.seed, server.member_id, member_id)))
            has_noticed = member_id not in connected and pair.random() < 0.5
            count = int(member_id not in stopped | server.blocked and not has_noticed)
            lines.append(f"etcd_network_active_peers{{{labels}}} {count}")
            round_trips = 2 * int(time / (5 if member_id in server.dropped else 30))
            name = "etcd_network_peer_round_trip_time_seconds_count"
            lines.append(f'{name}{{To="{member_id:x}"}} {round_trips}')
            sends_data = member_id in connected and self.cluster.leader in (
                member_id,
                server.member_id,
            )
            if sends_data:
                lines.append(
                    f'etcd_network_peer_received_bytes_total{{From="{member_id:x}"}} {time}'
                )
        return "\n".join(lines).encode()


def caller_for(cluster: Simulated) -> Callable[[Path], Caller]:
    """Return a replacement for `create_caller` that connects to this cluster."""
    clock = SimulatedClock(cluster)

    def create(store: Path) -> Caller:
        real = create_caller(store)
        return SimulatedCaller(real.ca, real.certificate, real.key, clock=clock, cluster=cluster)

    return create


def _find_server(caller: SimulatedCaller, kind: str, url: str) -> Server:
    cluster = caller.cluster
    server = next((o for o in reversed(cluster.servers) if getattr(o, kind) == url), None)
    if server is None or not server.reachable:
        cluster.pass_time(caller.timeout)
        raise UnreachableError(f"no answer within {caller.timeout:g} s", where=url)
    if not server.running or server.rejects:
        raise UnreachableError("Connection refused", where=url, cause=Cause.CLOSED)
    return server


def _time_out(url: str, timeout: float) -> NoReturn:
    raise UnreachableError(f"no answer within {timeout:g} s", where=url, cause=Cause.SILENT)


class SimulatedEtcd:
    """The etcd of one member, with the methods of :class:`imagegen.live.client.MemberClient`."""

    def __init__(self, caller: SimulatedCaller, server: Server, certificate: bytes = b"") -> None:
        self._caller, self._cluster, self._server = caller, caller.cluster, server
        self.certificate = certificate

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def fetch_status(self) -> Status:
        has_leader = self._is_serving
        state, server = self._get_state("status"), self._server
        leader = server.member_id if server.apart else self._cluster.leader
        errors = [
            f"memberID:{number} alarm:{alarm} " if number else f"alarm:{alarm} "
            for number, alarm in state.alarms
        ]
        listed = next((m for m in state.members if m.member_id == server.member_id), None)
        return Status(
            header=self._header(state),
            version=self._server.version or self._cluster.version,
            db_size=self._cluster.db_size + 4096,
            db_size_in_use=self._cluster.db_size,
            leader=leader if has_leader else 0,
            raft_index=state.index - server.behind,
            raft_applied_index=state.index,
            raft_term=state.term,
            errors=tuple(errors if has_leader else ["etcdserver: no leader", *errors]),
            is_learner=bool(listed and listed.is_learner),
        )

    def read_with_quorum(self) -> None:
        self._get_quorum_state("read")
        self._require_role("read permission")

    def hash_keys(self, revision: int) -> HashKvResponse:
        state = self._get_state("hash")
        self._reject_learner(state)
        self._require_role("the root role")
        current = self._header(state).revision
        if revision > current:
            self._refuse(11, "etcdserver: mvcc: required revision is a future revision")
        content = repr((revision or current, self._server.missing)).encode()
        return HashKvResponse(header=self._header(state), hash=crc32(content), compact_revision=0)

    def list_members(self) -> MemberList:
        state = self._get_state("membership")
        self._reject_learner(state)
        return MemberList(header=self._header(state), members=state.members)

    def add_learner(self, peer_urls: tuple[str, ...]) -> MemberAddResponse:
        new = self._change("add_learner", lambda: self._cluster.add(self._server, peer_urls))
        state = self._cluster.state
        return MemberAddResponse(header=self._header(state), member=new, members=state.members)

    def promote_member(self, member_id: int) -> None:
        self._change("promote", lambda: self._cluster.promote(member_id))

    def remove_member(self, member_id: int) -> None:
        self._change("remove", lambda: self._cluster.remove(self._server, member_id))

    def move_leader(self, member_id: int) -> None:
        def change() -> None:
            if self._cluster.leader != self._server.member_id:
                raise _RefusalError(FAILED, "etcdserver: not leader")
            if member_id not in {server.member_id for server in self._cluster.voting}:
                raise _RefusalError(FAILED, "etcdserver: bad leader transferee")
            self._cluster.lead(member_id)

        self._change("move_leader", change)

    def compact(self, revision: int) -> None:
        self._change("compact", lambda: None)
        assert revision <= self._cluster.state.revision

    def defragment(self) -> None:
        """Shrink the databases once all members have defragmented theirs."""
        self._get_state("defragment")
        self._require_role("the root role")
        cluster, server = self._cluster, self._server
        cluster.defragmented.append((server.name, cluster.leader == server.member_id))
        if len(cluster.defragmented) >= len(cluster.voting):
            cluster.db_size = cluster.compacted_size

    def disarm_nospace(self, member_id: int) -> None:
        self._change("disarm", lambda: self._cluster.disarm((member_id, "NOSPACE")))

    def stream_snapshot(self) -> Iterator[bytes]:
        self._get_state("snapshot")
        self._require_role("the root role")
        yield b""

    # --- helpers --------------------------------------------------------------------------

    @property
    def _is_serving(self) -> bool:
        is_together = bool(self._cluster.leader) and self._server in self._cluster.together
        return is_together or bool(self._server.apart)

    def _get_state(self, name: str) -> State:
        """Return the state that this member knows without quorum."""
        self._cluster.pass_time(0.01)
        self._cluster.on_call(f"before {name}")
        if not self._server.running:
            raise UnreachableError(
                "cut off", where=self._server.client_url, cause=Cause.DISCONNECTED
            )
        if self._server.foreign:
            return State(members=(), index=5)
        state = self._server.apart or self._server.state
        assert state
        return state

    def _get_quorum_state(self, name: str) -> State:
        """Return the state for a request that needs a quorum."""
        state = self._get_state(name)
        self._reject_learner(state)
        if not self._is_serving:
            self._cluster.pass_time(self._caller.timeout)
            _time_out(self._server.client_url, self._caller.timeout)
        return self._server.apart or self._cluster.state

    def _reject_learner(self, state: State) -> None:
        if any(m.is_learner and m.member_id == self._server.member_id for m in state.members):
            before_3_6 = self._cluster.version.startswith(("3.4", "3.5"))
            code = UNAVAILABLE if before_3_6 else FAILED
            self._refuse(code, "etcdserver: rpc not supported for learner")

    def _change(self, name: str, change: Callable[[], Result]) -> Result:
        self._get_quorum_state(name)
        self._require_role("the root role")
        try:
            result = change()
        except _RefusalError as refusal:
            self._refuse(refusal.code, refusal.message)
        self._cluster.settle()
        self._cluster.on_call(f"after {name}")
        return result

    def _require_role(self, right: str) -> None:
        roots = self._cluster.roots
        if roots is not None and self._caller.user not in roots:
            self._refuse(DENIED, "etcdserver: permission denied", right)

    def _refuse(self, code: int, message: str, right: str = "") -> NoReturn:
        where, user = self._server.client_url, self._caller.user
        raise classify_refusal(message, url=where, code=code, user=user, right=right)

    def _header(self, state: State) -> Header:
        return Header(
            cluster_id=self._server.foreign or self._cluster.cluster_id,
            member_id=self._server.member_id,
            revision=state.revision - self._server.missing,
            raft_term=state.term,
        )
