"""Create, save and load the contents of a store."""

from pathlib import Path

from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Pki
from imagegen.store.identity import build_record
from imagegen.store.record import ClusterRecord, ObservedStatus
from imagegen.store.store import Store, StoreContents
from tests.conftest import NOW, make_cluster

TWO = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}, {name: b, address: 10.0.0.2}]\n"


def make_contents(text: str = TWO) -> tuple[ClusterRecord, Pki]:
    cluster = make_cluster(text)
    return build_record(cluster), issue_pki(cluster, stored=None, now=NOW).pki


def save(store: Store, record: ClusterRecord, pki: Pki) -> bool:
    with store.lock():
        return store.save(record, pki)


def load(store: Store) -> StoreContents:
    stored = store.load()
    assert stored is not None
    return stored


def read_files(path: Path) -> dict[str, bytes]:
    return {
        str(p.relative_to(path)): p.read_bytes() for p in sorted(path.rglob("*")) if p.is_file()
    }


STATUS = ObservedStatus(at=NOW, cluster_id=1, members=(), raft_term=1, raft_index=5, revision=5)
