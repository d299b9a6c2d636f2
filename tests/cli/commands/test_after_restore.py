"""A restore raises the revision on all members or on none, and ends with the spec's users."""

import pytest

from imagegen.base.problems import ImagegenError
from tests.harness.simulation.operator import SSH, STATUS
from tests.helpers.kinds import list_kinds

SAVE = ("snapshot", "save", "cluster.yaml", "saved.db")
RESTORE = ("snapshot", "restore", "cluster.yaml", "saved.db", *SSH)


def list_bumps(cluster) -> set[int]:
    return {int(server.restore_flags.get("--bump-revision", 0)) for server in cluster.etcd.servers}


def test_all_members_raise_the_revision_by_the_same_amount(simulated):
    simulated.imagegen(*SAVE)
    assert "restart-watchers" not in list_kinds(simulated.imagegen(*RESTORE))
    [bump] = list_bumps(simulated)
    assert bump >= 10**9


def test_no_member_raises_it_if_one_cannot(simulated):
    simulated.imagegen(*SAVE)
    simulated["c"].server.version = "3.5.9"
    assert "restart-watchers" in list_kinds(simulated.imagegen(*RESTORE))
    assert list_bumps(simulated) == {0}


@pytest.fixture
def from_before_authentication(authenticated, monkeypatch):
    """Return a cluster whose snapshot has no users."""
    authenticated.imagegen(*SAVE)
    etcd = authenticated.etcd
    restart_as = etcd.restart_as

    def restart_without_users(cluster):
        restart_as(cluster)
        etcd.users = type(etcd.users)()

    monkeypatch.setattr(etcd, "restart_as", restart_without_users)
    return authenticated


def test_a_restore_ends_with_the_users_of_the_spec(from_before_authentication):
    cluster = from_before_authentication
    output = cluster.imagegen(*RESTORE)
    assert "etcd gets the users" in output
    assert "imagegen auth" not in output
    cluster.imagegen("auth", "plan", "--exit-code")


def test_a_cluster_that_was_open_stays_open(from_before_authentication):
    cluster = from_before_authentication
    cluster.etcd.users.is_enabled = False
    assert "imagegen auth apply cluster.yaml" in cluster.imagegen(*RESTORE)
    assert not cluster.etcd.users.is_enabled


def test_the_restore_has_finished_even_if_that_step_fails(from_before_authentication, monkeypatch):
    def fail(*_, **__):
        raise ImagegenError("no answer")

    cluster = from_before_authentication
    monkeypatch.setattr("imagegen.operations.data.restored_users.apply_authentication", fail)
    output = cluster.imagegen(*RESTORE, status=1)
    assert output.rpartition("hint: ")[2].startswith("Run `imagegen auth apply cluster.yaml")
    assert {*list_kinds(cluster.imagegen(*STATUS, status=1), about="error")} == {
        "authentication-off",
        "users-not-applied",
    }
