"""Which keys are imagegen's, and which only a person may change."""

import json
import re
import subprocess

import pytest

from tests.harness.simulation.logins import SEED_COPY
from tests.helpers.kinds import list_kinds
from tests.operations.edits.operator import APPLY
from tests.operations.logins.team import ANN, BOB, ME, SITE, Team, fingerprint

WITH_SITE = {"extra_user_data": {"ssh_authorized_keys": [SITE]}}
OPEN_ROOT = {"extra_user_data": {"disable_root": False}}


def remove_as_printed(team):
    """Run the command of each remedy on its member, without sudo."""
    for item in team.list_differences():
        [(command, path)] = re.findall(r"sudo (sed .*) (\S+)$", item["remedy"])
        file = team.cluster.etcd.server(item["member"]).locate(path)
        subprocess.run(("sh", "-c", f'{command} "$0"', file), check=True)


def test_the_keys_of_others_stay_with_the_same_bytes(tmp_path):
    team = Team(tmp_path, **WITH_SITE)
    addition = b"# J\xfcrgen's\r\n\n" + BOB.encode() + b"\r"  # and no end of the line
    for machine in team.machines:
        with machine.locate("debian").open("ab") as file:
            file.write(addition)
    output = team.apply(ME)
    assert f"not from the spec: {fingerprint(BOB)} (bob@desk)\n" in output
    expected = f"{ME}\n{SITE}\n".encode() + addition + b"\n"
    assert team.get_logins("a").locate("debian").read_bytes() == expected
    assert team.list_differences() == []


def test_a_key_that_has_left_the_sites_file_is_only_a_note(tmp_path):
    team = Team(tmp_path, **WITH_SITE)
    del team.spec["extra_user_data"]
    assert fingerprint(SITE) in team.run("diff --ssh --exit-code")
    assert "for running members: make the change" in team.run("diff")


@pytest.mark.slow
def test_a_key_stays_while_the_site_lists_it(tmp_path):
    team = Team(tmp_path)
    team.spec["extra_user_data"] = {"ssh_authorized_keys": [ANN]}
    assert f"debian keeps SSH key {fingerprint(ANN)} (ann@desk)" in team.apply(ME)
    assert team.read() == [ME, ANN]
    del team.spec["extra_user_data"]
    team.run(APPLY)
    assert team.read() == [ME]


def test_a_key_moves_to_another_account(tmp_path):
    team = Team(tmp_path, users=[{"name": "ops", "ssh_authorized_keys": [BOB]}])
    team.spec["users"] = [{"name": "ops", "ssh_authorized_keys": [ANN]}]
    assert "for running members: imagegen apply" in team.run("diff")
    team.apply(ME, BOB)
    assert (team.read(), team.read("ops")) == ([ME, BOB], [ANN])
    assert list_kinds(team.run("diff --ssh --exit-code")) == []


def test_the_default_user_may_also_be_one_of_the_users(tmp_path):
    team = Team(tmp_path, users=[{"name": "debian", "ssh_authorized_keys": [BOB]}])
    assert team.list_differences() == []
    team.spec["users"][0]["ssh_authorized_keys"] = [ANN]
    team.apply(ME)
    assert team.read() == [ME, ANN]


def test_no_account_is_created(tmp_path):
    team = Team(tmp_path)
    team.spec["users"] = [{"name": "ops", "ssh_authorized_keys": [BOB]}]
    assert "no-account" in list_kinds(team.run(APPLY))
    assert "ops" not in team.get_logins("a").read_accounts()
    team.add_by_hand("ops")
    team.run(APPLY)
    assert team.read("ops") == [BOB]


@pytest.mark.slow
def test_an_account_that_has_left_the_spec_is_a_difference(tmp_path):
    users = [{"name": "ops", "ssh_authorized_keys": [BOB]}]
    team = Team(tmp_path, users=users)
    del team.spec["users"]
    assert "the account has left the spec" in team.run(APPLY, status=1)
    assert team.read("ops") == [BOB]
    remove_as_printed(team)
    team.spec["users"] = users
    assert "old-ssh-keys" in list_kinds(team.run(APPLY, status=1))


@pytest.mark.slow
def test_a_removed_key_in_another_account_is_left_to_a_person(tmp_path):
    team = Team(tmp_path)
    team.add_by_hand("other", ANN, BOB)
    assert "ssh-key-stays" in list_kinds(team.apply(ME, status=1))
    assert (team.read(), team.read("other")) == ([ME], [ANN, BOB])
    remove_as_printed(team)
    assert (team.list_differences(), team.read("other")) == ([], [BOB])


def test_a_link_is_not_written(tmp_path):
    team = Team(tmp_path)
    file = team.get_logins("b").locate("debian")
    file.symlink_to(target := file.rename(tmp_path / "managed-elsewhere"))
    output = team.apply(ME, BOB, status=1)
    assert "that file is a link\n  to repair: check that your own login does not need" in output
    assert f"'{BOB}' | sudo -u debian tee -a " in output
    assert file.is_symlink()
    assert target.read_text() == f"{ME}\n{ANN}\n"
    assert team.get_logins("c").read("debian") == [ME, BOB]


