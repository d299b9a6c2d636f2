"""The report of a status check: the state of a cluster and its members, and all findings."""

from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property, reduce
from pathlib import Path
from typing import Any

from imagegen.base.problems import ImagegenError, Problem, Severity
from imagegen.base.timestamps import format_timestamp
from imagegen.client.errors import Cause, describe_error, get_cause
from imagegen.client.messages import Status
from imagegen.cluster.identity import RecordedMember
from imagegen.etcd.ids import format_id
from imagegen.health.cluster_state import ClusterState
from imagegen.health.findings import (
    adopted,
    authorities,
    certificates,
    connectivity,
    data,
    faults,
    former_members,
    health,
    links,
    membership,
    performance,
    runs,
    trust,
    versions,
)
from imagegen.health.findings.backups import BackupAges, find_backup_problems
from imagegen.health.findings.causes import explain_by_machines
from imagegen.health.findings.context import Finding, FindingContext
from imagegen.health.findings.disks import explain_by_full_disks, find_full_disks
from imagegen.health.findings.first_boot import (
    explain_by_first_boot,
    find_site_problems,
    list_unfinished,
)
from imagegen.health.findings.gone_back import explain_by_lost_changes
from imagegen.health.findings.next_start import find_unsafe_settings
from imagegen.health.findings.old_copy import explain_by_old_store
from imagegen.health.findings.rejected_clients import find_rejected_clients, note_unread_logs
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import MachineFacts
from imagegen.health.probe import MemberProbe
from imagegen.health.rejections import RejectionLog
from imagegen.pki.chain import Chain
from imagegen.session.expected import ExpectedCluster
from imagegen.store.record import ClusterRecord, DataLost, Event, ObservedStatus
from imagegen.store.runs import ObservedRuns, read_runs, read_saved_runs
from imagegen.store.state_files import OBSERVED_RUNS
from imagegen.store.store import Store

#: The modules with the checks, in the order in which their findings are printed.
#: Causes come before their effects: an invalid certificate makes a member unreachable.
CHECKS = (
    *(trust, former_members, authorities, certificates, faults, connectivity, links),
    *(health, data, membership, performance, versions, adopted),
)
#: Values of a member's field ``tls`` in JSON, which is older than ``facts``.
_TLS_FAILURES: dict[Cause | None, str] = {
    Cause.SERVER_CERTIFICATE: "server's fails",
    Cause.CLIENT_CERTIFICATE: "ours refused",
    Cause.DISCONNECTED: "ours refused",
    Cause.NO_TLS: "no TLS",
}


