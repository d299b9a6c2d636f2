"""Compare the time of signing with the members' clocks, which they send in HTTP responses."""

from collections.abc import Collection, Iterator
from datetime import datetime
from functools import partial

from imagegen.base.problems import ImagegenError, Problem
from imagegen.base.timestamps import format_timestamp
from imagegen.client.client import Caller
from imagegen.pki.model import BACKDATED
from imagegen.session.expected import ExpectedCluster


def find_early_signing(
    expected: ExpectedCluster, caller: Caller, now: datetime, names: Collection[str]
) -> Iterator[Problem]:
    """Yield a problem if a certificate signed at ``now`` would not be valid yet for a member.

    Ask the members in ``names``, and ignore those that do not answer.
    """
    cluster = expected.cluster
    urls = {member.name: cluster.http_url(member) for member in cluster.members}
    urls |= {name: old.client_url for name, old in expected.adopted.items()}
    asked = [name for name in urls if name in names]
    tasks = [partial(_fetch_time, caller, urls[name]) for name in asked]
    times = caller.clock.run_concurrently(tasks, within=2 * caller.timeout)
    behind = {
        name: time
        for name, time in zip(asked, times, strict=True)
        if time and time < now - BACKDATED
    }
    if behind:
        earliest = format_timestamp(min(behind.values()))
        yield Problem(
            where=", ".join(behind),
            what=f"would reject new certificates as not yet valid: the time there is {earliest},"
            f" but it is {format_timestamp(now)} on this machine",
            hint="Fix whichever clock is wrong, then run this command again. To issue the"
            f" certificates using the members' time instead, add --now {earliest}",
            kind="clock",
        )


def _fetch_time(caller: Caller, url: str | None) -> datetime | None:
    try:
        return caller.fetch(url, "/version").server_time if url else None
    except ImagegenError:
        return None
