"""Refuse to build a new cluster while members of the old one are running."""

import shutil
from pathlib import Path

import pytest

from imagegen.store.record import ObservedStatus
from imagegen.store.store import Store
from tests.first_boot.program import load_program
from tests.helpers.command import Run, edit, tree
from tests.operations.servers import serving

SPEC = "cluster: c\nmembers: [{name: a, address: 127.99.7.1}, {name: b, address: 127.99.7.2}]\n"
NEW_CLUSTER = ("build", "c.yaml", "--new-cluster", "--force")


@pytest.fixture
def built(tmp_path: Path) -> Path:
    """Return a directory with a cluster that has run."""
    (tmp_path / "c.yaml").write_text(SPEC)
    assert Run("build", "c.yaml", cwd=tmp_path).status == 0
    record_status(tmp_path)
    return tmp_path


def record_status(directory: Path) -> None:
    """Save in the store that the cluster was healthy."""
    store = Store(directory / "pki", "c")
    contents = store.load_existing()
    event = ObservedStatus(
        at=contents.record.created,
        cluster_id=contents.record.cluster_id,
        members=contents.record.members,
        raft_term=2,
        raft_index=9,
        revision=1,
    )
    with store.lock():
        store.save(contents.record.add_event(event), contents.pki)


@pytest.mark.parametrize(("role", "port"), [("peer", 2380), ("server", 2379)])
def test_running_cluster_is_not_replaced(built, role, port):
    """It is found at either port, even if the spec has changed; --offline skips the check."""
    before = tree(built)
    with serving(built / "pki/c/members/b" / role, "127.99.7.2", port):
        run = Run(*NEW_CLUSTER, cwd=built)
        assert run.status == 1
        assert "error[old-cluster-running]: b: " in run.err
        assert f"https://127.99.7.2:{port}" in run.err
        assert "--offline" in run.err
        assert "error: a" not in run.err
        assert tree(built) == before
        edit(built / "c.yaml", "{name: b, address: 127.99.7.2}", "{name: d, address: 127.99.7.4}")
        assert f"https://127.99.7.2:{port}" in Run(*NEW_CLUSTER, cwd=built).err
        assert Run(*NEW_CLUSTER, "--offline", cwd=built).status == 0
    assert tree(built) != before


def test_member_without_data_gets_a_note(tmp_path):
    """Its first-boot program answers with its certificate while it waits for a cluster."""
    (tmp_path / "c.yaml").write_text(SPEC.replace("127.99.7.", "127.99.9."))
    assert Run("build", "c.yaml", cwd=tmp_path).status == 0
    record_status(tmp_path)
    peer, ca = tmp_path / "pki/c/members/b/peer", tmp_path / "pki/c/peer-ca.pem"
    config = {
        "cluster_id": "1",
        "member_id": "2",
        "peer_listen": ["127.99.9.2", 2380],
        "tls": {"peer_cert": f"{peer}.pem", "peer_key": f"{peer}-key.pem", "peer_ca": str(ca)},
    }
    assert load_program().PeerPort(config, refused="its disk is empty").open() == ""
    run = Run(*NEW_CLUSTER, cwd=tmp_path)
    assert run.status == 0, run.err
    assert "note: b: " in run.err
    assert "note: a: " in run.err


def test_cluster_of_a_lost_store_is_noticed(built, tmp_path_factory):
    """Another CA signed its certificates, which have the members' names and addresses."""
    other = tmp_path_factory.mktemp("other")
    (other / "c.yaml").write_text(SPEC)
    assert Run("build", "c.yaml", cwd=other).status == 0
    with serving(other / "pki/c/members/a/peer", "127.99.7.1", 2380):
        for _ in range(2):
            run = Run(*NEW_CLUSTER, cwd=built)
            assert run.status == 1
            assert "error[old-cluster-running]: a: a server at https://127.99.7.1:2380" in run.err
            shutil.rmtree(built / "pki", ignore_errors=True)
            shutil.rmtree(built / "out", ignore_errors=True)


def test_status_without_a_store_finds_the_running_members(built, tmp_path_factory):
    """A build would create CAs that these members reject."""
    other = tmp_path_factory.mktemp("other")
    (other / "c.yaml").write_text(SPEC.replace("cluster: c", "cluster: renamed"))
    assert "imagegen build c.yaml" in Run("status", "c.yaml", cwd=other).err
    with serving(built / "pki/c/members/a/peer", "127.99.7.1", 2380):
        run = Run("status", "c.yaml", cwd=other)
    assert run.status == 1
    assert "etcd is running on a, with certificates from " in run.err
    assert "imagegen build" not in run.err


def test_old_disks_are_saved_before_they_are_discarded(built):
    run = Run(*NEW_CLUSTER, cwd=built)
    assert run.status == 0
    assert "warning: c: has run" in run.err
    assert "keep the old disks" in run.err


def test_another_server_at_the_address_is_ignored(built, tmp_path_factory):
    """Its certificate names neither the member nor its address."""
    other = tmp_path_factory.mktemp("other")
    (other / "c.yaml").write_text("cluster: x\nmembers: [{name: x, address: 127.99.7.9}]\n")
    assert Run("build", "c.yaml", cwd=other).status == 0
    with serving(other / "pki/x/members/x/peer", "127.99.7.1", 2380):
        run = Run(*NEW_CLUSTER, cwd=built)
    assert run.status == 0, run.err
    assert "note: a, b: " in run.err


def test_a_cluster_that_was_never_seen_running_is_asked_too(tmp_path):
    spec = SPEC.replace("127.99.7.", "127.99.8.")
    (tmp_path / "c.yaml").write_text(spec)
    assert "127.99.8.1:2380" in Run(*NEW_CLUSTER, cwd=tmp_path).err
    with serving(tmp_path / "pki/c/members/a/peer", "127.99.8.1", 2380):
        assert "error[old-cluster-running]" in Run(*NEW_CLUSTER, cwd=tmp_path).err
    run = Run(*NEW_CLUSTER, cwd=tmp_path)
    assert run.status == 0, run.err
    assert "snapshot" not in run.err


def test_new_cluster_without_an_old_one(tmp_path):
    (tmp_path / "c.yaml").write_text(SPEC)
    run = Run(*NEW_CLUSTER, cwd=tmp_path)
    assert run.status == 0
    assert "error" not in run.err
    refused = Run("build", "c.yaml", "--offline", cwd=tmp_path)
    assert refused.status == 1
    assert "--new-cluster" in refused.err
