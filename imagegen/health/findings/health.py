"""Findings about quorum, alarms and lost data."""

from collections.abc import Iterator

from imagegen.base.wording import format_count
from imagegen.client.errors import Cause, DeniedError, get_cause
from imagegen.client.messages import ListedMember
from imagegen.etcd.advisories import ALARMS_SKIP_CHECKS
from imagegen.etcd.destructive_advice import Advice, Evidence, give_advice, suggest_move
from imagegen.etcd.ids import format_id
from imagegen.etcd.versions import Version
from imagegen.health.findings.context import (
    FIX_CERTIFICATE_FIRST,
    RECLAIM,
    Finding,
    FindingContext,
    error,
    warning,
)
from imagegen.health.findings.data import describe_data
from imagegen.health.findings.membership import suggest_first_start
from imagegen.health.findings.next_start import CHANGED_DIRECTORY
from imagegen.health.kinds import Kind
from imagegen.health.survivor_advice import explain_survivors, suggest_saving_survivors
from imagegen.store.record import DataLost

WRITES_REJECTED = "the cluster rejects writes until the alarm is disarmed"
START_MEMBERS = "Start the members that are down. They keep their data and rejoin the cluster."
CHECK_LINKS = (
    "If there is still no quorum, check that the members can reach each other's peer ports, also"
    " with packets as large as their MTU. Each member must connect from an address in its"
    " certificate. If the members' addresses have changed, put the new ones in the spec, and check"
    " the status again."
)
_ALARM_KINDS = {"CORRUPT": Kind.ALARM_CORRUPT, "NOSPACE": Kind.ALARM_NOSPACE}


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report alarms, a missing quorum, split brain and lost data."""
    yield from _list_alarms(context)
    # If etcd denies its status, findings.connectivity explains why the quorum is unknown.
    is_denied = any(isinstance(probe.error, DeniedError) for probe in context.state.probes)
    if context.state.facts.quorum.is_good:
        yield from _find_separate_members(context)
        yield from _report_data_loss(context)
    elif context.state.facts.quorum.is_bad or not is_denied:
        yield _explain_missing_quorum(context)


def _list_alarms(context: FindingContext) -> Iterator[Finding]:
    """Report the alarms and errors in the status of members, which is available without quorum."""
    for member_id, alarms in context.state.alarms.items():
        name = context.member_names.get(member_id) or format_id(member_id)
        name = name if member_id else context.expected.cluster.name
        for alarm in alarms:
            reason, hint = "this alarm is active", "see etcd's documentation of this alarm"
            if alarm == "NOSPACE":
                reason = f"its database has reached its quota, and {WRITES_REJECTED}"
                hint = (
                    f"{RECLAIM} The command also disarms the alarm. Do not restart members or "
                    "raise etcd.quota until it has finished."
                )
                if context.state.facts.authentication.is_bad:
                    hint += (
                        " When you run the command, use --user to log in as a user with the root"
                        " role."
                    )
            elif alarm == "CORRUPT":
                reason, hint = _explain_corruption(context, member_id, name)
            message = f"{alarm}: {reason}{_warn_of_missing_checks(context)}"
            kind = _ALARM_KINDS.get(alarm, f"alarm-{alarm.lower()}")  # a later etcd may have more
            yield Finding(kind=str(kind), where=name, what=message, hint=hint)
    for member_id, status in context.state.statuses.items():
        for text in status.errors:
            # Other findings already report alarms and a missing leader.
            if "alarm:" not in text and "no leader" not in text:
                hint = "run `journalctl --unit=etcd` on the member"
                name = context.state.get_name(member_id)
                yield error(Kind.ETCD_ERROR, name, f"etcd reports an error: {text}", hint)


def _warn_of_missing_checks(context: FindingContext) -> str:
    """Return a warning if this etcd does not check permissions while an alarm is active."""
    affected = [v for v in context.versions.values() if ALARMS_SKIP_CHECKS.affects(v, ())]
    if not affected:
        return ""
    is_enabled = context.state.facts.authentication.is_bad
    condition = "Authentication is enabled, but" if is_enabled else "If authentication is enabled,"
    return (
        f". {condition} etcd {min(affected)} does not check permissions while the alarm is active, "
        "and restarting a member can make the members' data diverge"
    )


def _explain_corruption(context: FindingContext, member_id: int, name: str) -> tuple[str, str]:
    """Return the reason and the hint for a CORRUPT alarm, which remains after all repairs.

    An alarm for member 0 may concern any member.
    """
    state, disarm = context.state, context.format_etcdctl("alarm disarm")
    if state.data.is_different:
        # etcd compares only with the leader, so its alarm may name the wrong member.
        hint = "First fix the `data-differs` error, then disarm the alarm."
        return f"the members have different data, and {WRITES_REJECTED}", hint
    started = [member for member in state.voters if member.client_urls]
    if describe_data(state).is_good and len(state.serving) == len(started):
        return f"the members have the same key-value data, but {WRITES_REJECTED}", disarm
    members = [member for member in state.members if member_id in (0, member.member_id)]
    if member_id and not members and state.serving:
        return f"this member was removed, but {WRITES_REJECTED}", disarm
    evidence = [state.collect_evidence(member) for member in members]
    hint = give_advice(
        Advice.REPLACE_CORRUPT,
        frozenset.intersection(*evidence) if evidence else (),
        name=name if member_id else "NAME",
        id=format_id(member_id) if member_id else "ID",
        otherwise="compare the members' data first: `imagegen status SPEC --compare-data`",
    )
    reason = "its data differs from the other members' data"
    if not member_id:
        reason = "the members have different data, and etcd does not report which member is corrupt"
    hint = f"{hint}. After replacing the corrupt member, disarm the alarm: {disarm}"
    return f"{reason}; {WRITES_REJECTED}", hint


def _explain_missing_quorum(context: FindingContext) -> Finding:
    quorum, where = context.state.facts.quorum, context.expected.cluster.name
    size, voters = context.state.quorum_size, format_count(context.state.voter_count, "member")
    required = f"{size} of {voters} {'is' if size == 1 else 'are'} required"
    hint = _suggest_quorum(context)
    if not quorum.is_bad:
        message = f"quorum is unknown: {quorum.why}; {required}"
        return error(Kind.QUORUM_UNKNOWN, where, message, hint)
    return error(Kind.NO_QUORUM, where, f"has no quorum: {quorum.why}; {required}", hint)


def _suggest_quorum(context: FindingContext) -> str:
    """Return how to get a quorum back, or else how to reach the data."""
    state, expected = context.state, context.expected
    if len(expected.moved_names) > 1:
        return suggest_move(expected.moved_names, expected.record.current_members)
    if state.facts.quorum.is_bad:
        if state.has_too_few_disks and (survivors := suggest_saving_survivors(state)):
            return give_advice(Advice.INHERIT, {Evidence.MOST_EMPTY}, survivors=survivors)
        if voter := state.awaited_voter:
            return _explain_awaited_voter(context, voter)
        if state.newest_member and _needs_new_voter(context):
            return (
                "Quorum depends on a member that has never started, but that member cannot start"
                f" without a quorum. To recover, {explain_survivors(state)}"
            )
    if any(map(context.has_invalid_peer_certificate, state.probes)):
        return FIX_CERTIFICATE_FIRST
    running = [*state.own_probes, *filter(state.has_not_joined, state.probes)]
    panic = _explain_repeated_panic(context)
    if len(running) >= state.quorum_size:
        wait = "Wait for an election: imagegen status SPEC --wait 30s."
        return f"{panic} Otherwise: {wait} {CHECK_LINKS}" if panic else f"{wait} {CHECK_LINKS}"
    down = (Cause.UNREACHABLE, Cause.CLOSED, Cause.SILENT)
    if not any(get_cause(probe.error) in down for probe in state.probes):
        return "Fix the other errors, then check again: imagegen status SPEC --wait 30s"
    hints = [START_MEMBERS, panic]
    if running or any(get_cause(probe.error) is Cause.SILENT for probe in state.probes):
        hints.append(f"If their disks are lost, {explain_survivors(state)}")
    else:
        hints.append(
            "If etcd keeps failing to start, `journalctl --unit=etcd` shows the reason. If its "
            "data is damaged, run `imagegen snapshot rescue` for each member, and see `imagegen "
            "docs restore`."
        )
        if not state.facts.quorum.is_bad:
            hints.append("Fix the other errors, then check again: imagegen status SPEC --wait 30s")
    return " ".join(filter(None, hints))


def _explain_awaited_voter(context: FindingContext, voter: ListedMember) -> str:
    """Return how to start the second member of a cluster that had only one member."""
    names = {member.peer_url: member.name for member in context.expected.cluster.members}
    name = next((names[url] for url in voter.peer_urls if url in names), "")
    step = suggest_first_start(context, name or "NAME", voter)
    step = step if name else f"add it to the spec, then {step}"
    return (
        f"There will be no quorum until the new member at {', '.join(voter.peer_urls)} starts."
        f" Next step: {step}"
    )


def _needs_new_voter(context: FindingContext) -> bool:
    """Tell whether the quorum needs new members that etcdctl added with a vote.

    The original members of a cluster do not need a quorum for their first start.
    """
    known_ids = {member.member_id for member in context.expected.record.current_members.values()}
    old = [m for m in context.state.voters if m.client_urls or m.member_id in known_ids]
    return len(old) < context.state.quorum_size


def _explain_repeated_panic(context: FindingContext) -> str:
    """Return what to do if the members may panic because one of them has a newer log.

    Since 3.6, the leader panics if another member has more committed entries. That member never
    joins. systemd restarts the others, so each is down, starting or without a leader.
    """
    state = context.state
    version = max(context.versions.values(), default=context.expected.cluster.spec.etcd_version)
    waiting = [probe.name for probe in state.probes if state.has_not_joined(probe)]
    if version < Version(3, 6) or not waiting:
        return ""
    if len(waiting) == 1:
        return f"{give_advice(Advice.STOP_NEWER, {Evidence.ALONE}, name=waiting[0])}."
    return f"{give_advice(Advice.STOP_NEWEST, {Evidence.NO_LEADER}, name='NAME')}."


def _find_separate_members(context: FindingContext) -> Iterator[Finding]:
    for probe in context.state.own_probes:
        if context.state.is_split_off(probe):
            message = (
                "split brain: this member and the others are running as two separate clusters"
                " with the same ID; ETCD_FORCE_NEW_CLUSTER can cause this"
            )
            hint = context.advise(Advice.REUNITE, probe)
            hint = hint or "Stop all clients, then decide which data to keep."
            yield error(Kind.SPLIT, probe.name, message, hint)
        elif probe.quorum_read.is_bad:
            message = f"is not serving reads ({probe.quorum_read.why}), although other members are"
            hint = (
                "It cannot reach the others, or its disk has stalled. On the member, check why:"
                " journalctl --unit=etcd"
            )
            if any(probe.member_id in link for link in context.state.broken_links):
                hint = "Fix the `link` error first."
            hint = context.explain_peer_rejection(probe) or hint
            if context.has_invalid_peer_certificate(probe):
                hint = FIX_CERTIFICATE_FIRST
            yield error(Kind.CUT_OFF, probe.name, message, hint)


def find_data_loss(context: FindingContext) -> DataLost | None:
    """Return the recorded loss of acknowledged writes, or a new loss if the counters decreased."""
    highest, current = context.expected.highest_counters, context.state.highest_counters
    is_behind = any(current[name] < highest[name] for name in ("revision", "raft_index"))
    if context.expected.data_loss or not is_behind:
        return context.expected.data_loss
    return DataLost(at=context.at, revision=highest["revision"], raft_index=highest["raft_index"])


def _report_data_loss(context: FindingContext) -> Iterator[Finding]:
    """Report a data loss as an error. If it was accepted, warn until the next saved status."""
    where, events = context.expected.cluster.name, context.expected.record.events
    restore = give_advice(Advice.RESTORE, {Evidence.DATA_WENT_BACK})
    if loss := find_data_loss(context):
        message = (
            f"has lost data: it had reached revision {loss.revision} and raft index"
            f" {loss.raft_index}, but later reverted to an older state (detected on"
            f" {loss.at:%Y-%m-%d})"
        )
        hint = (
            f"If ETCD_DATA_DIR was changed on the members, {CHANGED_DIRECTORY}. If not, {restore}."
            " To continue without the lost data, such as after a trial: imagegen status SPEC"
            " --accept-loss"
        )
        yield error(Kind.DATA_LOST, where, message, hint)
    elif events and isinstance(accepted := events[-1], DataLost):
        message = (
            f"lost data after reaching revision {accepted.revision} and raft "
            f"index {accepted.raft_index}; this loss was accepted on {accepted.at:%Y-%m-%d}"
        )
        yield warning(Kind.DATA_LOST, where, message, f"To restore the data after all: {restore}")
