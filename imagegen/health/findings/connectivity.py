"""Findings about what answers at the members' addresses, and about missing permissions."""

from collections.abc import Iterator
from shlex import quote

from imagegen.client.errors import NO_ROUTE_HINT, Cause, DeniedError, describe_error, get_cause
from imagegen.cluster.cluster import Member
from imagegen.cluster.identity import MemberAdopted
from imagegen.documents import guest
from imagegen.etcd.destructive_advice import RESCUE, Advice, Evidence
from imagegen.etcd.ids import compute_cluster_id, compute_member_id, format_id
from imagegen.health.findings.adopted import has_left
from imagegen.health.findings.context import (
    FIX_CERTIFICATE_FIRST,
    HIDDEN_DATA,
    RESTORE_QUORUM_FIRST,
    Finding,
    FindingContext,
    error,
    format_clock_skew,
    note,
    warning,
)
from imagegen.health.findings.first_boot import ASK_FIRST_BOOT
from imagegen.health.kinds import Kind
from imagegen.health.old_store import suggest_leaving_old_cluster
from imagegen.health.probe import MemberProbe
from imagegen.store.former_members import find_generation

CORRECT_SETTINGS = "Run `imagegen apply SPEC`."
#: The cluster ID that etcd computes from the default settings of its package: one member,
#: http://localhost:2380, the default token. Every machine gets the same ID (etcd-io/etcd#8169,
#: #11562).
ACCIDENTAL = 0xCDF818194E3A8C32
#: etcd's default for ETCD_INITIAL_CLUSTER_TOKEN.
DEFAULT_TOKEN = "etcd-cluster"  # noqa: S105  # not a secret: it only makes IDs distinct