@dataclass(frozen=True, kw_only=True)
class StatusReport(FindingContext):
    """A cluster at the time of a check, with all findings."""

    #: Problems with revocation lists. Finding them requires further connections to the members.
    lists: tuple[Problem, ...] = ()
    #: Members that answer without a certificate, which also takes further connections.
    open_members: tuple[Finding, ...] = ()
    #: How etcd's authentication falls short of the spec.
    authentication: tuple[Finding, ...] = ()
    #: What the repository of the backups shows, if it was read.
    backups: BackupAges | None = None
    #: Clients that may still use an earlier certificate. Finding them requires the build's output.
    clients: tuple[Problem, ...] = ()
    #: What the machines have answered over SSH, and the evidence of a newer copy of the store.
    machines: MachineFacts = field(default_factory=MachineFacts)
    newer_changes: tuple[Problem, ...] = ()
    #: The failed handshakes in the members' logs.
    rejections: RejectionLog = field(default_factory=RejectionLog)
    #: Events that this check has found. ``expected`` has them already, but the store does not.
    unsaved_events: tuple[Event, ...] = ()

    @cached_property
    def _all_findings(self) -> tuple[Finding, ...]:
        """Return each finding once, even if several members report it."""
        findings = [finding for check in CHECKS for finding in check.find_problems(self)]
        findings += self.authentication
        findings = explain_by_old_store(self, self.newer_changes, findings)
        findings = list(explain_by_first_boot(self.state, self.machines, findings))
        findings = list(faults.explain_by_faults(self.state, findings))
        findings = list(explain_by_machines(self, self.machines, findings))
        findings = list(explain_by_full_disks(self.state, self.machines, findings))
        findings = list(explain_by_lost_changes(self, self.machines, self.lists, findings))
        findings += find_site_problems(self.machines)
        findings += find_full_disks(self.state, self.machines)
        findings += find_unsafe_settings(self.expected, self.state, self.machines)
        findings += self.open_members
        findings += find_rejected_clients(
            self.rejections.select_repeated(), self.expected.stored.pki
        )
        findings += note_unread_logs(self.rejections.unread)
        findings += [Finding.from_problem(item, kind=Kind.REVOCATION_LIST) for item in self.lists]
        findings += [
            Finding.from_problem(item, kind=Kind.CERTIFICATE_EXPIRY) for item in self.clients
        ]
        if self.backups and (backup := self.expected.cluster.spec.backup):
            findings += find_backup_problems(
                self.expected.cluster.name, self.backups, backup.interval, self.at
            )
        findings = list(runs.explain_by_runs(self, self.machines, findings))
        return tuple(dict.fromkeys(data.postpone_new_members(self, findings)))

    @property
    def findings(self) -> tuple[Finding, ...]:
        """Return the unfinished runs, then the errors, then the warnings."""
        problems = [item for item in self._all_findings if item.severity is not Severity.NOTE]
        return tuple(
            sorted(
                problems,
                key=lambda item: (
                    item.kind != Kind.UNFINISHED_RUN,
                    item.severity is Severity.WARNING,
                ),
            )
        )

    @property
    def notes(self) -> tuple[Finding, ...]:
        """Return the findings that need no action."""
        return tuple(item for item in self._all_findings if item.severity is Severity.NOTE)

    @property
    def healthy(self) -> bool:
        """Tell whether the cluster has a quorum and there are no errors."""
        return not any(finding.severity is Severity.ERROR for finding in self.findings)

    @property
    def health(self) -> str:
        """Return "healthy" or "not healthy", or "unknown" if imagegen could not look."""
        if self.healthy:
            return "healthy"
        errors = {item.kind for item in self.findings if item.severity is Severity.ERROR}
        if self._lacks_only_routes:
            errors -= {Kind.UNREACHABLE, Kind.QUORUM_UNKNOWN}
        return "unknown" if errors <= {Kind.AUTHENTICATION} else "not healthy"

    @property
    def _lacks_only_routes(self) -> bool:
        """Tell whether all silent members are out of reach, and no other member has lost them."""
        return all(
            get_cause(probe.error) is Cause.UNREACHABLE
            and (not self.state.own_probes or self.state.is_probe_connected(probe))
            for probe in self.state.probes
            if not probe.status
        )

    def state_of(self, probe: MemberProbe) -> str:
        """Return the state of a member in one or two words."""
        facts = self.state.get_facts(probe)
        if probe.peer.waiting or probe.name in list_unfinished(self.state, self.machines):
            return "first boot"
        if self.state.is_foreign(probe):
            return "other cluster"
        if probe.status is None:
            if facts.tls.is_bad:
                return "TLS fails"
            if facts.reached.is_good or probe.peer.certificates:
                return "not serving"
            return "unreachable"
        if probe.status.is_learner:
            return "learner"
        if probe.quorum_read.is_bad:
            return "no quorum"
        return "leader" if probe.status.leader == probe.member_id else "follower"

    def observation(self) -> ObservedStatus | DataLost | None:
        """Return the status to save in the store; None without quorum, or after a data loss."""
        if not self.state.serving or self.expected.data_loss:
            return None
        if loss := health.find_data_loss(self):
            return loss
        members = tuple(
            RecordedMember(name=m.name, peer_url=",".join(m.peer_urls), member_id=m.member_id)
            for m in self.state.members
        )
        counters, cluster_id = self.state.lowest_counters, self.state.cluster_id
        return ObservedStatus(at=self.at, cluster_id=cluster_id, members=members, **counters)

    def to_json(self) -> dict[str, Any]:
        """Return the report for ``--json``, as specified in ``status.schema.json``."""
        state = self.state
        groups = state.data.groups if state.data.is_complete else ()
        return {
            "cluster": self.expected.cluster.name,
            "cluster_id": format_id(state.cluster_id),
            "at": format_timestamp(self.at),
            "healthy": self.healthy,
            "health": self.health,
            "facts": state.facts.to_json(),
            "quorum": {
                "voters": state.voter_count,
                "serving": len(state.serving),
                "needed": state.quorum_size,
                "answering": len({m.member_id for m in state.voters} & state.statuses.keys()),
                "serves": bool(state.serving),
            },
            "data": {
                **data.describe_data(state).to_json(),
                "groups": [sorted(map(state.get_name, group)) for group in groups],
            },
            "highest": {
                "before": self.expected.highest_counters,
                "now": dict(state.highest_counters),
            },
            "members": [self._member_to_json(probe) for probe in state.probes],
            "problems": [finding.to_json() for finding in self.findings],
            "notes": [finding.to_json() for finding in self.notes],
        }

    def _member_to_json(self, probe: MemberProbe) -> dict[str, Any]:
        status, skew = probe.status, probe.clock_skew
        recorded_id, old = (
            self.expected.member_ids.get(probe.name),
            self.expected.adopted.get(probe.name),
        )
        status_fields = self._status_to_json(probe, status) if status else None
        return {
            **self._shortcuts_to_json(probe, status_fields or {}),
            "name": probe.name,
            "in_spec": bool(probe.member or (old and self.expected.cluster.find_successor(old))),
            "adopted": old is not None,
            "client_url": probe.client_url,
            "state": self.state_of(probe),
            "facts": self.state.get_facts(probe).to_json(),
            "trouble": describe_error(probe.error),
            "recorded_id": format_id(recorded_id) if recorded_id else None,
            "cluster_id": format_id(probe.cluster_id) if probe.cluster_id else None,
            "server_certificate_days": count_days_left(probe.certificates, self.at),
            "peer_certificate_days": count_days_left(probe.peer.certificates, self.at),
            "peer_answers": not probe.peer.error,
            "clock_skew": None if skew is None else round(skew.total_seconds()),
            "answer_seconds": probe.response_seconds,
            "fsync_seconds": probe.metrics.fsync,
            "commit_seconds": probe.metrics.commit,
            "status": status_fields,
        }

    def _shortcuts_to_json(self, probe: MemberProbe, status: dict[str, Any]) -> dict[str, Any]:
        """Return the fields that spare scripts a look into `status` and `facts`."""
        listed = self.state.find_listed_member(probe)
        peer_urls = listed.peer_urls if listed else ()
        return {
            "peer_url": probe.member.peer_url if probe.member else ",".join(peer_urls),
            "reachable": self.state.get_facts(probe).reached.is_good,
            "tls": "ok" if status else _TLS_FAILURES.get(get_cause(probe.error), "-"),
            "member_id": None,
            **status,
            **({"serves_reads": probe.quorum_read.is_good} if status else {}),
            "errors": [text.strip() for text in probe.status.errors] if probe.status else [],
        }

    def _status_to_json(self, probe: MemberProbe, status: Status) -> dict[str, Any]:
        return {
            "member_id": format_id(status.member_id),
            "version": status.version,
            "storage_version": status.storage_version or None,
            "downgrade_to": status.downgrade.target if status.downgrade.enabled else None,
            "leader": format_id(status.leader) if status.leader else None,
            "is_learner": status.is_learner,
            "raft_term": status.raft_term,
            "raft_index": status.raft_index,
            "behind": self.state.count_entries_behind(status),
            "revision": status.revision,
            "db_size": status.db_size,
            "db_size_in_use": status.db_size_in_use,
            "quota": performance.get_quota(self, probe),
        }


