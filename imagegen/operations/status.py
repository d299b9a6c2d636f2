"""Check the health of a running cluster."""

import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from imagegen.base.problems import ImagegenError, Severity, soften_errors
from imagegen.client.client import Caller, CallerFactory, create_caller
from imagegen.health.anonymous_check import find_open_members
from imagegen.health.authentication_check import (
    find_missing_authentication,
    find_restored_users,
    read_user_step,
)
from imagegen.health.diagnosis import diagnose_members
from imagegen.health.fault_check import check_faults
from imagegen.health.former_members import find_former_members
from imagegen.health.hash_check import HASHED_SIZE, hash_members
from imagegen.health.kinds import Kind
from imagegen.health.machine_check import MachineFacts, check_machines
from imagegen.health.old_store import (
    collect_traces,
    judge_store,
    note_unchecked_store,
)
from imagegen.health.probe import LOOK_AGAIN, MemberProbe, probe_members
from imagegen.health.proof_of_running import save_proof_on_answer
from imagegen.health.rejections import read_rejections
from imagegen.health.report import StatusReport, create_report, save_observation
from imagegen.health.returned_members import list_return_events
from imagegen.health.revocation_check import check_revocation_lists
from imagegen.operations.certs.pending_renewals import PendingRenewals
from imagegen.operations.data.backup import add_backup_ages
from imagegen.operations.data.old_cluster_check import check_not_running
from imagegen.session.expected import ExpectedCluster
from imagegen.session.session import Session
from imagegen.specification.model import Spec
from imagegen.store.renamed import check_not_renamed


def status(
    spec: Spec,
    pki: Path,
    *,
    clock: Callable[[], datetime],
    who: CallerFactory = create_caller,
    hashed_size: float = HASHED_SIZE,
    output: Path = Path("out"),
) -> StatusReport:
    """Query every member and report the health of the cluster. This does not change the cluster.

    ``pki`` is the directory that contains the stores. ``clock`` returns the time, to compare the
    members' clocks with. The members' data is compared if their databases have at most
    ``hashed_size`` bytes. ``output`` is the build's, which shows the certificates that clients
    may have. Like the command, this saves that the cluster has run, and its highest revision.
    """
    session = Session.from_spec(spec, pki, output)
    with save_proof_on_answer(session.store, who) as who:
        check_store_exists(session, who)
        report = check_status(session.expected, clock=clock, who=who)
        report = complete_report(session, report, who, hashed_size)
    with suppress(ImagegenError):  # a busy or read-only store must not hide the report
        save_observation(report, pki)
    return report


def check_store_exists(session: Session, who: CallerFactory) -> None:
    """If the cluster lacks a store, raise an error that says whether its members are running."""
    spec, store = session.spec, session.store
    if store.is_empty:
        check_not_renamed(spec, store)
        check_not_running(spec, store, who(store.path).dial)
        store.load_existing()


def check_status(
    expected: ExpectedCluster, *, clock: Callable[[], datetime], who: CallerFactory = create_caller
) -> StatusReport:
    """Check the status like :func:`status`, for callers that repeat it and load the store once.

    The slow checks are left to :func:`complete_report`.
    """
    caller = who(expected.store_path)
    report = _probe_cluster(expected, clock, who)
    if events := tuple(list_return_events(expected, report.state, report.at)):
        expected = expected.with_events(events)
        report = replace(_probe_cluster(expected, clock, who), unsaved_events=events)
    crl_problems = tuple(check_revocation_lists(expected, report.state, caller.dial, now=report.at))
    state = check_faults(report.state, expected, caller)
    probed_urls = {probe.client_url for probe in state.probes}
    former_probes = find_former_members(expected, caller, skipped=probed_urls)
    open_members = tuple(find_open_members(caller, _list_built_members(report)))
    return replace(
        report,
        state=state,
        open_members=open_members,
        authentication=(
            *find_restored_users(expected),
            *find_missing_authentication(replace(report, state=state), caller),
        ),
        lists=crl_problems,
        former_probes=former_probes,
    )


