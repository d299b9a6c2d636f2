"""Find out which clusters the machines of a spec are running, and what data these have."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from imagegen.base.problems import ImagegenError, raise_errors
from imagegen.base.values import frozen
from imagegen.client import messages
from imagegen.client.client import Caller, CallerFactory
from imagegen.health.cluster_state import ClusterState
from imagegen.health.old_store import find_members_with_replaced_cas
from imagegen.health.probe import MemberProbe, probe_members
from imagegen.pki.pem import parse_certificates
from imagegen.session.expected import ExpectedCluster
from imagegen.session.session import Session


@frozen
class RunningData:
    """The data of the member that has the highest revision in its cluster."""

    url: str
    revision: int
    size: int
    #: None if imagegen may not count them.
    keys: int | None
    has_quorum: bool = False
    #: Whether the cluster has a quorum and no alarm, and whether it is seen to have authentication.
    commits_writes: bool = False
    has_authentication: bool = False


@frozen
class RunningCluster:
    """A cluster that runs on at least one of the machines."""

    cluster_id: str
    #: The machines that answer with this ID, and the members that the cluster lists.
    machines: tuple[str, ...]
    members: tuple[str, ...]
    #: None if only peer ports answer, as after a start without a quorum.
    data: RunningData | None


def find_running_clusters(session: Session, who: CallerFactory) -> tuple[RunningCluster, ...]:
    """Ask the machines, and return their clusters, the one with the most machines first.

    Refuse machines whose CAs the store has replaced. They keep their certificates, so imagegen
    could neither save their data nor reach them afterwards.
    """
    if session.stored.pki.client is None:
        return ()
    expected = session.expected
    probes = probe_members(expected, who=who)
    caller = who(expected.store_path)
    raise_errors(find_members_with_replaced_cas(expected, _add_stopped(expected, probes, caller)))
    groups = ClusterState(cluster_id=expected.record.cluster_id, probes=probes).group_by_cluster()
    return tuple(_describe(cluster_id, group, caller) for cluster_id, group in groups.items())


def _add_stopped(
    expected: ExpectedCluster, probes: Sequence[MemberProbe], caller: Caller
) -> Iterator[MemberProbe]:
    """Yield the probes. Until the cluster has run, read a stopped member's certificate over SSH."""
    texts: Mapping[str, str] = {}
    if caller.run_on_members and not expected.record.had_quorum:
        read = ("sh", "-c", 'cat "$1"', "sh", expected.cluster.credential_paths.server)
        texts = caller.run_on_members([p.name for p in probes if not p.certificates], read)
    for probe in probes:
        with suppress(KeyError, ValueError):
            probe = replace(probe, certificates=tuple(parse_certificates(texts[probe.name])))
        yield probe


def _describe(cluster_id: str, probes: Sequence[MemberProbe], caller: Caller) -> RunningCluster:
    machines = tuple(probe.name for probe in probes)
    listed = {member.name for probe in probes for member in probe.known_members}
    return RunningCluster(
        cluster_id=cluster_id,
        machines=machines,
        members=tuple(sorted(listed or machines)),
        data=_read_newest_data(probes, caller),
    )


def _read_newest_data(probes: Sequence[MemberProbe], caller: Caller) -> RunningData | None:
    statuses = {probe.client_url: probe.status for probe in probes if probe.status}
    if not statuses:
        return None
    url, status = max(statuses.items(), key=lambda item: item[1].revision)
    has_quorum = any(probe.quorum_read.is_good for probe in probes)
    keys, has_authentication = None, False
    with suppress(ImagegenError), caller.connect(url) as etcd:
        keys = etcd.count_keys()
        if has_quorum:
            has_authentication = etcd.call(messages.AUTH_STATUS, messages.EmptyMessage()).enabled
    return RunningData(
        url=url,
        revision=status.revision,
        size=status.db_size,
        keys=keys,
        has_quorum=has_quorum,
        commits_writes=has_quorum and not status.errors,
        has_authentication=has_authentication,
    )