def count_days_left(chain: Chain, at: datetime) -> int | None:
    """Return the days until the first certificate of a chain expires; None for an empty chain."""
    return (chain[0].not_valid_after_utc - at).days if chain else None


def create_report(
    expected: ExpectedCluster, probes: tuple[MemberProbe, ...], *, at: datetime
) -> StatusReport:
    """Create the report from the answers of the members."""
    state = ClusterState(cluster_id=expected.record.cluster_id, probes=probes)
    return StatusReport(expected=expected, state=state, at=at)


def accept_loss(expected: ExpectedCluster, *, at: datetime) -> ExpectedCluster:
    """Record in the store that the cluster continues without the data that it lost."""
    name = expected.cluster.name
    if expected.data_loss is None:
        hint = "run imagegen status without --accept-loss"
        raise ImagegenError(
            "no data loss has been recorded, so there is nothing to accept", where=name, hint=hint
        )
    store = Store(expected.store_path.parent, name)
    with store.open_locked():
        store.record_event(replace(expected.data_loss, at=at, accepted=True))
        return expected.with_store(store.load_existing())


def save_observation(report: StatusReport, root: Path) -> None:
    """Save the cluster's members and highest counters, if they have changed."""
    store = Store(root, report.expected.cluster.name)
    if (observation := report.observation()) is None:
        return
    # Do not wait long for the store's lock: the next status check saves the same values.
    with store.lock(wait=1.0):
        if (stored := store.load()) is None:
            return
        record = reduce(ClusterRecord.add_event, report.unsaved_events, stored.record)
        # If another command has changed the cluster since the check, the report is out of date.
        if record.changes == report.expected.record.changes:
            for event in (*report.unsaved_events, observation):
                store.observe(event)
            _observe_finished_runs(store, report)


def _observe_finished_runs(store: Store, report: StatusReport) -> None:
    """Save who has finished a run. Nothing else shows this for scripts that were run by hand."""
    unfinished = read_runs(store.path, report.expected.record)
    remaining = runs.confirm_runs(report, report.machines, unfinished)
    if remaining != unfinished:
        observed = ObservedRuns(saved=read_saved_runs(store.path), observed=remaining)
        store.save_state(OBSERVED_RUNS, observed)
