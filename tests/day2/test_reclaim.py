"""imagegen.day2.reclaim, on simulated clusters; tests/real_etcd/test_data.py has real ones."""

from __future__ import annotations

from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.day2.reclaim import reclaim_space
from tests.live.built import BuiltCluster


@pytest.fixture
def built(tmp_path: Path) -> BuiltCluster:
    return BuiltCluster(tmp_path)


def reclaim(built: BuiltCluster, keep: int = 0) -> list[str]:
    lines: list[str] = []
    reclaim_space(built.spec, built.pki, keep=keep, who=built.who, say=lines.append)
    return lines


def test_each_member_defragments_as_a_follower(built: BuiltCluster) -> None:
    built.cluster.raise_alarm(built.cluster.server("b").member_id, "NOSPACE")
    lines = reclaim(built, keep=4)
    assert built.cluster.defragmented == [("b", False), ("c", False), ("a", False)]
    assert lines[0] == "compacted the history before revision 7"
    assert lines[-1] == "b: disarmed the alarm NOSPACE"
    assert not built.cluster.state.alarms


def test_a_short_history_is_kept(built: BuiltCluster) -> None:
    assert not any("compacted" in line for line in reclaim(built, keep=1000))


def test_a_member_may_be_down_only_if_writes_are_already_rejected(built: BuiltCluster) -> None:
    built.cluster.stop("c")
    with pytest.raises(ImagegenError, match="c: is down"):
        reclaim(built)
    assert not built.cluster.defragmented
    built.cluster.raise_alarm(built.cluster.server("b").member_id, "NOSPACE")
    reclaim(built)
    assert not built.cluster.state.alarms


def test_the_history_of_members_with_different_data_is_kept(built: BuiltCluster) -> None:
    built.cluster.server("c").missing = 1
    requests: list[str] = []
    built.cluster.on_call = requests.append
    with pytest.raises(ImagegenError, match="different data"):
        reclaim(built)
    assert "before compact" not in requests


def test_current_keys_that_fill_the_quota_are_an_error(built: BuiltCluster) -> None:
    built.cluster.quota = built.cluster.compacted_size = 2**20
    with pytest.raises(ImagegenError, match=r"next write exceeds its quota of 1\.0 MiB"):
        reclaim(built)
