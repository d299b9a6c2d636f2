"""imagegen.operations.data.snapshot: choose the member to save, on simulated clusters."""

from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.health.hash_check import HASHED_SIZE
from imagegen.operations.data.snapshot import SnapshotSource, choose_source
from tests.harness.simulation.cluster import SimulatedCluster


@pytest.fixture
def built(tmp_path: Path) -> SimulatedCluster:
    return SimulatedCluster(tmp_path)


def choose(built: SimulatedCluster, name: str | None = None) -> SnapshotSource:
    return choose_source(built.spec, built.pki, name=name, who=built.who)


@pytest.mark.parametrize("name", "abc")
def test_a_member_that_differs_is_saved_only_if_it_is_named(
    built: SimulatedCluster, name: str
) -> None:
    built.etcd.server(name).missing = 1
    source = choose(built)
    assert source.name != name
    assert source.data.is_bad
    assert choose(built, name).name == name


@pytest.mark.parametrize("db_size", [0, HASHED_SIZE + 1])
def test_without_a_majority_the_member_has_to_be_named(
    built: SimulatedCluster, db_size: int
) -> None:
    """In a large database, it is unknown which members agree."""
    built.etcd.server("a").missing = 1
    built.etcd.server("b").missing = 0 if db_size else 2
    built.etcd.db_size = db_size
    with pytest.raises(ImagegenError, match=r"data differs|different data") as refusal:
        choose(built)
    assert "--from NAME" in refusal.value.problems[0].hint
    assert choose(built, "b").name == "b"


def test_a_follower_of_a_consistent_cluster(built: SimulatedCluster) -> None:
    source = choose(built)
    assert source.status.member_id != built.etcd.leader
    assert source.data.is_good


def test_the_data_of_another_cluster_is_not_saved(built: SimulatedCluster) -> None:
    built.etcd.server("b").foreign = 0xF
    with pytest.raises(ImagegenError, match="belongs to cluster f"):
        choose(built, "b")


def test_the_follower_with_the_newest_data_is_chosen(built: SimulatedCluster, monkeypatch) -> None:
    monkeypatch.setattr("tests.harness.simulation.etcd.RATE", 0)
    built.etcd.server("b").behind = 2
    assert choose(built).name == "c"
