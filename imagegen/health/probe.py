"""Query all members of a running cluster concurrently."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import field, replace
from datetime import datetime, timedelta
from functools import partial

from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.client.client import (
    TIMEOUT,
    Caller,
    CallerFactory,
    HttpResponse,
    MemberClient,
    SystemClock,
    create_caller,
)
from imagegen.client.errors import (
    Cause,
    DeniedError,
    RefusedError,
    UnreachableError,
    create_invalid_response_error,
)
from imagegen.client.handshake import decode_certificates, fetch_certificates
from imagegen.client.messages import ListedMember, Status
from imagegen.cluster.cluster import Member
from imagegen.etcd.ids import format_id
from imagegen.health.data_comparison import LogPosition
from imagegen.health.facts import Fact, bad, good, unknown
from imagegen.health.metrics import MemberMetrics, parse_metrics
from imagegen.health.peer_caller import create_peer_caller
from imagegen.pki.chain import Chain
from imagegen.session.expected import ExpectedCluster

type Clock = Callable[[], datetime] | None

#: Number of status requests to each member, and seconds between them. One request is not enough to
#: notice a member that stalls for part of each second.
SAMPLES, PAUSE = 4, 0.07
#: Election timeouts without data from a member after which it counts as disconnected. The leader
#: itself does not count such a member after one timeout (CheckQuorum of go.etcd.io/raft).
SILENT_TIMEOUTS = 2
#: Seconds to wait before a second check, so that an election can end and member lists can settle.
LOOK_AGAIN = 3.0
NOT_CHECKED = unknown("it was not checked")


@frozen
class PeerProbe:
    """The answer from a member's peer port, which works without quorum.

    If ``waiting``, the first-boot program answered, because etcd has not started. It does not send
    a member list. If etcd is not allowed to start, ``refusal_reason`` says why.
    """

    cluster_id: int = 0
    members: tuple[ListedMember, ...] = ()
    waiting: bool = False
    refusal_reason: str = ""
    certificates: Chain = field(default=(), repr=False)
    error: ImagegenError | None = None

    @property
    def is_open(self) -> bool:
        """Tell whether etcd or the first-boot program is listening at the port."""
        return self.waiting or bool(self.certificates)


NO_PEER_PROBE = PeerProbe(error=ImagegenError("it was not checked"))
NO_METRICS = MemberMetrics()


@frozen
class MemberProbe:
    """The answers of one member; ``member`` is None if it is adopted, or not in the spec."""

    name: str
    client_url: str
    member: Member | None = None
    status: Status | None = None
    #: The reason if there is no status.
    error: ImagegenError | None = None
    #: Whether the member serves a read that needs a quorum.
    quorum_read: Fact = NOT_CHECKED
    #: The member's member list after that read.
    member_list: tuple[ListedMember, ...] | None = None
    #: The member's position in the log after that read; None if the position kept changing.
    position: LogPosition | None = None
    #: The request that etcd's authentication rejected.
    authentication_error: DeniedError | None = None
    #: The second longest response time of several requests.
    response_seconds: float | None = None
    metrics: MemberMetrics = NO_METRICS
    #: How far the member's clock is ahead of this machine's; None if unknown.
    clock_skew: timedelta | None = None
    #: The certificate chain that the client port presents, beginning with the server's certificate.
    certificates: Chain = field(default=(), repr=False)
    peer: PeerProbe = NO_PEER_PROBE

    @property
    def member_id(self) -> int:
        """Return the ID in the member's status; 0 without a status."""
        return self.status.member_id if self.status else 0

    @property
    def cluster_id(self) -> int:
        """Return the cluster ID from either port; 0 if unknown."""
        return self.status.cluster_id if self.status else self.peer.cluster_id

    @property
    def known_members(self) -> tuple[ListedMember, ...]:
        """Return the member list from either port."""
        return self.member_list or self.peer.members


