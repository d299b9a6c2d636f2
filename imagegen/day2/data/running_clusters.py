"""Find out which clusters the machines of a spec are running, and what data these have."""

from collections.abc import Sequence
from contextlib import suppress

from imagegen.base.problems import ImagegenError
from imagegen.base.values import frozen
from imagegen.live import messages
from imagegen.live.client import Caller, CallerFactory
from imagegen.live.cluster_state import ClusterState
from imagegen.live.expected import ExpectedCluster
from imagegen.live.probe import MemberProbe, probe_members
from imagegen.output.session import Session


@frozen
class RunningData:
    """The data of the member that has the highest revision in its cluster."""

    url: str
    revision: int
    size: int
    #: None if imagegen may not count them.
    keys: int | None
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
    """Ask the machines, and return their clusters, the one with the most machines first."""
    if session.stored.pki.client is None:
        return ()
    expected = ExpectedCluster.from_stored(session.spec, session.stored, session.store.path)
    probes = probe_members(expected, who=who)
    groups = ClusterState(cluster_id=expected.record.cluster_id, probes=probes).group_by_cluster()
    caller = who(expected.store_path)
    return tuple(_describe(cluster_id, group, caller) for cluster_id, group in groups.items())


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
        commits_writes=has_quorum and not status.errors,
        has_authentication=has_authentication,
    )
