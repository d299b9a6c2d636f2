"""Answer the requests of imagegen's client from a simulated cluster."""

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import Any, NoReturn, Self
from zlib import crc32

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from imagegen.client.client import Caller, HttpResponse, SystemClock, create_caller
from imagegen.client.direct import Dialer, parse_endpoint
from imagegen.client.errors import Cause, UnreachableError, classify_refusal
from imagegen.client.messages import (
    AUTHENTICATE,
    LEASE_GRANT,
    LEASE_REVOKE,
    PUT,
    AuthenticateResponse,
    Call,
    EmptyMessage,
    HashKvResponse,
    Header,
    KeyValue,
    ListedMember,
    MemberAddResponse,
    MemberList,
    Status,
)
from imagegen.pki.chain import Chain
from tests.harness.simulation.etcd import (
    DENIED,
    FAILED,
    UNAVAILABLE,
    RefusalError,
    Server,
    Simulated,
    State,
    is_trusted,
    parse_leaf,
)
from tests.helpers.database import make_snapshot

#: What members send as their snapshot: a database, and its digest.
SNAPSHOT = make_snapshot("one", "two")


class SimulatedClock(SystemClock):
    """A clock that does not wait, and runs concurrent tasks in random order."""

    def __init__(self, cluster: Simulated) -> None:
        self._cluster = cluster

    def now(self) -> float:
        return self._cluster.time

    def sleep(self, seconds: float) -> None:
        self._cluster.pass_time(seconds)

    def run_concurrently[Result](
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
        if any(url == server.peer_url for server in self.cluster.servers):
            server = _find_server(self, "peer_url", url)
            return SimulatedEtcd(self, server, self._shake_hands(server, url, "PEER_"))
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
            certificate = self._shake_hands(server, url, "PEER_") or b"x"
            if server.disk and self._is_probe:
                return HttpResponse(
                    url=url, body=b"[]", cluster_id=0, server_time=None, certificate=certificate
                )
            # etcd presents its certificate, then rejects this client's IP address.
            raise UnreachableError(
                "cut off", where=url, cause=Cause.DISCONNECTED, certificate=certificate
            )
        self._shake_hands(server, url)
        if server.is_waiting or server.is_stuck:
            _time_out(url, self.timeout)
        if path == "/metrics":
            text = self._metrics(server)
        elif path == "/debug/vars":
            text = self._raft_status(server)
        else:
            text = self._version()
        return HttpResponse(
            url=url, body=text, cluster_id=0, server_time=server.clock, certificate=b""
        )

    @property
    def _is_probe(self) -> bool:
        """Tell whether this client's certificate has no address that the peer port could reject."""
        extensions = parse_leaf(self.certificate.read_bytes()).extensions
        return not any(isinstance(e.value, x509.SubjectAlternativeName) for e in extensions)

    def _shake_hands(self, server: Server, url: str, role: str = "") -> bytes:
        """Return the server's certificate, unless it or that of this client is rejected."""
        needs_certificate = not server.disk or f"ETCD_{role}CLIENT_CERT_AUTH" in server.settings
        if needs_certificate and not self.sends_certificate:
            raise UnreachableError("TLS failed", where=url, cause=Cause.CLIENT_CERTIFICATE)
        if not server.disk:
            return b""
        certificate, cause = server.read_certificate(role), None
        if not is_trusted(certificate, self.ca.read_bytes()):
            cause = Cause.SERVER_CERTIFICATE
        elif not server.accepts(parse_leaf(self.certificate.read_bytes()), role):
            cause = Cause.CLIENT_CERTIFICATE
        data = certificate.public_bytes(Encoding.DER)
        if cause:
            raise UnreachableError("TLS failed", where=url, cause=cause, certificate=data)
        return data

    def _raft_status(self, server: Server) -> bytes:
        """Return the commit index, and on the leader the end of its log."""
        commit, progress = self.cluster.state.index, {}
        if server.member_id == self.cluster.leader:
            progress[f"{server.member_id:x}"] = {"match": commit + self.cluster.backlog}
        return json.dumps({"raft.status": {"commit": commit, "progress": progress}}).encode()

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
        unreached = {s.member_id for s in self.cluster.servers if not s.has_been_reached}
        lines = [
            "process_start_time_seconds 1",
            f"etcd_server_quota_backend_bytes {self.cluster.quota}",
        ]
        for member in server.state.members if server.state else ():
            member_id, time = member.member_id, self.cluster.time
            if member_id in (server.member_id, *unreached):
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
    return lambda store: simulate(create_caller(store), cluster)


def simulate(real: Caller, cluster: Simulated) -> SimulatedCaller:
    """Return a caller with the same credentials that connects to this cluster."""
    files, clock = (real.ca, real.certificate, real.key), SimulatedClock(cluster)
    return SimulatedCaller(
        *files,
        timeout=real.timeout,
        sends_certificate=real.sends_certificate,
        clock=clock,
        cluster=cluster,
    )


def fetch_certificates(cluster: Simulated, url: str, dial: Dialer, *, timeout: float) -> Chain:
    """Return the certificate of the server at a URL, like imagegen.client.handshake."""
    dial(parse_endpoint(url), timeout)
    for server in cluster.servers:
        if server.running and server.reachable and url in (server.client_url, server.peer_url):
            role = "PEER_" if url == server.peer_url else ""
            return (server.read_certificate(role),) if server.disk else ()
    raise ConnectionRefusedError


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
    """The etcd of one member, with the methods of :class:`imagegen.client.client.MemberClient`."""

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

    def count_keys(self) -> int:
        """Return the number of writes, as if each had a key of its own."""
        state = self._get_state("count")
        self._require_role("read permission")
        return self._header(state).revision - 1

    def read_prefix(self, prefix: bytes, *, keys_only: bool) -> tuple[KeyValue, ...]:
        """Return only imagegen's own keys, because the simulated writes do not have names."""
        self._get_quorum_state("read")
        keys = (key for key in self._cluster.leased_keys if key.startswith(prefix))
        return tuple(KeyValue(key=key, value=b"", lease=0) for key in keys)

    def hash_keys(self, revision: int) -> HashKvResponse:
        state = self._get_state("hash")
        self._reject_learner(state)
        self._require_role("the root role")
        current = self._header(state).revision
        if revision > current:
            self._refuse(11, "etcdserver: mvcc: required revision is a future revision")
        content = repr(
            (revision or current, self._server.missing, self._server.has_wrong_value)
        ).encode()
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

    def update_peer_urls(self, member: ListedMember) -> None:
        self._change("update", lambda: None)

    def move_leader(self, member_id: int) -> None:
        def change() -> None:
            if self._cluster.leader != self._server.member_id:
                raise RefusalError(FAILED, "etcdserver: not leader")
            if member_id not in {server.member_id for server in self._cluster.voting}:
                raise RefusalError(FAILED, "etcdserver: bad leader transferee")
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
        yield SNAPSHOT

    def call(self, call: Call, request: Any) -> object:
        self._get_quorum_state("auth")
        users = self._cluster.users
        if call == PUT:
            self._cluster.leased_keys.add(request.key)
        if call == LEASE_REVOKE:
            self._cluster.leased_keys.clear()
        if call in (LEASE_GRANT, PUT, LEASE_REVOKE):
            return EmptyMessage()
        if call != AUTHENTICATE:
            return users.answer(call, request)
        if users.passwords.get(request.name) != request.password:
            self._refuse(3, "etcdserver: authentication failed, invalid user ID or password")
        return AuthenticateResponse(token="token")

    # --- helpers --------------------------------------------------------------------------

    @property
    def _is_serving(self) -> bool:
        return self._cluster.serves(self._server)

    def _get_state(self, name: str) -> State:
        """Return the state that this member knows without quorum."""
        self._cluster.pass_time(0.01)
        self._cluster.on_call(f"before {name}")
        if not self._server.running:
            raise UnreachableError(
                "cut off", where=self._server.client_url, cause=Cause.DISCONNECTED
            )
        if self._server.foreign:
            return State(members=self._server.foreign_members, index=5)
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

    def _change[Result](self, name: str, change: Callable[[], Result]) -> Result:
        self._get_quorum_state(name)
        self._require_role("the root role")
        try:
            result = change()
        except RefusalError as refusal:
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
