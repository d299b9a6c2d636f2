"""Keep the network-config of machines that may exist, although new machines get a better one.

An existing machine can read its seed again, as after a new `generation`. With another DHCP
identifier, it could then lose its address, because the server still has its earlier lease. With
another name for its NIC, its firewall rules could stop working.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from imagegen.base.problems import Problem, Severity
from imagegen.base.yaml import load_trusted_yaml
from imagegen.builder.forms import TargetPackage
from imagegen.cluster.cluster import Cluster, Member
from imagegen.cluster.identity import is_instance_id_of
from imagegen.documents.network_config import identifies_by_mac
from imagegen.session.session import Session
from imagegen.specification.checks.nic_names import IDENTIFY_NIC, lacks_nic_name
from imagegen.specification.nics import find_addresses, iterate_values, list_avoidable_names
from imagegen.store.last_build import LastBuild, SeedSummary
from imagegen.store.migration import predates_dhcp_identifier, predates_kept_nic_names
from imagegen.store.record import ClusterRecord
from imagegen.targets.target import NetworkCoverage

UNNAMED_NIC = "unnamed-nic"


def keep_networks(cluster: Cluster, record: ClusterRecord, last: LastBuild) -> Cluster:
    """Return the cluster with the members marked whose last seed had an earlier form."""
    with_default_dhcp_id, with_renamed_nics = set(), set()
    for member in cluster.members:
        seed = _find_seed(record, last, member.name)
        if _is_new_machine(cluster, member, seed):
            continue
        if _has_default_dhcp_id(record, seed):
            with_default_dhcp_id.add(member.name)
        names = list_avoidable_names(cluster.spec, member.plan)
        if any(_has_renamed_nic(record, seed, name) for name in names):
            with_renamed_nics.add(member.name)
    identity = replace(
        cluster.identity,
        with_default_dhcp_id=frozenset(with_default_dhcp_id),
        with_renamed_nics=frozenset(with_renamed_nics),
    )
    return replace(cluster, identity=identity)


def find_unnamed_nics(session: Session, packages: Iterable[TargetPackage]) -> Iterator[Problem]:
    """Report each new machine that gets a network-config which may not find its NIC."""
    spec, options, names = session.spec, session.options, {}
    keeps_machines = session.existing and (options.start or not options.new_cluster)
    for package in packages:
        cluster, member = package.documents.cluster, package.documents.member
        if package.payload.network is NetworkCoverage.ALL and lacks_nic_name(spec, member.plan):
            seed = session.last_build.get_seed(member.name)
            names[member.name] = not keeps_machines or _is_new_machine(cluster, member, seed)
    if new := [name for name, is_new in names.items() if is_new]:
        yield Problem(
            where=f"{session.loaded.path}: {', '.join(new)}",
            what=f"requires `mac` or `interface`, because NIC names vary on {spec.distribution}",
            hint=f"{IDENTIFY_NIC}. If your platform configures the network, remove `network`",
            severity=Severity.WARNING if options.for_running_cluster else Severity.ERROR,
            kind=UNNAMED_NIC,
        )


def _find_seed(record: ClusterRecord, last: LastBuild, name: str) -> SeedSummary | None:
    """Return a member's last seed, unless it is of another cluster, as after `store use`."""
    seed = last.get_seed(name)
    if seed and is_instance_id_of(record.store_id, record.cluster, name, seed.instance_id):
        return seed
    return None


def _is_new_machine(cluster: Cluster, member: Member, seed: SeedSummary | None) -> bool:
    joined = cluster.joined(member)
    is_first_seed = seed is None or seed.instance_id != member.instance_id
    return joined is not None and not joined.promoted and is_first_seed


def _has_default_dhcp_id(record: ClusterRecord, seed: SeedSummary | None) -> bool:
    if seed is None:
        return predates_dhcp_identifier(record)
    config = load_trusted_yaml(seed.network_config)
    is_static = config and find_addresses(config) is not None
    return not is_static and not identifies_by_mac(config)


def _has_renamed_nic(record: ClusterRecord, seed: SeedSummary | None, name: str) -> bool:
    if seed is None:
        return predates_kept_nic_names(record)
    values = list(iterate_values(load_trusted_yaml(seed.network_config)))
    return ("name", name) in values or ("set-name", name) in values
