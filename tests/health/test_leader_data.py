"""A new member does not copy a leader that the others contradict, and `status` agrees with that."""

import json
import re
from datetime import UTC, datetime

import pytest

from imagegen.health.hash_check import HASHED_SIZE
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import SSH, refuse
from tests.health.hints.incidents import format_spec
from tests.helpers.kinds import list_kinds


def prepare(folder, names: str, *, wrong: str = "", lost: str = "") -> SimulatedCluster:
    """Return a cluster whose leader is a. Only a hash shows which members are wrong."""
    cluster = SimulatedCluster(folder, format_spec(names), now=datetime.now(UTC)).install_seeds()
    cluster.etcd.put(10)
    for name in wrong:
        cluster.etcd.server(name).has_wrong_value = True
    for name in lost:
        cluster.power_off(name)
    cluster.etcd.pass_time(30)
    return cluster


def format_replacement(cluster: SimulatedCluster, name: str) -> tuple[str, ...]:
    member_id = f"{cluster.etcd.server(name).member_id:x}"
    return "member", "replace", "cluster.yaml", name, "--id", member_id


def read_status(cluster: SimulatedCluster) -> str:
    return cluster.try_imagegen("status", "--json").stdout


@pytest.mark.parametrize(
    ("names", "wrong", "lost", "replaced", "way_out"),
    [
        ("abc", "a", "c", "c", "snapshot restore"),
        ("abc", "b", "c", "c", "snapshot restore"),
        ("abc", "b", "", "a", "member replace SPEC b"),
        ("abcde", "a", "e", "e", "member replace SPEC a"),
        ("abcde", "ab", "", "b", "member replace SPEC a"),
    ],
)
def test_a_doubtful_leader_is_not_copied(tmp_path, names, wrong, lost, replaced, way_out):
    cluster = prepare(tmp_path, names, wrong=wrong, lost=lost)
    before = cluster.etcd.state
    refuse(cluster, *format_replacement(cluster, replaced), kind="data-differs")
    assert cluster.etcd.state == before
    status = read_status(cluster)
    assert way_out in status
    assert f"member replace SPEC {replaced}" not in status


@pytest.mark.parametrize(
    ("names", "wrong", "replaced"),
    [
        ("abc", "b", "b"),
        ("abc", "a", "a"),
        ("abcde", "bc", "b"),
        *(("abcde", f"a{other}", "a") for other in "bcde"),
    ],
)
def test_a_wrong_member_is_replaced_under_a_good_leader(tmp_path, names, wrong, replaced):
    cluster = prepare(tmp_path, names, wrong=wrong)
    cluster.imagegen(*format_replacement(cluster, replaced))
    assert cluster.etcd.leader not in {cluster.etcd.server(name).member_id for name in wrong}


def test_only_a_plan_that_adds_a_learner_is_stopped(tmp_path):
    cluster = prepare(tmp_path, "abc", wrong="a")
    cluster.write_spec(format_spec("abcd"))
    refuse(cluster, "member", "add", "cluster.yaml", "d", kind="data-differs")
    assert "member add" not in read_status(cluster)
    cluster.imagegen("member", "remove", "cluster.yaml", "c", "--dry-run")


def test_data_that_was_not_compared_stops_nothing(tmp_path):
    cluster = prepare(tmp_path, "abc", wrong="a", lost="c")
    cluster.etcd.db_size = HASHED_SIZE + 1
    plan = cluster.imagegen(*format_replacement(cluster, "c"), "--dry-run")
    assert "data-not-compared" in list_kinds(plan)
    cluster.etcd.server("a").missing = 1
    refuse(cluster, *format_replacement(cluster, "c"), kind="data-differs")


@pytest.mark.parametrize(("names", "lost"), [("abc", ""), ("abcde", "de")])
def test_a_restore_names_its_alarm_and_its_lost_members(tmp_path, names, lost):
    cluster = prepare(tmp_path, names, lost=lost)
    cluster.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    cluster.etcd.raise_alarm(0, "CORRUPT")
    restore = ("snapshot", "restore", "cluster.yaml", "saved.db", *SSH)
    output = cluster.imagegen(*restore, status=int(bool(lost)))
    assert list_kinds(output)[-1] == "restored-alarm"
    status = read_status(cluster)
    assert "alarm disarm" in status
    for text in (output, status):
        assert {*re.findall(r"member replace \S+ (?:--ssh )?(\w+)", text)} == {*lost}
    for name in lost:
        cluster.imagegen("member", "replace", "cluster.yaml", name, "--dry-run")


def test_an_unfinished_restore_names_a_replacement_that_has_only_begun(tmp_path):
    cluster = prepare(tmp_path, "abc", lost="c")
    cluster.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    cluster.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", *SSH, status=1)
    cluster.etcd.remove(cluster["a"].server, cluster["c"].server.member_id)
    cluster.etcd.pass_time(30)
    assert "member replace SPEC c" in json.loads(read_status(cluster))["problems"][0]["hint"]


def test_a_member_that_the_others_have_not_reached_since_their_start_is_lost(tmp_path):
    cluster = prepare(tmp_path, "abc", lost="b")
    cluster.etcd.server("b").has_been_reached = False
    assert "member replace SPEC b" in read_status(cluster)
    cluster.imagegen("member", "replace", "cluster.yaml", "b")
