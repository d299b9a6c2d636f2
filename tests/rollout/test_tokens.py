"""A change of etcd's tokens begins only if it can end, and no repair is blocked."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import APPLY, BUILD, QUOTA, RENEW, SSH, refuse
from tests.health.builders import SPEC
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section

NEW_KEYS = (*RENEW, "--new-keys", *SSH)
AUTHENTICATION = "authentication: true\n"
TWO_MORE = "  - {name: d, address: 192.0.2.14}\n  - {name: e, address: 192.0.2.15}\n"
REFUSAL = "tokens-would-differ"


def start(folder, text=AUTHENTICATION, members=SPEC, age=timedelta(0)) -> SimulatedCluster:
    spec = members + install_section("3.5.37") + text
    return SimulatedCluster(folder, spec, now=datetime.now(UTC) - age).install_seeds()


def cut_followers(cluster) -> None:
    for source, target in ("bc", "cb"):
        cluster[source].server.dropped |= {cluster[target].server.member_id}


def count_starts(cluster) -> list[int]:
    return [server.starts for server in cluster.etcd.servers]


def test_a_new_key_waits_for_a_broken_link(tmp_path):
    cluster = start(tmp_path)
    cut_followers(cluster)
    assert "b cannot reach c" in refuse(cluster, *NEW_KEYS, kind=REFUSAL)
    cluster.imagegen(*RENEW, *SSH)
    cluster.imagegen(*NEW_KEYS, "--member", "b")
    assert count_starts(cluster) == [0, 1, 0]


def test_a_new_key_waits_for_a_member_that_is_off(tmp_path):
    cluster = start(tmp_path, members=SPEC + TWO_MORE)
    cluster.power_off("e")
    assert "e: is down" in refuse(cluster, *NEW_KEYS, kind=REFUSAL)


@pytest.mark.slow
def test_five_members_get_a_new_key_despite_a_broken_link(tmp_path):
    cluster = start(tmp_path, members=SPEC + TWO_MORE)
    cut_followers(cluster)
    cluster.imagegen(*NEW_KEYS)
    assert count_starts(cluster) == [1] * 5


def test_a_key_that_only_the_store_has_waits_too(tmp_path):
    cluster = start(tmp_path)
    cluster.imagegen(*RENEW, "--new-keys")
    cut_followers(cluster)
    refuse(cluster, *APPLY, *SSH, kind=REFUSAL)


@pytest.mark.parametrize(("before", "after"), [("", AUTHENTICATION), (AUTHENTICATION, "")])
def test_another_kind_of_token_waits(tmp_path, before, after):
    cluster = start(tmp_path, before)
    original = cluster.path.read_text()
    cluster.write_spec(original.removesuffix(before) + after + QUOTA)
    cluster.imagegen(*BUILD)
    cut_followers(cluster)
    assert "undo any edit of `authentication`" in refuse(cluster, *APPLY, *SSH, kind=REFUSAL)

    cluster.write_spec(original + QUOTA)
    cluster.imagegen(*BUILD)
    assert REFUSAL not in list_kinds(cluster.imagegen(*APPLY, *SSH, status=1))
    assert count_starts(cluster) == [0, 1, 1]


def test_a_run_that_has_begun_continues(tmp_path):
    cluster = start(tmp_path)
    cluster.imagegen(*RENEW, "--new-keys")
    cluster.run_scripts("renew", order="b")
    cut_followers(cluster)
    assert REFUSAL not in list_kinds(cluster.imagegen(*RENEW, *SSH, status=1))
    assert count_starts(cluster) == [0, 1, 1]


def test_expired_certificates_get_new_keys_while_a_member_is_off(tmp_path):
    cluster = start(tmp_path, AUTHENTICATION + "pki: {leaf_days: 30}\n", age=timedelta(days=31))
    cluster.power_off("c")
    assert REFUSAL not in list_kinds(cluster.imagegen(*NEW_KEYS, status=1))
    assert count_starts(cluster)[:2] != [0, 0]


def test_the_operator_can_begin_anyway(tmp_path, monkeypatch):
    cluster = start(tmp_path)
    cut_followers(cluster)
    monkeypatch.setenv("IMAGEGEN_FORCE", "1")
    cluster.imagegen(*NEW_KEYS)
    assert count_starts(cluster) == [1, 1, 1]
