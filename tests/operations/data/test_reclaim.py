"""`reclaim` on simulated clusters; tests/real_etcd/test_data.py has real ones."""

import re
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.client.errors import RefusedError
from imagegen.operations.data.reclaim import reclaim_space
from tests.harness.simulation.client import SimulatedEtcd
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.kinds import list_kinds


@pytest.fixture
def built(tmp_path: Path) -> SimulatedCluster:
    built = SimulatedCluster(tmp_path)
    built.etcd.put(10)
    return built


def reclaim(built: SimulatedCluster, keep: int = 0) -> list[str]:
    lines: list[str] = []
    reclaim_space(built.spec, built.pki, keep=keep, who=built.who, say=lines.append)
    return lines


def test_each_member_defragments_as_a_follower(built: SimulatedCluster) -> None:
    built.etcd.raise_alarm(built.etcd.server("b").member_id, "NOSPACE")
    lines = reclaim(built, keep=4)
    assert built.etcd.defragmented == [("b", False), ("c", False), ("a", False)]
    assert lines[0] == "compacted the history before revision 7"
    assert lines[-1] == "b: disarmed the NOSPACE alarm"
    assert not built.etcd.state.alarms


def test_a_short_history_is_kept(built: SimulatedCluster) -> None:
    assert not any("compacted" in line for line in reclaim(built, keep=1000))


def test_a_member_may_be_down_only_if_writes_are_already_rejected(built: SimulatedCluster) -> None:
    built.etcd.stop("c")
    with pytest.raises(ImagegenError, match="c: is down"):
        reclaim(built)
    assert not built.etcd.defragmented
    built.etcd.raise_alarm(built.etcd.server("b").member_id, "NOSPACE")
    reclaim(built)
    assert not built.etcd.state.alarms


def test_the_history_of_members_with_different_data_is_kept(built: SimulatedCluster) -> None:
    built.etcd.server("c").missing = 1
    requests: list[str] = []
    built.etcd.on_call = requests.append
    with pytest.raises(ImagegenError, match="inconsistent between members"):
        reclaim(built)
    assert "before compact" not in requests


def test_current_keys_that_fill_the_quota_are_an_error(built: SimulatedCluster) -> None:
    built.etcd.quota = built.etcd.compacted_size = 2**20
    with pytest.raises(ImagegenError, match=r"exceed the quota of 1\.0 MiB, which is lower"):
        reclaim(built)


def test_the_history_is_kept_during_the_alarm_corrupt(built: SimulatedCluster) -> None:
    built.etcd.raise_alarm(built.etcd.server("b").member_id, "CORRUPT")
    with pytest.raises(ImagegenError, match="inconsistent between members"):
        reclaim(built)


def test_no_member_pauses_after_another_has_failed(built: SimulatedCluster) -> None:
    def fail_after_defragmenting(line: str) -> None:
        if line.startswith("b: "):
            built.stop("b")

    with pytest.raises(ImagegenError, match="is down"):
        reclaim_space(built.spec, built.pki, who=built.who, say=fail_after_defragmenting)
    assert built.etcd.defragmented == [("b", False)]


def test_a_full_disk_is_named_with_its_member_and_what_to_do(simulated, monkeypatch):
    def refuse(client: SimulatedEtcd) -> None:
        client._refuse(2, "write /var/lib/etcd/member/snap/db.tmp.1: no space left on device")

    monkeypatch.setattr(SimulatedEtcd, "defragment", refuse)
    output = simulated.imagegen("reclaim", "cluster.yaml", status=1)
    assert re.search(r"error: [abc]: its disk is full.* inodes: .*\nhint: .*restart it", output)


def test_a_compaction_that_does_not_commit_points_to_status(simulated, monkeypatch):
    timeout = RefusedError("etcdserver: request timed out", where="a", code=14)
    monkeypatch.setattr(SimulatedEtcd, "compact", Mock(side_effect=timeout))
    output = simulated.imagegen("reclaim", "cluster.yaml", status=1)
    assert "writes-stuck" in list_kinds(output)
    assert "imagegen status cluster.yaml --ssh" in output
    assert not simulated.etcd.defragmented


def test_over_ssh_a_history_that_is_already_compacted_is_no_error(simulated, monkeypatch):
    refusal = RefusedError("mvcc: required revision has been compacted", where="a")
    monkeypatch.setattr(SimulatedEtcd, "compact", Mock(side_effect=refusal))
    simulated.imagegen("reclaim", "--ssh", "--yes")
    assert simulated.etcd.defragmented == [("b", False), ("c", False), ("a", False)]


def test_a_member_defragments_only_after_its_own_compaction(built, monkeypatch):
    """Only the member that gets the request has finished when it answers."""
    pending, left_over = dict.fromkeys("abc", 0), []
    fetch_status = SimulatedEtcd.fetch_status

    def compact(etcd, _revision):
        pending.update({name: 50 for name in pending if name != etcd._server.name})

    def shrink(etcd):
        name = etcd._server.name
        pending[name] = max(0, pending[name] - 1)
        return replace(fetch_status(etcd), db_size_in_use=(1 + pending[name]) << 20)

    monkeypatch.setattr(SimulatedEtcd, "compact", compact)
    monkeypatch.setattr(SimulatedEtcd, "fetch_status", shrink)
    monkeypatch.setattr(
        SimulatedEtcd, "defragment", lambda etcd: left_over.append(pending[etcd._server.name])
    )
    reclaim(built)
    assert left_over == [0, 0, 0]