def test_a_shared_file_is_not_written(tmp_path):
    team = Team(tmp_path)
    machine = team.cluster["a"]
    machine.write("/etc/ssh/sshd_config", b"AuthorizedKeysFile /etc/ssh/all .ssh/authorized_keys")
    machine.write("/etc/ssh/all", f"{ANN}\n".encode())
    assert "is in /etc/ssh/all: that file is shared" in team.apply(ME, BOB, status=1)
    assert machine.server.locate("/etc/ssh/all").read_text() == f"{ANN}\n"
    assert team.read() == [ME, BOB]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("settings", "has_gained"),
    [
        ({}, False),
        (OPEN_ROOT, False),
        (OPEN_ROOT | {"ssh": {"user": "root"}}, True),
        ({"extra_user_data": {"user": {"name": "root"}}}, True),
    ],
)
def test_root_gains_a_key_only_if_it_is_the_login(tmp_path, monkeypatch, settings, has_gained):
    team = Team(tmp_path, **settings)
    monkeypatch.setattr("tests.harness.simulation.logins.Logins.try_login", lambda *_: "")
    team.apply(ME, BOB)
    people = [line.rpartition(" ")[2] for line in team.read("root")]
    assert people == ["me@desk", "bob@desk"][: 1 + has_gained]


@pytest.mark.slow
def test_root_keeps_its_forced_commands(tmp_path):
    team = Team(tmp_path)
    before = team.read("root")
    team.spec["ssh"] = {"user": "root"}
    team.apply(ME, ANN, BOB)
    assert team.read("root") == before
    team.spec |= OPEN_ROOT
    team.apply(ME, ANN, BOB)
    assert team.read("root") == [*before, BOB]


def test_a_restricted_key_loses_its_open_copy_of_root(tmp_path):
    team = Team(tmp_path, **OPEN_ROOT)
    team.apply(ME, f'from="192.0.2.7" {ANN}')
    assert team.read("root") == [ME]
    assert team.list_differences() == []


@pytest.mark.slow
def test_older_seeds_need_one_apply_before_the_first_edit(tmp_path):
    team = Team(tmp_path, **WITH_SITE)
    team.make_seeds_older()
    assert team.list_differences() == []
    team.run(APPLY)
    del team.spec["extra_user_data"]
    team.apply(ME)
    assert team.read() == [ME, SITE]


@pytest.mark.slow
@pytest.mark.parametrize("is_scrubbed", [False, True])
def test_an_unlisted_key_of_an_older_seed_stays_as_a_difference(tmp_path, is_scrubbed):
    team = Team(tmp_path, **WITH_SITE)
    team.make_seeds_older()
    for server in team.cluster.etcd.servers if is_scrubbed else ():
        server.locate(SEED_COPY).unlink()
    team.add_by_hand("debian", BOB)
    assert "an older seed had it" in team.apply(ME, status=1)
    assert team.read() == [ME, ANN, SITE, BOB]
    team.run("build --refresh")
    remove_as_printed(team)
    assert team.read() == [ME, SITE, BOB]
    assert team.list_differences() == []
    assert "old-ssh-keys" in list_kinds(team.apply(ME, ANN, status=1))


@pytest.mark.slow
@pytest.mark.parametrize("is_older", [False, True])
def test_the_key_of_an_old_seed_on_a_new_root_disk_goes_again(tmp_path, is_older):
    team = Team(tmp_path)
    team.apply(ME, BOB)
    team.cluster.install_seeds("b")
    if is_older:
        team.cluster["b"].server.locate("/etc/imagegen/seed-logins.json").unlink()
    assert {item["member"] for item in team.list_differences("ssh-key")} == {"b"}
    team.run(f"{APPLY} --member b")
    assert team.read() == [ME, BOB]


@pytest.mark.slow
def test_the_first_apply_on_an_older_store_leaves_no_new_stamp(tmp_path):
    team = Team(tmp_path / "team")
    file = team.cluster.pki / "made/stamps.json"
    stamps = json.loads(file.read_text())["stamps"]
    file.write_text(json.dumps({"stamps": stamps}))
    team.run(APPLY)
    assert json.loads(file.read_text())["stamps"] == stamps
    team.apply(ME)
    assert len(json.loads(file.read_text())["stamps"]) == len(stamps) + 1


def test_unknown_keys_are_a_difference_only_after_an_edit(tmp_path):
    team = Team(tmp_path)
    team.cluster["a"].write("/etc/ssh/sshd_config", b"Bad configuration option")
    assert "ssh-keys-not-compared" in list_kinds(team.run("diff --ssh --exit-code"))
    assert "Bad configuration option" in team.apply(ME, status=1)
    assert [machine.read("debian") for machine in team.machines] == [[ME, ANN], [ME], [ME]]


def test_a_damaged_record_names_its_remedy(tmp_path):
    team = Team(tmp_path)
    team.cluster["a"].write("/etc/imagegen/logins.json", b'{"given": 1}')
    assert team.list_remedies() == {"restore /etc/imagegen/logins.json from a backup, or delete it"}
