"""A restore ends with the right users, also without a member or with an old copy of the store."""

import copy
import shutil

import pytest
import yaml

from imagegen.base.problems import ImagegenError
from imagegen.store.store import Store
from tests.helpers.database import add_digest, format_version, make_database
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section
from tests.operations.edits.operator import APPLY, Operator, make_spec

RESTORE, AUTH_APPLY = "snapshot restore cluster.yaml old.db --ssh --yes", "auth apply --yes --ssh"
ROTATE = "auth rotate cluster.yaml pw"
READER = {"grants": [{"prefix": "/a/", "access": "read"}]}


class Site(Operator):
    """A cluster with authentication, whose snapshots have its users."""

    def __init__(self, folder):
        clients = [{"name": "admin", "access": "root"}, {"name": "pw", "password": True, **READER}]
        install = yaml.safe_load(install_section("3.6.18"))
        super().__init__(folder, make_spec(authentication=True, clients=clients, **install))
        self.run(AUTH_APPLY)

    @property
    def users(self):
        return self.cluster.etcd.users

    @property
    def has_stored_password(self):
        stored = Store(self.cluster.pki, "made").load_existing().pki.passwords["pw"]
        return self.users.passwords["pw"] == stored.encode()

    def save_snapshot(self):
        etcd, saved = self.cluster.etcd, copy.deepcopy(self.users)
        database = make_database([format_version(2, "a")], users=saved.granted)
        (self.folder / "old.db").write_bytes(add_digest(database))

        def restart_as(cluster):
            type(etcd).restart_as(etcd, cluster)
            etcd.users = copy.deepcopy(saved)

        etcd.restart_as = restart_as

    def withdraw_root(self):
        self.spec["clients"][0] = {"name": "admin", **READER}
        self.run(AUTH_APPLY)

    def copy_store(self):
        shutil.copytree(self.cluster.pki, self.folder / "copy", symlinks=True)

    def return_to_copy(self):
        shutil.rmtree(self.cluster.pki)
        (self.folder / "copy").rename(self.cluster.pki)

    def list_errors(self, command):
        return list_kinds(self.run(command, status=1), about="error")


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path / "site")


def test_the_users_follow_at_the_first_quorum_although_a_member_is_lost(site):
    site.save_snapshot()
    site.run(ROTATE)
    site.withdraw_root()
    site.cluster.power_off("c")
    assert "users-not-applied" not in site.list_errors(RESTORE)
    assert (site.has_stored_password, site.users.granted["admin"]) == (True, {"admin"})


@pytest.mark.slow
def test_status_fails_until_an_interrupted_step_is_taken(site, monkeypatch):
    def fail(*_, **__):
        raise ImagegenError("the connection was lost")

    site.save_snapshot()
    site.withdraw_root()
    with monkeypatch.context() as patch:
        patch.setattr("imagegen.operations.data.restored_users.apply_authentication", fail)
        assert site.list_errors(RESTORE) == ["users-not-applied"]
    assert site.list_errors("status --ssh") == ["users-not-applied"]
    assert "imagegen auth apply cluster.yaml --ssh" in site.run("status --wait 1s", status=1)
    site.cluster.power_off("c")
    site.cluster.replace_machine("c")
    site.run(AUTH_APPLY)
    assert site.users.granted["admin"] == {"admin"}
    site.run("status --ssh")


def test_after_a_restore_by_hand_only_waiting_does_not_fail(site):
    site.save_snapshot()
    site.run(RESTORE.replace(" --ssh", ""))
    for name in site.cluster.names:
        folder = site.cluster.output / "restore" / name
        shutil.copy(site.folder / "old.db", folder / "snapshot.db")
        assert site.cluster.run(name, "sh", str(folder / "apply.sh")).returncode == 0
    assert site.list_errors("status") == ["users-not-applied"]
    site.run("status --wait 1s")
    site.run(AUTH_APPLY)
    site.run("status")


@pytest.mark.parametrize("remedy", [ROTATE, f"{AUTH_APPLY} --reset-passwords"])
def test_an_old_copy_leaves_a_newer_password_and_applies_the_rest(site, remedy):
    site.copy_store()
    site.run(ROTATE)
    present = site.users.passwords["pw"]
    site.save_snapshot()
    site.withdraw_root()
    site.return_to_copy()
    assert site.list_errors(RESTORE) == ["restored-password"]
    assert (site.users.passwords["pw"], site.users.granted["admin"]) == (present, {"admin"})
    assert site.list_errors("status") == ["restored-password"]
    site.run(remedy)
    assert site.has_stored_password
    site.run("status")


@pytest.mark.slow
def test_an_old_copy_ends_the_password_that_it_shares_with_the_snapshot(site):
    site.copy_store()
    site.save_snapshot()
    site.run(ROTATE)
    site.return_to_copy()
    assert site.list_errors(RESTORE) == ["restored-password"]
    assert not site.has_stored_password


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_running", [True, False])
def test_a_forgotten_password_goes_only_if_the_cluster_had_the_stores(site, is_running):
    present, site.users.passwords["pw"] = site.users.passwords["pw"], b"forgotten"
    site.save_snapshot()
    site.users.passwords["pw"] = present
    for name in () if is_running else site.cluster.names:
        site.cluster.stop(name)
    site.run(RESTORE, status=int(not is_running))
    assert site.has_stored_password is is_running


@pytest.mark.slow
def test_old_stamps_leave_all_users_to_catch_up(site):
    site.copy_store()
    site.save_snapshot()
    site.run("certs renew --ssh --yes")
    site.return_to_copy()
    site.spec["clients"][0] = {"name": "admin", **READER}
    assert "store catch-up" in site.run(RESTORE, status=1)
    assert site.users.granted["admin"] == {"root"}
    assert "Fix `old-store` first" in site.run("status --ssh", status=1)
    site.run("store catch-up --ssh --yes")
    assert "users-not-applied" in site.list_errors("status --ssh")
    site.run(AUTH_APPLY)
    assert site.users.granted["admin"] == {"admin"}


@pytest.mark.parametrize("end", ["deleted", "revoked", "none", "shared"])
def test_only_the_user_of_an_ended_client_is_deleted(site, end):
    site.users.granted["by-hand"], site.users.passwords["by-hand"] = set(), b""
    site.save_snapshot()
    del site.users.granted["by-hand"], site.spec["clients"][0]
    if end in ("deleted", "shared"):
        del site.users.granted["admin"]
    if end == "revoked":
        site.run("certs revoke --client admin --ssh --yes")
    if end == "shared":
        site.spec["clients"].append({"name": "new", "common_name": "admin", **READER})
        site.run("build --refresh")
        site.run(APPLY)
    output, is_ended = site.run(RESTORE), end in ("deleted", "revoked")
    assert ("to delete afterwards: admin\n" in output) is is_ended
    assert site.users.granted.keys() == {"root", "client", "pw", "by-hand", "admin"} - (
        {"admin"} if is_ended else set()
    )