def probe_members(
    expected: ExpectedCluster,
    *,
    clock: Clock = None,
    timeout: float = TIMEOUT,
    who: CallerFactory = create_caller,
    names: Collection[str] | None = None,
) -> tuple[MemberProbe, ...]:
    """Probe adopted members and those of the spec, then those that only the cluster lists.

    ``who`` creates the client. ``clock`` returns the time to compare the members' clocks with.
    ``names`` limits the probe to these members.
    """
    caller = replace(who(expected.store_path), timeout=timeout)
    caller.create_tls_context()
    probe_all = partial(_probe_concurrently, expected, caller, clock)
    unprobed = [
        *(
            MemberProbe(name=m.name, client_url=m.client_url, member=m)
            for m in expected.cluster.members
        ),
        *(
            MemberProbe(name=old.name, client_url=old.client_url)
            for old in expected.adopted.values()
        ),
    ]
    probes = probe_all([probe for probe in unprobed if names is None or probe.name in names])
    probes += probe_all(_list_unprobed(expected, probes) or _list_moved(expected, probes, names))
    probes = tuple(probe for probe in probes if not _is_planned(expected, probe, probes))
    return _drop_dead_connections(expected, caller, probes)


def assume_client_url(expected: ExpectedCluster, peer_url: str) -> str:
    """Return the client URL of a recorded member. The record has none, so use the spec's port."""
    return f"{peer_url.rpartition(':')[0]}:{expected.cluster.spec.etcd.client_port}"


def _list_moved(
    expected: ExpectedCluster, probes: Sequence[MemberProbe], names: Collection[str] | None
) -> list[MemberProbe]:
    """If no member answers, return empty probes for old addresses that the spec has changed."""
    if any(probe.status for probe in probes):
        return []
    current_urls = {member.peer_url for member in expected.cluster.members}
    return [
        MemberProbe(name=member.name, client_url=assume_client_url(expected, member.peer_url))
        for member in expected.record.built_members.values()
        if member.peer_url not in current_urls and (not names or member.name in names)
    ]


def _is_planned(
    expected: ExpectedCluster, probe: MemberProbe, probes: Sequence[MemberProbe]
) -> bool:
    """Return whether a member is in the spec, but neither recorded, listed nor running."""
    if probe.member is None or probe.name in expected.record.current_members:
        return False
    urls = {url for other in probes for member in other.known_members for url in member.peer_urls}
    return not (probe.status or probe.peer.is_open or probe.member.peer_url in urls)


def _list_unprobed(expected: ExpectedCluster, probes: Sequence[MemberProbe]) -> list[MemberProbe]:
    """Return empty probes for members that the cluster lists at other URLs than the spec."""
    probed_urls = {probe.client_url for probe in probes}
    probed_ids = {probe.member_id for probe in probes}
    members = {
        member.member_id: member
        for probe in probes
        if probe.cluster_id == expected.record.cluster_id
        for member in probe.known_members
    }
    return [
        MemberProbe(name=member.name or format_id(member_id), client_url=member.client_urls[0])
        for member_id, member in sorted(members.items())
        if member_id not in probed_ids
        and member.client_urls
        and not probed_urls & {*member.client_urls}
    ]


def get_election_timeout(expected: ExpectedCluster) -> float:
    """Return the election timeout of the spec in seconds."""
    settings = expected.cluster.spec.etcd.explicit_variables
    return int(settings.get("ETCD_ELECTION_TIMEOUT", "1000")) / 1000


def _drop_dead_connections(
    expected: ExpectedCluster, caller: Caller, probes: tuple[MemberProbe, ...]
) -> tuple[MemberProbe, ...]:
    """Mark members as disconnected if the others receive no data from them.

    A machine that loses power does not close its connections, and since 3.5 etcd counts it as an
    active peer for minutes, because its timeouts for peer connections have no effect. A running
    member sends data all the time: it answers the leader's heartbeats, or requests votes.
    """
    answering = [p for p in probes if p.status and p.cluster_id == expected.record.cluster_id]
    before = {probe.name: probe.metrics for probe in answering if probe.metrics.peers}
    connected = {peer for metrics in before.values() for peer, up in metrics.peers.items() if up}
    silent = connected - {probe.member_id for probe in answering}
    leader = next((p.name for p in answering if p.status and p.status.leader == p.member_id), "")
    if not silent or leader not in before:
        return probes
    caller.clock.sleep(SILENT_TIMEOUTS * get_election_timeout(expected))
    stale = [replace(probe, metrics=NO_METRICS) for probe in answering if probe.name in before]
    tasks = [partial(fetch_metrics, expected, caller, None, probe) for probe in stale]
    results = caller.clock.run_concurrently(tasks, within=caller.timeout)
    after = {probe.name: probe.metrics for probe in results if probe and probe.metrics.peers}
    if leader not in after or after[leader].received == before[leader].received:
        return probes  # the leader itself may be disconnected if it does not receive any data
    active = {
        member_id
        for name, metrics in after.items()
        for member_id, count in metrics.received.items()
        if count != before[name].received.get(member_id)
    }
    dead = silent - active
    return tuple(replace(p, metrics=p.metrics.without_connections(dead)) for p in probes)


