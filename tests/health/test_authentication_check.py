"""`status` fails while etcd lacks the spec's `authentication`, and names the users it lacks."""

from tests.harness.simulation.operator import APPLY, SSH, STATUS
from tests.helpers.kinds import list_kinds

AUTH_APPLY = ("auth", "apply", "cluster.yaml", "--yes")


def test_status_leads_to_the_users_of_the_spec(authenticated):
    users = authenticated.etcd.users
    users.is_enabled = False
    output = authenticated.imagegen(*STATUS, status=1)
    assert list_kinds(output, about="error") == ["authentication-off"]
    assert "imagegen auth apply cluster.yaml" in output
    authenticated.imagegen(*AUTH_APPLY)

    del users.granted["web"], users.passwords["web"]
    output = authenticated.imagegen(*STATUS)
    assert "missing-users" in list_kinds(output, about="warning")
    authenticated.imagegen(*AUTH_APPLY)
    assert "missing-users" not in list_kinds(authenticated.imagegen(*STATUS))


def test_an_open_cluster_blocks_neither_a_script_that_waits_nor_a_repair(authenticated):
    authenticated.etcd.users.is_enabled = False
    output = authenticated.imagegen(*STATUS, "--wait", "1s")
    assert "authentication-off" in list_kinds(output, about="warning")
    authenticated.imagegen(*APPLY, *SSH, "--restart")
