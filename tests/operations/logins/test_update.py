"""`apply --ssh` adds and removes keys, and never locks the operator out."""

import pytest

from imagegen.on_member.scripts import ssh_key_trial
from tests.harness.simulation.logins import Logins
from tests.helpers.command import tree
from tests.helpers.kinds import list_kinds
from tests.operations.edits.operator import APPLY
from tests.operations.logins.team import ANN, BOB, ME, Team, fingerprint


@pytest.fixture
def team(tmp_path):
    return Team(tmp_path / "team")


def test_a_key_is_replaced_without_a_restart(team):
    assert team.list_differences() == []
    starts = team.count_starts()
    team.spec["ssh_authorized_keys"] = [ME, BOB]
    assert "for running members: imagegen apply" in team.run("diff")
    team.run("build --refresh")  # this must not erase the difference
    assert len(team.list_differences("ssh-key")) == 9
    output = team.run(APPLY)
    assert f"add to a, b, c: SSH key {fingerprint(BOB)} (bob@desk) of debian\n" in output
    assert f"remove from a, b, c: SSH key {fingerprint(ANN)} (ann@desk) of debian\n" in output
    assert team.read() == [ME, BOB]
    assert [line.rpartition(" ")[2] for line in team.read("root")] == ["me@desk"]
    assert "no differences" in output
    assert list_kinds(team.run("diff --ssh --exit-code")) == []
    assert team.count_starts() == starts
    assert not [path for path in tree(team.folder / "disks") if "undo-logins" in path]


def test_a_dry_run_and_a_declined_plan_change_no_key(team):
    team.spec["ssh_authorized_keys"] = [ME, BOB]
    assert "remove from a, b, c" in team.run("apply --ssh --dry-run")
    assert team.cluster.try_imagegen("apply", "--ssh", typed="n\n").returncode == 1
    assert team.read() == [ME, ANN]


def test_comments_and_order_do_not_count(team):
    team.spec["ssh_authorized_keys"] = [ANN.replace("desk", "laptop"), ME]
    assert team.list_differences() == []


def test_a_key_is_restricted(team):
    restricted = f'from="192.0.2.7",no-pty {ANN}'
    output = team.apply(ME, restricted)
    assert "change the options on a, b, c" in output
    assert 'of debian, to from="192.0.2.7",no-pty\n' in output
    assert team.read() == [ME, restricted]
    assert team.list_differences() == []


@pytest.mark.parametrize("keys", [[BOB], [f'from="192.0.2.7" {ME}', BOB]])
def test_the_operator_is_not_locked_out(team, keys):
    output = team.apply(*keys, status=1)
    assert "error[lockout]: a, b, c: " in output
    assert "Permission denied" in output
    assert [sorted(machine.read("debian")) for machine in team.machines] == [
        sorted([ME, ANN, BOB])
    ] * 3
    team.cluster.operator_keys = (BOB,)
    team.run(APPLY)
    assert sorted(team.read()) == sorted(keys)


def test_a_spec_without_any_key_removes_none(team):
    assert "a spec without any key removes none" in team.apply(status=1)
    assert team.read() == [ME, ANN]


def test_a_key_goes_while_etcd_is_down(team):
    for server in team.cluster.etcd.servers:
        team.cluster.stop(server.name)
        server.fails_with |= {server.version}
    output = team.apply(ME, status=1)
    assert "ssh-keys-changed" in list_kinds(output)
    assert "etcd keeps running" not in output
    assert team.read() == [ME]


@pytest.mark.parametrize(("keys", "advice"), [([ME], "earlier run, keep"), ([ME, BOB], "so keep")])
def test_a_member_that_is_off_is_named(team, keys, advice):
    team.cluster.power_off("b")
    output = team.apply(*keys, status=1)
    assert "error[ssh-keys-not-changed]: b: " in output
    assert f"{advice} the old private key" in output
    assert [machine.read("debian") for machine in team.machines] == [keys, [ME, ANN], keys]
    team.cluster.power_on("b")
    team.run(APPLY)
    assert team.read() == keys