def _probe_concurrently(
    expected: ExpectedCluster, caller: Caller, clock: Clock, probes: Sequence[MemberProbe]
) -> tuple[MemberProbe, ...]:
    """Query all ports of all members at the same time, for at most five timeouts."""
    requests: list[Callable[[MemberProbe], MemberProbe]] = [
        partial(probe_client_port, caller),
        partial(fetch_metrics, expected, caller, clock),
        partial(_probe_peer_port, expected, caller, clock),
    ]
    within = 5 * caller.timeout
    tasks = [partial(request, probe) for probe in probes for request in requests]
    results = iter(caller.clock.run_concurrently(tasks, within=within))
    timeout = ImagegenError(f"no complete answer within {within:g} s")
    combined = []
    for probe in probes:
        late = replace(probe, error=timeout, peer=PeerProbe(error=timeout))
        client, http, peer = (next(results) or late for _ in requests)
        skew = peer.clock_skew if http.clock_skew is None else http.clock_skew
        combined.append(replace(client, metrics=http.metrics, clock_skew=skew, peer=peer.peer))
    return tuple(combined)


def probe_client_port(caller: Caller, probe: MemberProbe) -> MemberProbe:
    """Return the probe with the answers of the client port, or with the error."""
    try:
        with caller.connect(probe.client_url) as etcd:
            probe = replace(probe, certificates=decode_certificates(etcd.certificate))
            probe = _query_etcd(etcd, caller.clock, probe)
    except ImagegenError as error:
        certificates = find_certificates(error, probe.client_url, caller)
        return replace(probe, error=error, certificates=certificates)
    caller.note_cluster(probe.cluster_id)
    return probe


def _query_etcd(etcd: MemberClient, clock: SystemClock, probe: MemberProbe) -> MemberProbe:
    """Fetch status, response time and member list. Only a failed status request raises an error."""
    status, durations = etcd.fetch_status(), []
    for _ in range(SAMPLES):
        clock.sleep(PAUSE)
        start = clock.now()
        status = etcd.fetch_status()
        durations.append(clock.now() - start)
    # Ignore the slowest response, because a single one is normal on a busy machine.
    probe = replace(probe, status=status, response_seconds=sorted(durations)[-2])
    if status.is_learner:
        return replace(probe, quorum_read=unknown("it is a learner, which does not serve reads"))
    quorum_read, denial = _check_quorum_read(etcd, status)
    if quorum_read.is_good:
        # After a linearizable read, the member has everything that was acknowledged before.
        status, position = _fetch_position(etcd)
        probe = replace(probe, status=status, position=position)
    probe = replace(probe, quorum_read=quorum_read, authentication_error=denial)
    try:
        # Get the member list after the read, because etcd 3.4 may answer with an old list before
        # it.
        return replace(probe, member_list=etcd.list_members().members)
    except DeniedError as error:
        return replace(probe, authentication_error=error)
    except RefusedError, UnreachableError:
        return probe


def _fetch_position(etcd: MemberClient) -> tuple[Status, LogPosition | None]:
    """Return status and log position, once two consecutive answers have the same position.

    etcd reads index and revision one after the other, so a single answer may mix two positions.
    """
    previous = None
    for _ in range(SAMPLES):
        status = etcd.fetch_status()
        position = LogPosition(raft_index=status.raft_applied_index, revision=status.revision)
        if position == previous:
            return status, position
        previous = position
    return status, None


