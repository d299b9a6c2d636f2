"""imagegen.health.hash_check: hash the data of simulated members."""

import math
from pathlib import Path
from typing import Any

import pytest

from imagegen.health.cluster_state import ClusterState
from imagegen.health.hash_check import HASHED_SIZE, hash_members
from imagegen.health.probe import probe_members
from tests.conftest import make_cluster
from tests.docs.pages import read_section
from tests.harness.simulation.client import SimulatedEtcd, caller_for
from tests.harness.simulation.etcd import Simulated
from tests.health.builders import SPEC, build_cluster


@pytest.fixture
def cluster() -> Simulated:
    return Simulated(make_cluster(SPEC))


def check(cluster: Simulated, *, max_size: float = HASHED_SIZE) -> ClusterState:
    """Probe the members, then hash their data."""
    who = caller_for(cluster)
    state = ClusterState(
        cluster_id=cluster.cluster_id, probes=probe_members(build_cluster(), who=who)
    )
    return hash_members(state, who(Path()), max_size=max_size)


def record_calls(cluster: Simulated, name: str) -> list[str]:
    """Return a list to which each request with this name is added."""
    calls: list[str] = []
    cluster.on_call = lambda call: calls.append(call) if call.endswith(name) else None
    return calls


def test_the_same_data_is_hashed_once(cluster: Simulated) -> None:
    calls = record_calls(cluster, "hash")
    assert check(cluster).data.is_same
    assert len(calls) == 3


@pytest.mark.parametrize("name", "abc")
def test_the_member_that_differs(cluster: Simulated, name: str) -> None:
    """It lacks a write. A difference is checked twice."""
    cluster.server(name).missing = 1
    calls = record_calls(cluster, "hash")
    state = check(cluster)
    assert state.different_ids == {cluster.server(name).member_id}
    assert len(state.majority) == 2
    assert len(calls) == 6


def test_a_large_database_is_hashed_only_on_request(cluster: Simulated) -> None:
    """A member delays writes while it reads its database."""
    cluster.db_size = HASHED_SIZE + 1
    calls = record_calls(cluster, "hash")
    state = check(cluster)
    assert not calls
    assert state.hash_problem
    assert "--compare-data" in state.hash_problem.hint
    assert check(cluster, max_size=math.inf).data.is_same


def test_the_page_has_the_size() -> None:
    text = f"{HASHED_SIZE // 1024**2} MiB"
    assert text in read_section("monitoring-details", "Compare the data")


def test_a_difference_is_found_without_hashes(cluster: Simulated) -> None:
    """Members with the same log have the same revision."""
    cluster.db_size = HASHED_SIZE + 1
    cluster.server("b").missing = 1
    state = check(cluster)
    assert state.data.is_different
    assert not state.majority  # it is unknown whether a and c have the same data


def test_without_permission_the_answer_is_unknown(cluster: Simulated) -> None:
    cluster.roots = set()
    state = check(cluster)
    assert not (state.data.is_different)
    assert not (state.data.is_same)
    assert state.hash_problem
    assert "permission denied" in state.hash_problem.what
    assert "root role" in state.hash_problem.hint


def test_writes_during_the_comparison(cluster: Simulated) -> None:
    """Compare one revision that all members have."""
    cluster.on_call = lambda _: cluster.put()
    assert check(cluster).data.is_same


def test_a_compaction_during_the_comparison(
    cluster: Simulated, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Hash again, and report nothing if it happens every time."""
    hash_keys, compacted = SimulatedEtcd.hash_keys, iter([1, 2, 2, 2, 2, 2])

    def hash_compacted_keys(etcd: SimulatedEtcd, revision: int) -> Any:
        answer = hash_keys(etcd, revision)
        return type(answer)(
            header=answer.header, hash=answer.hash, compact_revision=next(compacted)
        )

    monkeypatch.setattr(SimulatedEtcd, "hash_keys", hash_compacted_keys)
    assert check(cluster).data.is_same
    compacted = iter(range(6))
    state = check(cluster)
    assert not (state.data.is_different)
    assert not (state.data.is_same)
    assert state.hash_problem


def test_a_member_that_does_not_answer_in_time(cluster: Simulated) -> None:
    """Do not ask the next one: this one may still be busy."""
    state = ClusterState(
        cluster_id=cluster.cluster_id,
        probes=probe_members(build_cluster(), who=caller_for(cluster)),
    )
    calls = record_calls(cluster, "hash")
    cluster.server("b").reachable = False
    state = hash_members(state, caller_for(cluster)(Path()))
    assert not calls
    assert state.hash_problem
    assert "no answer" in state.hash_problem.what