def test_a_lockout_does_not_keep_etcd_from_being_changed(team):
    team.spec["etcd"] = {"quota": "4GiB"}
    team.apply(BOB, status=1)
    assert {item["kind"] for item in team.list_differences()} == {"ssh-key"}


def test_an_old_spec_changes_no_key_but_the_rest(team):
    team.apply(ME, BOB)
    team.spec["etcd"] = {"quota": "4GiB"}
    output = team.apply(ME, ANN, status=1)
    assert "old-ssh-keys" in list_kinds(output)
    assert f"'{ANN}' | sudo -u debian tee -a /home/debian/.ssh/authorized_keys" in output
    assert team.read() == [ME, BOB]
    assert {item["kind"] for item in team.list_differences()} == {"ssh-key"}
    team.add_by_hand("debian", ANN)
    team.run(APPLY)
    assert team.read() == [ME, ANN]


def test_a_new_machine_does_not_get_a_key_that_the_others_have_lost(team):
    team.apply(ME)
    team.run("build --force")
    team.cluster.install_seeds("b")
    team.spec["ssh_authorized_keys"] = [ME, ANN]
    team.run(f"{APPLY} --member b", status=1)
    assert team.read() == [ME]


@pytest.mark.slow
def test_a_new_machine_with_a_removed_key_is_named(team):
    team.apply(ME)
    team.spec["ssh_authorized_keys"] = [ME, ANN]
    team.run("build --force")
    team.cluster.install_seeds("b")
    found = {item["member"]: item["what"] for item in team.list_differences("ssh-key")}
    assert found["b"].startswith("should go")
    team.apply(ME)
    assert team.read() == [ME]


def test_an_old_copy_of_the_store_is_refused(team, tmp_path):
    team.run(APPLY)
    old = team.cluster.share_with(tmp_path / "old")
    team.apply(ME, ANN, BOB)
    assert "old-store" in list_kinds(old.imagegen(*APPLY.split(), status=1))
    assert team.read() == [ME, ANN, BOB]


def test_scripts_say_that_they_change_no_key(team):
    assert "needs-ssh" not in list_kinds(team.run("apply"))
    team.spec["ssh_authorized_keys"] = [ME]
    team.run("build --refresh")
    assert "needs-ssh" in list_kinds(team.run("apply"))


def interrupt_trial(team, monkeypatch):
    """Lose the connection to the first member while its removal is on trial."""

    def lose_connection(*_):
        patch.setattr("imagegen.operations.logins.update.run_for_result", lambda *_: None)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(Logins, "try_login", lose_connection)
        team.apply(ME, status=130)
    assert team.get_logins("a").read("debian") == [ME]


@pytest.mark.slow
def test_an_unconfirmed_removal_is_still_a_difference(team, monkeypatch):
    interrupt_trial(team, monkeypatch)
    assert {item["member"] for item in team.list_differences()} == {"a", "b", "c"}
    team.run(APPLY)
    assert team.read() == [ME]


def test_the_undo_keeps_what_a_person_has_added(team, monkeypatch):
    def add_and_fail(logins, *_):
        logins.add("debian", "# added in the meantime", BOB)
        return "Permission denied"

    monkeypatch.setattr(Logins, "try_login", add_and_fail)
    team.apply(ME, status=1)
    assert team.get_logins("a").read("debian") == [ME, "# added in the meantime", BOB, ANN]


def test_a_login_after_the_undo_has_begun_proves_nothing(team, monkeypatch):
    def log_in_late(*_):
        for server in team.cluster.etcd.servers:
            server.locate(ssh_key_trial.TRIAL_MARK).unlink(missing_ok=True)

    monkeypatch.setattr(Logins, "try_login", log_in_late)
    assert "the old SSH keys are back" in team.apply(BOB, status=1)
    assert ME in team.read()