def excuse_missing_users(report: StatusReport) -> StatusReport:
    """Return the report for `status --wait`, which must not wait for the `auth apply` after it.

    That is the next step after a first boot or a restore by hand, but not after one over SSH.
    """
    expected_kinds = {Kind.AUTHENTICATION_OFF}
    if (step := read_user_step(report.expected)) and step.is_by_hand:
        expected_kinds.add(Kind.USERS_NOT_APPLIED)
    findings = (
        replace(finding, severity=Severity.WARNING) if finding.kind in expected_kinds else finding
        for finding in report.authentication
    )
    return replace(report, authentication=tuple(findings))


def _probe_cluster(
    expected: ExpectedCluster, clock: Callable[[], datetime], who: CallerFactory
) -> StatusReport:
    """Probe the members; a second time if the first answers may be from an election."""
    report = create_report(expected, probe_members(expected, clock=clock, who=who), at=clock())
    state = report.state
    if state.may_be_transient or state.data.is_different or state.broken_links:
        who(expected.store_path).clock.sleep(LOOK_AGAIN)
        return create_report(expected, probe_members(expected, clock=clock, who=who), at=clock())
    return report


def _list_built_members(report: StatusReport) -> list[MemberProbe]:
    """Return the members that accept imagegen's certificate, unless they are adopted."""
    return [probe for probe in report.state.own_probes if probe.name not in report.expected.adopted]


def complete_report(
    session: Session, report: StatusReport, who: CallerFactory, hashed_size: float
) -> StatusReport:
    """Add the checks that are not repeated while waiting: data, machines, clients and backups."""
    caller = who(session.store.path)
    report = replace(report, state=hash_members(report.state, caller, max_size=hashed_size))
    report = add_clients(_add_machines(session, report, caller), session.options.output)
    return add_backup_ages(report, session.loaded.path, os.environ)


def add_first_boots(report: StatusReport, who: CallerFactory) -> StatusReport:
    """If a member does not answer, add each machine's result of first boot to the report."""
    if all(probe.status for probe in report.state.probes):
        return report
    caller = who(report.expected.store_path)
    return replace(report, machines=_ask_machines(report, caller))


def _ask_machines(report: StatusReport, caller: Caller) -> MachineFacts:
    machines = check_machines(report.expected.cluster, report.state, caller)
    diagnoses = diagnose_members(report.expected.cluster, machines.stamps, caller)
    return replace(machines, diagnoses=diagnoses)


def _add_machines(session: Session, report: StatusReport, caller: Caller) -> StatusReport:
    """Return the report with free space, rejected clients, and the changes that the store lacks."""
    expected = report.expected
    machines = _ask_machines(report, caller)
    traces = collect_traces(expected, machines, report.state, caller, report.at)
    stamps = expected.stamps
    with suppress(ImagegenError):  # a damaged file must not hide the report
        stamps = session.known_stamps
    changes = judge_store(expected, stamps, traces)
    if report.state.own_probes and expected.cluster.members and not (changes or machines.stamps):
        changes.append(note_unchecked_store(expected, caller))
    running = {probe.name for probe in report.state.own_probes} & machines.stamps.keys()
    rejections = read_rejections(expected.cluster, running, caller)
    return replace(report, machines=machines, newer_changes=tuple(changes), rejections=rejections)


def add_clients(report: StatusReport, output: Path) -> StatusReport:
    """Add the clients that may lack their renewed certificates to the report, and return it."""
    expected = report.expected
    pending = PendingRenewals(
        spec=expected.cluster.spec, store=expected.history, pki=expected.stored.pki, now=report.at
    )
    # The exit status is about the members, so even an expired certificate is only a warning.
    clients = soften_errors(pending.check_clients(output))
    return replace(report, clients=tuple(clients))
