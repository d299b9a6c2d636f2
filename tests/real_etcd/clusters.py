"""Form the clusters that several test modules use."""

import json
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from tests.conftest import EXAMPLES
from tests.harness.namespaces.cluster import NamespaceCluster, formed
from tests.real_etcd.specs import CLIENTS, LAYOUTS, spec_of


def cluster_of(names: str, etcd: str, folder: Path) -> AbstractContextManager[NamespaceCluster]:
    """A cluster with members a, b, c, ...; its spec is cluster.yaml."""
    return formed(spec_of(names), etcd, folder)


@contextmanager
def running(
    folder: Path, etcd: str, layout: str = "separate", settings: dict[str, str] | None = None
) -> Iterator[NamespaceCluster]:
    spec = (EXAMPLES / "smallest.yaml").read_text() + CLIENTS + LAYOUTS[layout]
    if settings:
        spec += f"\netcd: {json.dumps({'settings': settings})}\n"
    with formed(spec, etcd, folder) as cluster:
        yield cluster
