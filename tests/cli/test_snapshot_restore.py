"""`imagegen snapshot restore` on a simulated cluster; tests/real_etcd has real ones."""

from __future__ import annotations

from hashlib import sha256

import pytest

from imagegen.output.start import DEFAULT_BUMP
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.command import edit, tree

RESTORE = ("snapshot", "restore", "cluster.yaml", "saved.db")


@pytest.fixture
def cluster(simulated: SimulatedCluster) -> SimulatedCluster:
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    return simulated


def list_restored(cluster: SimulatedCluster) -> list[str]:
    return [name for name in cluster.names if cluster[name].database == SNAPSHOT]


def test_all_members_get_the_snapshot_and_form_the_new_cluster(cluster):
    old_id = cluster.record.cluster_id
    done = cluster.try_imagegen(*RESTORE, "--ssh", typed="y\n")
    assert done.returncode == 0, done.stdout + done.stderr
    assert list_restored(cluster) == ["a", "b", "c"]
    assert cluster.etcd.cluster_id == cluster.record.cluster_id != old_id
    assert cluster.record.has_run
    cluster.imagegen("status", "cluster.yaml")


@pytest.mark.parametrize("options", [(), ("--ssh",)])
@pytest.mark.parametrize(
    ("typed", "status"),
    [("n\n", 1), ("\n", 1), ("", 1), (None, 2)],
    ids=["no", "enter", "end", "pipe"],
)
def test_nothing_changes_without_a_yes(cluster, options, typed, status):
    before = tree(cluster.folder)
    assert cluster.try_imagegen(*RESTORE, *options, typed=typed).returncode == status
    assert tree(cluster.folder) == before


@pytest.mark.parametrize("options", [(), ("--ssh", "--yes")])
def test_a_dry_run_changes_nothing(cluster, options):
    before = tree(cluster.folder)
    assert "This replaces the data on a, b, c" in cluster.imagegen(*RESTORE, "--dry-run", *options)
    assert tree(cluster.folder) == before


@pytest.mark.parametrize(("members", "lost"), [("abc", "bc"), ("abcd", "cd")])
def test_nothing_changes_without_machines_for_a_quorum(simulated, members, lost, tmp_path):
    spec = "cluster: made\nmembers:\n" + "".join(
        f"  - {{name: {name}, address: 192.0.2.{number}}}\n"
        for number, name in enumerate(members, 1)
    )
    cluster = SimulatedCluster(tmp_path / "other", spec, now=simulated.now).install_seeds()
    (cluster.folder / "saved.db").write_bytes(SNAPSHOT)
    for name in lost:
        cluster.power_off(name)
    before = tree(cluster.folder)
    assert "too few for a quorum" in cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    assert tree(cluster.folder) == before


def test_a_machine_that_was_down_is_restored_by_the_same_command(cluster):
    cluster.power_off("c")
    assert "c: Connection timed out" in cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    assert list_restored(cluster) == ["a", "b"]
    new_id = cluster.record.cluster_id
    cluster.power_on("c")
    output = cluster.imagegen(*RESTORE, "--ssh", "--yes")
    assert output.count("the snapshot is already in place") == 2
    assert list_restored(cluster) == ["a", "b", "c"]
    assert cluster.record.cluster_id == new_id


def test_a_finished_restore_is_not_continued(cluster):
    """The same file then replaces the writes since, as the question says."""
    cluster.imagegen(*RESTORE, "--ssh", "--yes")
    first_id = cluster.record.cluster_id
    assert "already in place" not in cluster.imagegen(*RESTORE, "--ssh", "--yes")
    assert cluster.record.cluster_id != first_id


def test_only_the_same_restore_continues_an_unfinished_one(cluster):
    cluster.imagegen(*RESTORE, "--yes")
    begun = cluster.record.cluster_id
    cluster.imagegen(*RESTORE, "--yes")
    assert cluster.record.cluster_id == begun
    cluster.imagegen(*RESTORE, "--yes", "--bump-revision", "5")
    assert cluster.record.cluster_id != begun
    begun, other = cluster.record.cluster_id, b"\1" * 2048
    (cluster.folder / "saved.db").write_bytes(other + sha256(other).digest())
    cluster.imagegen(*RESTORE, "--yes", "--bump-revision", "5")
    assert cluster.record.cluster_id != begun
    assert list_restored(cluster) == []


def test_a_damaged_snapshot_changes_nothing(cluster):
    (cluster.folder / "saved.db").write_bytes(b"\1" + SNAPSHOT[1:])
    before = tree(cluster.folder)
    assert "saved.db" in cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    assert tree(cluster.folder) == before


@pytest.mark.parametrize("sign", ["none", "client", "build"])
def test_the_revision_is_raised_for_kubernetes(cluster, sign):
    if sign == "client":
        edit(cluster.path, "{name: app}", "{name: app}, {name: k, for: kube-apiserver}")
    if sign == "build":
        cluster.imagegen("build", "cluster.yaml", "--force", "--for", "kubeadm")
    cluster.imagegen(*RESTORE, "--ssh", "--yes")
    for server in cluster.etcd.servers:
        flags = [server.restore_flags.get(name) for name in ("--bump-revision", "--mark-compacted")]
        assert flags == ([None, None] if sign == "none" else [str(DEFAULT_BUMP), "true"])


def test_a_revision_is_not_raised_with_etcd_3_4(cluster):
    """Its etcdctl would fail on the members, after they have stopped etcd."""
    edit(cluster.path, "debian-13", "debian-12")
    output = cluster.imagegen(*RESTORE, "--yes", "--bump-revision", "5", status=1)
    assert "etcd 3.4 cannot raise the revision" in output


def test_a_planned_member_has_no_machine_to_restore(cluster):
    edit(cluster.path, "members:\n", "members:\n  - {name: d, address: 192.0.2.14}\n")
    before = tree(cluster.folder)
    assert "d: is not in the cluster yet" in cluster.imagegen(*RESTORE, "--yes", status=1)
    assert tree(cluster.folder) == before
