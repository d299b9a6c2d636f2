"""Each kind of finding has a test that follows its hint, or a reason why it does not need one."""

from imagegen.health.kinds import Kind
from imagegen.operations.drift.difference import DifferenceKind
from tests.conftest import ROOT
from tests.health.hints.faults import FAULTS
from tests.health.hints.incidents import INCIDENTS
from tests.health.hints.operator import DIFF

_REMEDIES = "operations/drift/test_comparison.py:test_a_change_is_named_and_its_remedy_removes_it"
#: The kinds whose printed hint another test than test_hints.py follows.
FOLLOWED_ELSEWHERE = {
    "abandoned-cluster ignored-seed": "machines/reuse.py:restored_without_steps",
    "authentication-off missing-users": (
        "health/test_authentication_check.py:test_status_leads_to_the_users_of_the_spec"
    ),
    "restored-password": (
        "operations/data/test_restored_users.py"
        ":test_an_old_copy_leaves_a_newer_password_and_applies_the_rest"
    ),
    "users-not-applied": (
        "operations/data/test_restored_users.py:test_status_fails_until_an_interrupted_step_is_taken"
    ),
    "member-is-user": "real_etcd/test_ended_access.py:test_a_user_with_a_members_name_is_renamed",
    "foreign-data": "machines/causes.py:cloned_for_new_member",
    "never-started": "machines/causes.py:fewer_modules",
    "old-disk": "machines/causes.py:rolled_back",
    "old-members shared-ca": "real_etcd/test_adopt.py:test_kubeadm_to_new_machines",
    "rejected-client": "real_clients/test_procedures.py:test_a_forgotten_client_stops_the_rotation",
    "wrong-store": "real_etcd/test_recovery.py:test_the_store_is_lost",
    "diff:user": "cli/commands/test_auth.py:test_only_a_grant_that_etcd_lacks_leads_to_its_command",
    "diff:client": "cli/commands/test_auth.py:test_a_client_that_has_left_the_spec_is_a_difference",
    "diff:ssh-key": "machines/ssh_keys.py:older_ssh_keys",
    "diff:mount": "machines/edits/storage.py:damaged_mount",
    "diff:rejected": "machines/edits/certificates.py:damaged_name",
    "diff:unknown-ca diff:unwanted-file diff:permissions": _REMEDIES,
}
NOT_FOLLOWED = {
    "the hint only looks": (
        "authentication ca-rotation crashes cut-off data-not-compared etcd-error lag link member-id"
        " odd-answer refused slow store-unchecked writes-stuck diff:cluster"
    ),
    "the hint comes from the member, and the tests of first boot have its causes": "first-boot",
    "the repair is outside imagegen, and can be undone": (
        "clock-skew disk-full mtu second-cluster slow-disk source-address stalled-disk"
        " wrong-machine"
    ),
    "the repair is `apply`, `backup now` or enabling a unit, which can be repeated and undone": (
        "backup member-programs no-tls open-to-anyone diff:arguments diff:restart diff:service"
    ),
    "the hint names a release, but not a command": "etcd-release",
    "the hint is that of `old-store`": "unknown-cluster",
}


def test_every_kind_has_a_test_or_a_reason():
    situations = (*INCIDENTS.values(), *FAULTS.values())
    lists = (*(item.kinds for item in situations), *FOLLOWED_ELSEWHERE, *NOT_FOLLOWED.values())
    kinds = {*Kind} | {f"{DIFF}{kind}" for kind in DifferenceKind}
    assert {*" ".join(lists).split()} == kinds


def test_the_other_tests_exist():
    for place in FOLLOWED_ELSEWHERE.values():
        file, function = place.split(":")
        assert f"def {function}(" in (ROOT / "tests" / file).read_text()
