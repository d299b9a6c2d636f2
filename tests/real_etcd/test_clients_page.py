"""Add a client and retire a cluster as the manual describes."""

from pathlib import Path

import pytest

from tests.docs.pages import list_blocks, read_section
from tests.harness.namespaces.cluster import formed
from tests.harness.versions import MAIN_VERSIONS

from .recovery import format_spec
from .typist import Typist

pytestmark = pytest.mark.etcd


@pytest.mark.parametrize("etcd", MAIN_VERSIONS[-1:])
def test_add_a_client_and_retire_the_cluster(etcd: str, tmp_path: Path) -> None:
    clients = read_section("clients", "Endpoints") + read_section("clients", "Add a client")
    with formed(format_spec(), etcd, tmp_path) as cluster:
        typist = Typist(cluster, tmp_path, {"etcdctl": f"etcdctl-{etcd}"})
        cluster.etcdctl("put", "/app/setting", "on")
        output = typist.follow(clients)
        _, endpoints = next(list_blocks(clients))
        assert endpoints.splitlines()[1] in output
        assert "/app/setting" in output

        cluster.etcdctl("put", "/last", "write")
        typist.follow(read_section("retire", "Retire a cluster"))
    assert b"/last" in (tmp_path / "last.db").read_bytes()
    left = [*tmp_path.glob("out/*"), *tmp_path.glob("pki/*/*")]
    assert left == [tmp_path / "out/.gitignore"]  # it also protects other clusters
