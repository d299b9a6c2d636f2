"""Keep a restore from giving Patroni an outdated leader, which would cost PostgreSQL rows."""

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from imagegen.base.problems import ImagegenError, Problem
from imagegen.client import messages
from imagegen.client.client import PATIENCE, Caller, MemberClient
from imagegen.etcd.patroni import NAMESPACE, PatroniKeys
from imagegen.operations.data.running_clusters import RunningCluster
from imagegen.rollout.runner import Rollout

#: The longest wait for the leases of a stopped Patroni, whose default lifetime is 30 seconds.
LONGEST_WAIT = 120
_STEPS = "See `imagegen docs other-restores patroni`"


def is_patroni_stopped(
    caller: Caller,
    clusters: Sequence[RunningCluster],
    scopes: Collection[bytes],
    say: Callable[[str], object],
) -> bool:
    """Tell whether etcd shows that no Patroni is running. Raise an error if it shows one.

    Only a cluster that commits writes can show either: Patroni cannot renew its leases otherwise.
    """
    for data in (cluster.data for cluster in clusters):
        if data and data.commits_writes:
            try:
                with caller.connect(data.url) as etcd:
                    key = _find_renewed_key(etcd, caller, _read_leases(etcd, scopes), say)
            except ImagegenError, TimeoutError:
                return False
            if key is None:
                return True
            raise ImagegenError(
                f"Patroni is running: it renews the lease of {format_keys([key])}. After a restore,"
                " a replica could promote itself, and PostgreSQL could lose committed rows",
                hint=f"Nothing has changed. Stop Patroni on all nodes, the primary last. {_STEPS}",
                kind="patroni-running",
            )
    return False


def format_keys(keys: Iterable[bytes]) -> str:
    """Return keys as a list for people."""
    return ", ".join(key.decode(errors="backslashreplace") for key in keys)


def _read_leases(etcd: MemberClient, scopes: Collection[bytes]) -> dict[int, bytes]:
    """Return a key for each of Patroni's leases, in these scopes and in the default namespace."""
    names = (item.key for item in etcd.read_prefix(NAMESPACE, keys_only=True))
    folders = {name.rpartition(b"/members/")[0] + b"/" for name in names if b"/members/" in name}
    keys, leases = PatroniKeys(), {}
    for scope in sorted({*scopes, *folders}):
        for item in etcd.read_prefix(scope, keys_only=False):
            keys.see(item.key, item.value)
            leases[item.key] = item.lease
    return {leases[key]: key for key in keys.list_node_keys() if leases[key]}


def _find_renewed_key(
    etcd: MemberClient, caller: Caller, leases: Mapping[int, bytes], say: Callable[[str], object]
) -> bytes | None:
    """Wait until a lease is renewed, or all have expired. A stopped Patroni leaves its lease.

    Raises:
        TimeoutError: neither has happened.
    """
    if leases:
        say("waiting for Patroni's leases, which expire if it has stopped")
    deadline, remaining = caller.clock.now() + LONGEST_WAIT, dict.fromkeys(leases, math.inf)
    while remaining:
        for lease, before in list(remaining.items()):
            time = etcd.call(messages.LEASE_TIME, messages.Lease(lease=lease))
            if not time.granted:
                del remaining[lease]
            elif time.remaining > before:
                return leases[lease]
            else:
                remaining[lease] = time.remaining
        if caller.clock.now() > deadline:
            raise TimeoutError
        caller.clock.sleep(0.5)
    return None


class KeyRemoval:
    """Deletes the restored keys of Patroni's nodes.

    A key that has changed since ``revision`` stays, so a continued restore does no harm.
    """

    def __init__(
        self, rollout: Rollout, keys: Sequence[bytes], revision: int, say: Callable[[str], object]
    ) -> None:
        self._rollout, self._keys, self._revision, self._say = rollout, keys, revision, say

    def take(self) -> Iterable[Problem]:
        """Delete the keys."""
        rollout = self._rollout
        caller = replace(rollout.who(rollout.expected.store_path), timeout=PATIENCE)
        with caller.connect(rollout.probe().choose_member_url()) as etcd:
            for key in self._keys:
                etcd.delete_unless_changed(key, self._revision)
        self._say("deleted the restored keys of Patroni's nodes")
        return ()

    def describe_failure(self, cause: Problem) -> Problem:
        """Return the error for keys that remain."""
        return Problem(
            where=self._rollout.expected.cluster.name,
            what=f"the restored cluster still has Patroni's outdated keys: {cause.what}",
            hint=f"Do not start Patroni before you have deleted them by hand. {_STEPS}",
            kind="patroni-keys",
        )