#: Parts of the hint for a member that does not answer, which `status --ssh` keeps or replaces.
IF_LOST = "\nIf the machine or its disk is lost, replace the member: "
OTHER_CLUSTER_GUESS = (
    " Compare the cluster ID in its log with this cluster's ID: the member may have been started"
    " with a different cluster token."
)


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report members that do not answer, other members at their addresses, and denied requests."""
    for probe in context.state.probes:
        if context.state.is_foreign(probe):
            yield _explain_foreign_cluster(context, probe)
        elif owner := context.identify_machine(probe):
            yield _report_other_machine(context, probe, owner)
        elif probe.status and probe.member:
            yield from _check_id(context, probe, probe.member)
        elif not probe.status and not _is_expected_elsewhere(context, probe):
            yield from _explain_silence(context, probe)
    yield from _check_permissions(context)


def _report_other_machine(context: FindingContext, probe: MemberProbe, owner: str) -> Finding:
    """Report that the machine of ``owner`` has the address of another member."""
    message = f"the machine at {probe.client_url} presents the certificate of {owner}"
    other = next((other for other in context.state.probes if other.name == owner), None)
    if other and context.identify_machine(other) == probe.name:
        message += f": {probe.name} and {owner} have swapped addresses"
        hint = "Give each machine its original address, then restart etcd on both."
    else:
        hint = f"Check whether {owner}, or a machine built from its seed, has this address."
    return error(Kind.WRONG_MACHINE, probe.name, message, f"{hint} Do not wipe any disks.")


def _is_expected_elsewhere(context: FindingContext, probe: MemberProbe) -> bool:
    """Tell whether the member has left, or has moved in the spec only. Other findings say so."""
    recorded = context.expected.record.current_members.get(probe.name)
    if probe.name in context.expected.adopted:
        return has_left(context, probe.name)
    if not (probe.member and recorded and context.state.members) or probe.peer.is_open:
        return False
    urls = {url for member in context.state.members for url in member.peer_urls}
    return probe.member.peer_url not in urls | {recorded.peer_url}


def _explain_silence(context: FindingContext, probe: MemberProbe) -> Iterator[Finding]:
    name, cause, reason = probe.name, get_cause(probe.error), describe_error(probe.error)
    check_program = f"Check which program is listening at {probe.client_url}."
    if probe.peer.refusal_reason:
        message = f"is not allowed to start: {probe.peer.refusal_reason}"
        hint = _advise_refused_member(context, probe)
        if "without its WAL" in probe.peer.refusal_reason:
            hint = (
                "The member's database may be the only copy of the data, so save it first:"
                f" `{RESCUE.format(name=name)}`. {hint}"
            )
        elif "used to contain data" in probe.peer.refusal_reason:
            hint = f"{HIDDEN_DATA} If the data is lost: {hint}"
        yield error(Kind.REFUSED_START, name, message, hint)
    elif probe.peer.waiting:
        hint = (
            f"{ASK_FIRST_BOOT}The reason is on the member's console, and in {guest.RESULT}. If"
            " running members do not answer each other, check their firewalls and their MTU."
        )
        yield error(Kind.FIRST_BOOT, name, "has not finished its first boot", hint)
    elif isinstance(probe.error, DeniedError) or cause is Cause.SERVER_CERTIFICATE:
        return  # _check_permissions and findings.certificates report these
    elif cause is Cause.INVALID_RESPONSE:
        yield error(Kind.ODD_ANSWER, name, reason, check_program)
    elif cause is Cause.NO_TLS:
        message = f"does not accept TLS connections at {probe.client_url}: {reason}"
        hint = f"{check_program} If it is etcd, correct its settings. {CORRECT_SETTINGS}"
        yield error(Kind.NO_TLS, name, message, hint)
    elif cause in (Cause.CLIENT_CERTIFICATE, Cause.DISCONNECTED):
        verb = "rejects" if cause is Cause.CLIENT_CERTIFICATE else "may reject"
        message = f"{verb} imagegen's client certificate: {reason}"
        yield error(Kind.REFUSED, name, message, _explain_rejection(context, probe))
    else:
        message = f"does not answer at {probe.client_url}: {reason}"
        message += "; its peer port answers" if probe.peer.certificates else ""
        yield error(Kind.UNREACHABLE, name, message, _explain_unreachable(context, probe, cause))


def _advise_refused_member(context: FindingContext, probe: MemberProbe) -> str:
    if replacement := _suggest_replacement(context, probe):
        return f"Replace it: {replacement}"
    if not context.state.serving:
        return RESTORE_QUORUM_FIRST
    if context.state.find_listed_member(probe):
        return "Start the other members first: they need a quorum without this one to replace it"
    return (
        f"{ASK_FIRST_BOOT}The cluster does not list this member as started. If you have replaced"
        " it, boot it with its new seed. Otherwise check that the others have the right data"
    )


def _explain_unreachable(context: FindingContext, probe: MemberProbe, cause: Cause | None) -> str:
    is_connected = context.state.is_probe_connected(probe)
    if context.has_invalid_peer_certificate(probe):
        return FIX_CERTIFICATE_FIRST
    if probe.peer.certificates and cause is Cause.CLOSED:
        hint = (
            "etcd may be using a different client port from the one in the spec. "
            f"{CORRECT_SETTINGS}"
        )
    elif probe.peer.certificates:
        # etcd opens both ports at startup, but serves clients only after it has joined.
        hint = (
            context.explain_peer_rejection(probe)
            or context.advise(Advice.REPLACE_STUCK, probe)
            or _explain_not_joined(context)
        )
    elif is_connected:
        hint = (
            "The other members can reach it. Check the route and firewall rules for its client "
            "port."
        )
    elif old := context.expected.adopted.get(probe.name):
        hint = f"Start etcd on the member's machine.{_suggest_giving_up(context, probe, old)}"
    else:
        is_plain = context.expected.cluster.spec.is_plain
        log = "/var/log/cloud-init-output.log" if is_plain else guest.RESULT
        hint = (
            "On the member, run `systemctl status etcd` and `journalctl --unit=etcd`. If etcd has "
            f"never started there, read {log}."
        )
        if cause is Cause.CLOSED:
            hint = ASK_FIRST_BOOT + hint
            hint += (
                f" Check that this address belongs to {probe.name}'s machine: etcd cannot listen"
                " on an address that its machine does not have."
            )
        if cause is Cause.UNREACHABLE:
            hint = (
                f"If the machine is running, {_suggest_firewall(probe)} Its address may also have"
                f" changed, as after a lost DHCP lease: check its console.\n{hint}"
            )
            if not (context.state.own_probes or context.expected.cluster.spec.ssh.jump_host):
                hint = f"{NO_ROUTE_HINT} {hint}"
        elif cause is Cause.CLOSED and is_connected is None:
            hint += (
                "\nIf etcd is running or first boot is still in progress,"
                f" {_suggest_firewall(probe)}"
            )
    is_replaceable = probe.member and probe.name in context.expected.record.current_members
    replacement = _suggest_replacement(context, probe)
    if replacement and is_replaceable and not is_connected:
        hint += f"{IF_LOST}{replacement}"
    return hint


def _suggest_firewall(probe: MemberProbe) -> str:
    member = probe.member
    ports = f"ports {member.client_port} and {member.peer_port}" if member else "etcd's ports"
    return f"a host or network firewall may be blocking {ports}: see `imagegen docs network`."


def _suggest_giving_up(context: FindingContext, probe: MemberProbe, old: MemberAdopted) -> str:
    """Return how to continue without an adopted member that is lost; else an empty text."""
    evidence = context.state.collect_evidence(context.state.find_listed_member(probe))
    if not {Evidence.GONE, Evidence.OTHERS_SERVE} <= evidence:
        return ""
    successor = context.expected.cluster.find_successor(old)
    command = f"replace SPEC {successor.name}" if successor else f"remove SPEC {quote(old.name)}"
    return (
        " If you cannot bring that machine back, keep its disk and run `imagegen member"
        f" {command}` ({Evidence.OTHERS_SERVE}; {Evidence.GONE})"
    )


def _explain_not_joined(context: FindingContext) -> str:
    if not context.state.serving:
        return "etcd is running there, but does not serve clients until there is a quorum."
    return f"etcd is running there but has not joined the cluster.{OTHER_CLUSTER_GUESS}"


def _suggest_replacement(context: FindingContext, probe: MemberProbe) -> str:
    """Return how to replace a member that is lost; an empty text if that is not certain."""
    if not context.state.serving:
        return ""
    return context.advise(Advice.REPLACE_LEARNER, probe) or context.advise(Advice.REPLACE, probe)


def _explain_rejection(context: FindingContext, probe: MemberProbe) -> str:
    if context.expected.find_client_certificate_faults(context.at):
        return "The client certificate in the store is invalid. Fix that error first."
    if skew := context.get_clock_skew(probe):
        return f"Synchronise the clocks: {format_clock_skew(skew)}"
    return (
        "On the member, check the clock, the CRL and ETCD_TRUSTED_CA_FILE. etcd reads CA files "
        "only at startup."
    )


def _check_permissions(context: FindingContext) -> Iterator[Finding]:
    """Report a missing permission once: users and roles are the same on every member."""
    where = context.expected.cluster.name
    for probe in context.state.probes:
        if isinstance(probe.error, DeniedError):
            [problem] = probe.error.problems
            message, hint = problem.what, problem.hint
            # Most etcd versions report their status to every user.
            if "permission denied" in probe.error.message:
                version = f" ({probe.metrics.version})" if probe.metrics.version else ""
                message = (
                    f"reading the status requires the root role on this etcd version{version}:"
                    f" {message}"
                )
                hint = (
                    "Run `imagegen status SPEC --user root`. Or use `imagegen upgrade SPEC` to"
                    " install an etcd version that does not require this role."
                )
            yield error(Kind.AUTHENTICATION, where, message, hint)
            return
    for probe in context.state.probes:
        if probe.authentication_error:
            [problem] = probe.authentication_error.problems
            hint = f"Membership changes and snapshots will also be denied. {problem.hint}"
            yield note(Kind.AUTHENTICATION, where, problem.what, hint)
            return


def _explain_foreign_cluster(context: FindingContext, probe: MemberProbe) -> Finding:
    """Explain which other cluster the member may belong to, and what to do about it."""
    name, foreign_id, record = probe.name, format_id(probe.cluster_id), context.expected.record
    replacement = (
        "Keep the machine's data directory until you are sure that the other cluster does not"
        " need it."
    )
    if advice := context.advise(Advice.REPLACE, probe, Evidence.OTHER_CLUSTER):
        replacement = f"If the data on that machine is not needed, stop etcd there and {advice}"
    if probe.cluster_id == ACCIDENTAL:
        message = (
            f"has been running its own cluster ({foreign_id}) ever since the etcd package was"
            " installed"
        )
        return error(Kind.ACCIDENTAL_CLUSTER, name, message, replacement)
    urls = {url for member in probe.known_members for url in member.peer_urls}
    recorded = (*record.members, *record.current_members.values())
    expected_urls = {member.peer_url for member in recorded}
    expected_urls |= {member.peer_url for member in context.expected.cluster.members}
    if (urls and urls <= expected_urls) or probe.peer.waiting:
        ids = [compute_member_id(entry.peer_urls, DEFAULT_TOKEN) for entry in probe.known_members]
        is_default = compute_cluster_id(ids) == probe.cluster_id
        token = (
            f"etcd's default token, {DEFAULT_TOKEN}" if is_default else "a different cluster token"
        )
        message = (
            f"belongs to cluster {foreign_id} instead of {format_id(record.cluster_id)}: it was "
            f"bootstrapped with {token}"
        )
        hint = replacement
        earlier = find_generation(context.expected.history, probe.cluster_id)
        has_run_here = context.state.find_listed_member(probe) is not None
        if probe.peer.waiting:
            hint = (
                "etcd is not running there. Boot the machine with this cluster's seed. If it"
                " ignores that seed, `imagegen status SPEC --ssh` shows why."
            )
        elif earlier and not has_run_here:
            hint = suggest_leaving_old_cluster(record, earlier[0], name)
        return error(Kind.WRONG_TOKEN, name, message, hint)
    peer_urls = ", ".join(sorted(urls)) or "peer URLs unknown"
    message = f"the etcd at this address belongs to a different cluster, {foreign_id} ({peer_urls})"
    hint = f"Correct {probe.client_url} in the spec, or the machine's address. {replacement}"
    return error(Kind.FOREIGN_CLUSTER, name, message, hint)


def _check_id(context: FindingContext, probe: MemberProbe, specified: Member) -> Iterator[Finding]:
    member_id, recorded_id = probe.member_id, context.expected.member_ids.get(probe.name)
    if member_id == recorded_id:
        return
    member = next((m for m in context.state.members if m.member_id == member_id), None)
    if member and member.name == probe.name and specified.peer_url in member.peer_urls:
        message = f"has a new ID ({format_id(member_id)}): it was removed and re-added"
        if recorded_id:
            message += f" after the store recorded its old ID ({format_id(recorded_id)})"
        hint = "No action is needed: the store now records the new ID."
        yield warning(Kind.MEMBER_ID, probe.name, message, hint)
        return
    if member and member.name not in {m.name for m in context.expected.cluster.members}:
        return  # The spec has renamed this member, which findings.membership reports.
    message = f"answers as member {format_id(member_id)}"
    if name := context.member_names.get(member_id):
        message += f", which is {name}"
    message += f", instead of {format_id(recorded_id)}" if recorded_id else ""
    hint = f"Check which machine answers at {probe.client_url}."
    yield error(Kind.MEMBER_ID, probe.name, message, hint)
