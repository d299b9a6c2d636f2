"""A member brings its own SSH keys in line: at first boot, and on an old root disk."""

import errno
import os

import pytest

from imagegen.documents import guest
from imagegen.health.machine_check import MemberStamp
from imagegen.on_member.common.data import KEPT_STATE
from imagegen.on_member.common.files import write_file
from imagegen.on_member.common.kept_state import keep_newest_state
from imagegen.on_member.common.own_keys import add_seed_keys
from tests.harness.simulation.scripts import call_on
from tests.helpers.kinds import list_kinds
from tests.operations.edits.operator import APPLY
from tests.operations.logins.team import ANN, BOB, ME, SITE, Team

LIMITED = f'from="192.0.2.7" {ANN}'


class DiskTeam(Team):
    """Member b can get the root disk of its first seed again."""

    def __init__(self, folder, **settings):
        super().__init__(folder, data_disk={"device": "/dev/disk/by-id/etcd"}, **settings)
        self.machine = self.cluster["b"]
        self.start_etcd()

    def start_etcd(self):
        return call_on(self.machine, keep_newest_state, {})

    def replace_root_disk(self):
        path = self.machine.server.locate(self.machine.data / "member" / KEPT_STATE)
        copy = path.read_bytes()
        self.cluster.install_seeds("b")
        path.write_bytes(copy)

    def read_own(self, account="debian"):
        return self.get_logins("b").read(account)

    @property
    def is_behind(self):
        return MemberStamp.parse(self.machine.server.locate(guest.STAMP).read_text()).is_behind


def test_first_boot_adds_the_keys_that_a_site_has_replaced(tmp_path):
    team = Team(tmp_path, extra_user_data={"runcmd": ["true"]})
    team.get_logins("b").locate("debian").write_text(f"{SITE}\nno-pty {ANN}\n")
    assert call_on(team.cluster["b"], lambda config: [*add_seed_keys(config)], {}) == []
    assert team.get_logins("b").read("debian") == [SITE, f"no-pty {ANN}", ME]


def test_a_repeated_first_boot_does_not_undo_apply(tmp_path):
    team = Team(tmp_path)
    team.apply(ME)
    call_on(team.cluster["b"], lambda config: [*add_seed_keys(config)], {})
    assert team.read() == [ME]


def test_an_old_root_disk_takes_the_keys_and_the_removals_once(tmp_path):
    team = DiskTeam(tmp_path, extra_user_data={"disable_root": False})
    team.cluster.operator_keys = (ME, BOB)
    team.apply(BOB, LIMITED)
    team.replace_root_disk()
    assert "out of date" in team.start_etcd()
    assert (sorted(team.read_own()), team.read_own("root")) == ([LIMITED, BOB], [])
    assert (team.is_behind, team.list_differences("ssh-key")) == (False, [])
    team.get_logins("b").add("debian", ME)
    team.start_etcd()
    assert ME in team.read_own()


def test_a_removal_is_kept_although_the_rest_of_apply_has_failed(tmp_path):
    team = DiskTeam(tmp_path)
    team.spec["ssh_authorized_keys"] = [ME]
    stamp = team.machine.server.locate(guest.STAMP).read_text()
    team.spec["etcd"] = {"quota": "4GiB"}
    team.cluster.power_off("a")
    team.run(APPLY, status=1)
    assert team.machine.server.locate(guest.STAMP).read_text() == stamp
    team.replace_root_disk()
    team.start_etcd()
    assert team.read_own() == [ME]


def test_a_removal_without_a_login_is_not_in_the_copy(tmp_path):
    team = DiskTeam(tmp_path)
    assert "lockout" in list_kinds(team.apply(BOB, status=1))
    team.replace_root_disk()
    team.start_etcd()
    assert team.read_own() == [ME, ANN, BOB]


@pytest.mark.slow
def test_a_newer_seed_wins(tmp_path):
    team = DiskTeam(tmp_path)
    team.apply(ME)
    team.spec["ssh_authorized_keys"] = [ME, ANN]
    team.run("build --force")
    team.replace_root_disk()
    team.start_etcd()
    assert team.read_own() == [ME, ANN]


def test_nothing_is_removed_if_a_key_cannot_be_added_and_status_fails(tmp_path):
    team = DiskTeam(tmp_path, users=[{"name": "ops", "ssh_authorized_keys": [SITE]}])
    team.spec["users"][0]["ssh_authorized_keys"].append(BOB)
    team.apply(ME)
    team.replace_root_disk()
    file = team.get_logins("b").locate("ops")
    file.symlink_to(file.rename(tmp_path / "elsewhere"))
    team.start_etcd()
    assert (team.read_own(), team.is_behind) == ([ME, ANN], True)
    assert "gone-back" in list_kinds(team.run("status --ssh", status=1))
    team.run(APPLY)
    assert team.read_own() == [ME]
    team.run("status --ssh")


def test_the_error_for_an_immutable_file_has_its_path(tmp_path, monkeypatch):
    def refuse(source, target, **_):
        raise PermissionError(errno.EPERM, "Operation not permitted", source, None, target)

    monkeypatch.setattr(os, "rename", refuse)
    with pytest.raises(PermissionError) as caught:
        write_file(tmp_path / "authorized_keys", "")
    assert str(caught.value).endswith(f"Operation not permitted: '{tmp_path}/authorized_keys'")