def _check_quorum_read(etcd: MemberClient, status: Status) -> tuple[Fact, DeniedError | None]:
    """Check whether the member serves a read that needs a quorum; return a missing permission."""
    if not status.leader:
        return bad("it has no leader"), None
    try:
        etcd.read_with_quorum()
    except DeniedError as error:
        return good("it has a quorum, but imagegen does not have read permission"), error
    except RefusedError as error:
        return (bad if error.is_temporary else unknown)(error.problems[0].what), None
    except UnreachableError as error:
        reason = f"a read failed: {error.problems[0].what}"
        return (bad if error.cause is Cause.SILENT else unknown)(reason), None
    return good("it serves reads"), None


def get_http_url(expected: ExpectedCluster, probe: MemberProbe) -> str | None:
    """Return the URL of a member's metrics and other HTTP paths, if it has one."""
    return expected.cluster.http_url(probe.member) if probe.member else probe.client_url


def fetch_metrics(
    expected: ExpectedCluster, caller: Caller, clock: Clock, probe: MemberProbe
) -> MemberProbe:
    """Return the probe with the member's metrics; unchanged if they are not available."""
    if not (url := get_http_url(expected, probe)):
        return probe
    try:
        response = caller.fetch(url, "/metrics")
    except ImagegenError:
        return probe
    metrics = parse_metrics(response.body.decode(errors="replace"), response.server_time)
    return replace(probe, clock_skew=_measure_clock_skew(response, clock), metrics=metrics)


def _probe_peer_port(
    expected: ExpectedCluster, caller: Caller, clock: Clock, probe: MemberProbe
) -> MemberProbe:
    peer_caller = create_peer_caller(expected, probe.member, caller) if probe.member else None
    if peer_caller is None or probe.member is None:
        return probe
    url = probe.member.peer_url
    try:
        response = peer_caller.fetch(url, "/members")
        peer = parse_peer_response(response)
    except ImagegenError as error:
        certificates = find_certificates(error, url, caller)
        return replace(probe, peer=PeerProbe(error=error, certificates=certificates))
    skew = None if peer.waiting else _measure_clock_skew(response, clock)
    return replace(probe, peer=peer, clock_skew=skew)


def _measure_clock_skew(response: HttpResponse, clock: Clock) -> timedelta | None:
    return response.server_time - clock() if response.server_time and clock else None


def parse_peer_response(response: HttpResponse) -> PeerProbe:
    """Parse the response to /members at a peer port."""
    content, certificates = response.parsed_json, decode_certificates(response.certificate)
    try:
        if isinstance(content, dict):  # the first-boot program sends an object, etcd a list
            refusal_reason = str(content.get("refused", ""))
            return PeerProbe(
                cluster_id=int(content["cluster_id"], 16),
                waiting=bool(content["waiting"]),
                refusal_reason="".join(filter(str.isprintable, refusal_reason)),
                certificates=certificates,
            )
        # Directly after its start, etcd sends null, because it has not read its log yet.
        members = tuple(
            ListedMember(
                member_id=int(entry["id"]),
                name=str(entry.get("name") or ""),
                peer_urls=tuple(map(str, entry.get("peerURLs") or ())),
                client_urls=tuple(map(str, entry.get("clientURLs") or ())),
                is_learner=entry.get("isLearner") is True,
            )
            for entry in content or ()
        )
        return PeerProbe(cluster_id=response.cluster_id, members=members, certificates=certificates)
    except KeyError, TypeError, ValueError, AttributeError:
        reason = "the response is not a member list"
        raise create_invalid_response_error(response.url, reason, response.certificate) from None


def find_certificates(error: ImagegenError, url: str, caller: Caller) -> Chain:
    """Return the server's certificates after a failed request: from the error, else fetched."""
    if isinstance(error, UnreachableError):
        if error.certificate:
            return decode_certificates(error.certificate)
        if error.cause in (Cause.UNREACHABLE, Cause.CLOSED, Cause.SILENT):
            return ()
    try:
        return fetch_certificates(url, caller.dial, timeout=caller.timeout)
    except OSError:
        return ()
