"""Keep the DHCP identifier of machines that may exist.

New machines identify themselves by their MAC address. An existing machine can read its seed again,
as after a new `generation`. With another identifier, it could then lose its address, because the
server still has its earlier lease.
"""

from __future__ import annotations

from dataclasses import replace

from imagegen.base.yaml import load_trusted_yaml
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.network_config import identifies_by_mac
from imagegen.specification.nics import find_addresses
from imagegen.store.last_build import LastBuild
from imagegen.store.migration import is_older
from imagegen.store.record import ClusterRecord

#: The first version whose seeds set the identifier.
_FIRST_WITH_IDENTIFIER = "0.6.0"


def keep_dhcp_identifiers(cluster: Cluster, record: ClusterRecord, last: LastBuild) -> Cluster:
    """Return the cluster with the members marked whose last seed used the image's identifier."""

    def has_default_id(member: Member) -> bool:
        seed, joined = last.get_seed(member.name), cluster.joined(member)
        is_first_seed = seed is None or seed.instance_id != member.instance_id
        if joined and not joined.promoted and is_first_seed:
            return False
        if seed is None:
            return is_older(record.imagegen_version, _FIRST_WITH_IDENTIFIER)
        config = load_trusted_yaml(seed.network_config)
        is_static = config and find_addresses(config) is not None
        return not is_static and not identifies_by_mac(config)

    names = frozenset(member.name for member in cluster.members if has_default_id(member))
    return replace(cluster, identity=replace(cluster.identity, with_default_dhcp_id=names))
