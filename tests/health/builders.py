"""Build what the members of a cluster answer, without running etcd."""

from collections.abc import Iterable
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

from imagegen.client.errors import Cause, UnreachableError
from imagegen.client.messages import Header, ListedMember, Status
from imagegen.health.cluster_state import ClusterState
from imagegen.health.facts import bad, good
from imagegen.health.faults import Faults
from imagegen.health.findings.context import Finding
from imagegen.health.metrics import MemberMetrics
from imagegen.health.probe import MemberProbe, PeerProbe
from imagegen.health.report import StatusReport
from imagegen.pki.issue import issue_pki
from imagegen.pki.pem import parse_certificates
from imagegen.session.expected import ExpectedCluster
from imagegen.store.identity import build_record
from imagegen.store.record import Event, event_json
from imagegen.store.store import StoreContents
from tests.conftest import NOW, make_cluster

SPEC = """
cluster: made
members:
  - {name: a, address: 192.0.2.11}
  - {name: b, address: 192.0.2.12}
  - {name: c, address: 192.0.2.13}
"""
#: The ID of another cluster.
FOREIGN_ID = 0xF0F0


@cache
def _issue_pki() -> Any:
    return issue_pki(make_cluster(SPEC), stored=None, now=NOW).pki


def build_cluster(*events: Event, spec: str = SPEC) -> ExpectedCluster:
    """Build the cluster of a spec, bootstrapped with the three members above, after some events."""
    record = replace(build_record(make_cluster(SPEC)), observed=tuple(map(event_json, events)))
    stored = StoreContents(record=record, pki=_issue_pki(), warnings=())
    return ExpectedCluster(cluster=make_cluster(spec), stored=stored, store_path=Path("pki/made"))


def get_ids() -> dict[str, int]:
    return {member.name: member.member_id for member in make_cluster(SPEC).members}


def build_entry(name: str, /, **changes: Any) -> ListedMember:
    """Build a member as the cluster lists it."""
    url = f"https://192.0.2.{ord(name) - 86}"
    defaults = {
        "member_id": get_ids().get(name, ord(name)),
        "name": name,
        "peer_urls": (f"{url}:2380",),
        "client_urls": (f"{url}:2379",),
    }
    return ListedMember(**(defaults | changes))


def build_status(name: str, **changes: Any) -> Status:
    """Build the status of a healthy member; a is the leader."""
    cluster = make_cluster(SPEC)
    header = Header(
        cluster_id=changes.pop("cluster_id", cluster.cluster_id),
        member_id=changes.pop("member_id", get_ids().get(name, ord(name))),
        revision=changes.pop("revision", 100),
    )
    defaults = {"version": "3.5.33", "leader": get_ids()["a"], "raft_index": 1000, "raft_term": 3}
    return Status(header=header, **(defaults | changes))


def answering(name: str, /, *listed: ListedMember, **changes: Any) -> MemberProbe:
    """Build the answers of a member, healthy except for the changes."""
    members = {member.name: member for member in make_cluster(SPEC).members}
    credentials = _issue_pki().members[name]
    defaults = {
        "name": name,
        "client_url": members[name].client_url,
        "member": members[name],
        "status": build_status(name),
        "quorum_read": good("it serves reads"),
        "member_list": listed or tuple(map(build_entry, "abc")),
        "response_seconds": 0.01,
        "certificates": parse_certificates(credentials.server.certificate_pem),
        "peer": PeerProbe(certificates=parse_certificates(credentials.peer.certificate_pem)),
    }
    return MemberProbe(**(defaults | changes))


def silent(name: str, cause: Cause = Cause.CLOSED, why: str = "Connection refused") -> MemberProbe:
    """Build the probe of a member that does not answer."""
    error = UnreachableError(why, where=f"https://{name}", cause=cause)
    member = next(m for m in make_cluster(SPEC).members if m.name == name)
    return MemberProbe(name=name, client_url=member.client_url, member=member, error=error)


def not_joined(name: str) -> MemberProbe:
    """Build the probe of a member whose etcd is running, but does not serve clients yet."""
    return replace(silent(name, Cause.SILENT, "no answer"), peer=answering(name).peer)


def build_state(*probes: MemberProbe) -> ClusterState:
    return ClusterState(cluster_id=make_cluster(SPEC).cluster_id, probes=probes)


def build_report(*probes: MemberProbe, cluster: ExpectedCluster | None = None) -> StatusReport:
    """Build the report from these answers; by default from three healthy members."""
    state = build_state(*(probes or map(answering, "abc")))
    return StatusReport(expected=cluster or build_cluster(), state=state, at=NOW)


def get_kinds(findings: Iterable[Finding]) -> set[str]:
    return {finding.kind for finding in findings}


def get_finding(report: StatusReport, kind: str) -> Finding:
    """Return the only finding of a kind."""
    [finding] = [item for item in (*report.findings, *report.notes) if item.kind == kind]
    return finding


def build_view(size, links=(), *, leader=1, crashing=(), dead=(), hidden=(), cut_off=(), **more):
    """Build members 1 to ``size``. Only this machine cannot reach the ``hidden`` ones."""
    ids = range(1, size + 1)
    listed = tuple(
        ListedMember(member_id=n, name=f"m{n}", peer_urls=(f"p{n}",), client_urls=(f"c{n}",))
        for n in ids
    )

    def probe(n: int) -> MemberProbe:
        empty = MemberProbe(name=f"m{n}", client_url=f"c{n}")
        if n in (*dead, *hidden):
            return replace(empty, error=UnreachableError("refused", where="", cause=Cause.CLOSED))
        return replace(
            empty,
            status=build_status("a", member_id=n, leader=0 if n in cut_off else leader),
            quorum_read=bad("it has no leader") if n in cut_off else good("it serves reads"),
            member_list=listed,
            metrics=MemberMetrics(peers={other: other not in dead for other in ids}),
        )

    faults = Faults(lost_links=frozenset(links), crashes=dict.fromkeys(crashing, 4), **more)
    return replace(build_state(*map(probe, ids)), failing_links=faults.links, faults=faults)
