"""The database of a cluster from `imagegen init` stops growing under constant rewrites."""

import json
from pathlib import Path

import pytest

from tests.harness.namespaces.cluster import NamespaceCluster, formed
from tests.harness.waiting import eventually
from tests.helpers.command import Run

pytestmark = pytest.mark.etcd

VALUE = "x" * 100_000
WRITES = 20


def rewrite(cluster: NamespaceCluster) -> int:
    """Rewrite one key, wait until etcd has compacted these writes, and return its file's size."""
    for _ in range(WRITES):
        cluster.etcdctl("put", "/service/demo/leader", VALUE)

    def read_status() -> dict[str, int]:
        return json.loads(cluster.etcdctl("endpoint", "status", "-w", "json"))[0]["Status"]

    def is_compacted() -> bool:
        cluster.etcdctl("put", "/service/demo/status", "")  # only a commit releases free pages
        return read_status()["dbSizeInUse"] < WRITES * len(VALUE) / 2

    eventually(is_compacted, "etcd has compacted")
    return read_status()["dbSize"]


def test_the_database_of_patroni_stops_growing(etcd: str, tmp_path: Path) -> None:
    assert Run("init", "--for", "patroni", "--members", "1", cwd=tmp_path).status == 0
    spec = (tmp_path / "cluster.yaml").read_text().replace("compaction: 1h", "compaction: 2s")
    with formed(spec.replace("distribution:", "#"), etcd, tmp_path) as cluster:
        sizes = [rewrite(cluster) for _ in range(6)]
    assert sizes[-1] < 3 * WRITES * len(VALUE), sizes
