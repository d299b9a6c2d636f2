"""Clusters whose members have changed since the first build."""

from dataclasses import replace

from imagegen.cluster.cluster import Cluster
from imagegen.specification.read import parse_spec
from imagegen.store.identity import build_record, determine_identity
from imagegen.store.record import (
    ClusterRecord,
    Event,
    event_json,
)
from tests.conftest import NOW, make_cluster

SPEC = """
cluster: life
members:
  - {name: a, address: 192.0.2.11}
  - {name: b, address: 192.0.2.12}
  - {name: c, address: 192.0.2.13}
"""


def make_record(*events: Event) -> ClusterRecord:
    cluster = make_cluster(SPEC, token="t")
    return replace(build_record(cluster), observed=tuple(map(event_json, events)))


def make_changed_cluster(*events: Event, spec: str = SPEC) -> Cluster:
    parsed, _ = parse_spec(spec, source="spec")
    record = ClusterRecord.from_json(make_record(*events).to_json())
    return Cluster(spec=parsed, identity=determine_identity(parsed, record, now=NOW))
