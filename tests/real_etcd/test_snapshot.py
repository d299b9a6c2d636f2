"""Save a snapshot of a cluster, and restore it in a new one."""

import json
import stat

import pytest

from imagegen.documents import guest
from imagegen.media.iso_reader import read_seed
from imagegen.session.snapshot import read_snapshot
from imagegen.store.record import ClusterRecord
from tests.harness.namespaces.cluster import NamespaceCluster
from tests.harness.versions import VERSIONS
from tests.harness.waiting import eventually
from tests.helpers.kinds import list_kinds
from tests.real_etcd.clusters import cluster_of
from tests.real_etcd.snapshots import KEYS, held_by, new_cluster

pytestmark = pytest.mark.etcd


def save(cluster: NamespaceCluster, *arguments: str) -> str:
    """Run `imagegen snapshot save` and return its output."""
    done = cluster.try_imagegen("snapshot", "save", "cluster.yaml", *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_a_whole_new_cluster_from_a_snapshot(etcd, tmp_path):
    """Keep the data under new IDs, and refuse a member that loses its disk."""
    file = tmp_path / "saved.db"
    with cluster_of("abc", etcd, tmp_path) as cluster:
        for key, value in KEYS.items():
            cluster.etcdctl("put", key, value)
        [status, *_] = json.loads(cluster.etcdctl("endpoint", "status", "-w", "json"))
        leader = next(m for m in cluster.members if m.member_id == status["Status"]["leader"])
        output = save(cluster, "saved.db")
        assert leader.client_url not in output
        assert "members: a, b, c" in output
        assert read_snapshot(file).sha256 in output
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        again = cluster.try_imagegen("snapshot", "save", "cluster.yaml", "saved.db")
        assert "file-exists" in list_kinds(again.stderr)
        # A snapshot is possible with a single remaining member.
        for name in "ab":
            cluster[name].kill()
        assert "quorum-unknown" in list_kinds(
            cluster.try_imagegen("snapshot", "save", "cluster.yaml", "lone.db").stderr
        )
        assert not (tmp_path / "lone.db").exists()
        save(cluster, "lone.db", "--from", "c")

        database = bytearray(file.read_bytes())
        database[5000] ^= 1
        (tmp_path / "damaged.db").write_bytes(database)
        build = ("build", "cluster.yaml", "--new-cluster", "--force", "--from-snapshot")
        done = cluster.try_imagegen(*build, "saved.db")
        assert done.returncode == 1
        assert "old-cluster-running" in list_kinds(done.stderr, about=cluster["c"].peer_url)
        assert "old-cluster-running" not in list_kinds(done.stderr, about=cluster["a"].peer_url)
        cluster["c"].kill()
        done = cluster.try_imagegen(*build, "damaged.db")
        assert done.returncode == 1
        assert "damaged-snapshot" in list_kinds(done.stderr)
        old = ClusterRecord.from_json((tmp_path / "pki/life/cluster.json").read_text())
        done = cluster.try_imagegen(*build, "saved.db")
        assert done.returncode == 0, done.stderr
        assert "out/life/snapshot.iso" in done.stdout
        new = ClusterRecord.from_json((tmp_path / "pki/life/cluster.json").read_text())
        assert (old.token, old.cluster_id) != (new.token, new.cluster_id)
        # Another build gives the same documents.
        done = cluster.try_imagegen("build", "cluster.yaml")
        assert done.returncode == 0, done.stderr

    image = (tmp_path / "out/life/snapshot.iso").read_bytes()
    seed = read_seed(image, source="snapshot.iso")
    position = seed.find("snapshot.db")
    assert position
    assert seed.label == guest.get_snapshot_label(read_snapshot(file).sha256)
    with new_cluster(tmp_path / "out/life", etcd, tmp_path / "new", position.content) as cluster:
        *first, last = cluster.members
        (last.folder / guest.SNAPSHOT.lstrip("/")).write_bytes(database)
        checks = [machine.start_check() for machine in cluster.members]
        assert checks.pop().wait(60) == 255
        assert "does not have SHA-256" in last.result["reason"]
        (last.folder / guest.SNAPSHOT.lstrip("/")).write_bytes(position.content)
        for machine, check in zip(first, checks, strict=True):
            assert check.wait(60) == 0
            machine.start()
        last.boot()
        cluster.wait_until_healthy()
        for machine in cluster.members:
            assert held_by(cluster, url=machine.client_url) == KEYS
            assert not (machine.folder / guest.SNAPSHOT.lstrip("/")).exists()
        listing = json.loads(cluster.etcdctl("member", "list", "-w", "json"))
        assert listing["header"]["cluster_id"] == new.cluster_id
        assert {m["name"]: m["ID"] for m in listing["members"]} == {
            m.name: m.member_id for m in new.members
        }
        cluster.etcdctl("put", "later", "x")
        wiped = cluster.new_machine("c")
        (wiped.folder / "var/lib/etcd").mkdir()
        file = wiped.folder / guest.SNAPSHOT.lstrip("/")
        file.parent.mkdir(parents=True)
        file.write_bytes(position.content)
        check = wiped.start_check()
        eventually(lambda: check.poll() is not None, "the start check ends")
        assert check.wait(30) == 1
        assert wiped.result["state"] == "refused"
        assert not (wiped.folder / "var/lib/etcd/member").exists()


@pytest.mark.parametrize("etcd", [version for version in VERSIONS if version != "3.4"])
def test_the_revision_can_be_raised(etcd, tmp_path):
    """Raise the revision, so that clients never see an old revision with other data."""
    with cluster_of("a", etcd, tmp_path) as cluster:
        cluster.etcdctl("put", "key", "value")
        save(cluster, "saved.db")
        cluster.members[0].kill()
        build = ("build", "cluster.yaml", "--new-cluster", "--force", "--from-snapshot")
        done = cluster.try_imagegen(*build, "saved.db", "--bump-revision", "1000000000")
        assert done.returncode == 0, done.stderr
    database = (tmp_path / "saved.db").read_bytes()
    with new_cluster(tmp_path / "out/life", etcd, tmp_path / "new", database) as cluster:
        [machine] = cluster.members
        machine.boot()
        cluster.wait_until_healthy()
        [status] = json.loads(cluster.etcdctl("endpoint", "status", "-w", "json"))
        assert status["Status"]["header"]["revision"] > 1_000_000_000
        assert held_by(cluster, url=machine.client_url) == {"key": "value"}
