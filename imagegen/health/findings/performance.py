"""Findings about clocks, response times, disks and database sizes that exceed a limit."""

from collections.abc import Iterator

from imagegen.client.messages import Status
from imagegen.etcd.quota import is_lower, read_quota
from imagegen.health.findings.context import (
    RECLAIM,
    Finding,
    FindingContext,
    error,
    format_clock_skew,
    note,
    warning,
)
from imagegen.health.kinds import Kind
from imagegen.health.probe import MemberProbe
from imagegen.pki.model import BACKDATED
from imagegen.session.expected import ExpectedCluster

#: Share of its quota that a database may use without a warning.
NEARLY_FULL = 0.8
#: Seconds that a member may answer later than the fastest member. etcd's own alerts use the same
#: limit for slow communication (etcd-io/etcd, contrib/mixin).
SLOW = 0.15
#: Entries that a member may be behind the leader. Beyond it, etcd sends a whole snapshot.
FAR_BEHIND = 5000
#: Seconds that 99 % of disk operations may take: as etcd recommends (etcd.io, FAQ), and as its
#: alerts allow.
FSYNC, COMMIT = (0.010, 0.5), (0.025, 0.25)


def find_problems(context: FindingContext) -> Iterator[Finding]:
    """Report each limit that a member exceeds."""
    durations = (probe.response_seconds for probe in context.state.own_probes)
    fastest = min((seconds for seconds in durations if seconds is not None), default=0.0)
    for probe in context.state.probes:
        if skew := context.get_clock_skew(probe):
            create = error if abs(skew) >= BACKDATED else warning
            hint = (
                "Synchronise the clocks. A member whose clock is an hour or more behind rejects"
                " new certificates."
            )
            yield create(Kind.CLOCK_SKEW, probe.name, format_clock_skew(skew), hint)
        if probe.status and not context.state.is_foreign(probe):
            yield from _check_size(context, probe, probe.status)
            yield from _check_disk(probe)
            yield from _check_delays(context, probe, probe.status, fastest)


def get_quota(context: FindingContext, probe: MemberProbe) -> int:
    """Return the size limit of a member's database in bytes, or -1 if it has none."""
    settings = context.expected.cluster.settings(probe.member) if probe.member else {}
    return probe.metrics.quota or read_quota(settings)


def has_lower_quota(expected: ExpectedCluster, probe: MemberProbe) -> bool:
    """Tell whether a member runs with a lower quota than the spec gives it."""
    member, quota = probe.member, probe.metrics.quota
    return member is not None and is_lower(quota, read_quota(expected.cluster.settings(member)))


def _check_size(context: FindingContext, probe: MemberProbe, status: Status) -> Iterator[Finding]:
    size, quota = status.db_size, get_quota(context, probe)
    if quota > 0 and size > quota * NEARLY_FULL:
        message = f"its database uses {size / quota:.0%} of the {format_size(quota)} quota"
        hint, step = RECLAIM, "raise etcd.quota in the spec, then run"
        if has_lower_quota(context.expected, probe):
            message, step = f"{message}, which is lower than the spec's", "run"
        # A restart with another quota during an alarm can make the members' data diverge.
        if not context.state.alarms:
            hint += f" Alternatively, {step} `imagegen apply SPEC`."
        yield warning(Kind.DATABASE, probe.name, message, hint)


def _check_disk(probe: MemberProbe) -> Iterator[Finding]:
    for operation, seconds, (recommended, critical) in (
        ("WAL fsync", probe.metrics.fsync, FSYNC),
        ("backend commit", probe.metrics.commit, COMMIT),
    ):
        if seconds is not None and seconds > recommended:
            create, limit = warning if seconds > critical else note, format_duration(recommended)
            message = (
                f"{operation} takes {format_duration(seconds)} (99th percentile since etcd's start)"
            )
            hint = (
                f"Use a faster disk, or a dedicated one. etcd needs a latency of {limit} or less."
            )
            yield create(Kind.SLOW_DISK, probe.name, message, hint)


def _check_delays(
    context: FindingContext, probe: MemberProbe, status: Status, fastest: float
) -> Iterator[Finding]:
    seconds = probe.response_seconds or 0.0
    if seconds - fastest > SLOW:
        shortest = format_duration(fastest)
        message = (
            f"takes {format_duration(seconds)} to respond, compared with {shortest} for the"
            " fastest member"
        )
        hint = "Check whether the machine is overloaded or is being paused by the hypervisor."
        yield warning(Kind.SLOW, probe.name, message, hint)
    behind = context.state.count_entries_behind(status) or 0
    if behind > FAR_BEHIND and not status.is_learner:
        message = f"is {behind:,} entries behind the leader, which has to send it a full snapshot"
        yield warning(Kind.LAG, probe.name, message, "Check its disk and its network.")


def format_duration(seconds: float) -> str:
    """Format a duration in seconds or milliseconds."""
    return f"{seconds:.1f} s" if seconds >= 1 else f"{seconds * 1000:.0f} ms"


def format_size(size: int) -> str:
    """Format a number of bytes in GiB, MiB or KiB."""
    units = {"GiB": 1024**3, "MiB": 1024**2, "KiB": 1024}
    unit = next((unit for unit, factor in units.items() if size >= factor), "KiB")
    amount = size / units[unit]
    return f"{amount:.1f} {unit}" if amount < 10 else f"{amount:.0f} {unit}"
