"""What members have received: the record, and the commands that decide by it."""

import re
import shutil

import pytest

from imagegen._version import __version__
from imagegen.documents import guest
from imagegen.session.session import Session
from imagegen.store.received import Certainty, Item, Received
from imagegen.store.state_files import HAS_RUN, OBSERVED_EVENTS, SUBJECTS, list_state_files
from imagegen.store.store import Store
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.command import Run, edit, spec_of
from tests.helpers.releases import install_section

SETTING = "etcd: {settings: {ETCD_MAX_WALS: '7'}}\n"
APPLY = ("apply", "cluster.yaml", "--ssh", "--yes")
BUILD = ("build", "cluster.yaml", "--force")


@pytest.fixture
def running(simulated: SimulatedCluster) -> SimulatedCluster:
    """Return a cluster that `status` has seen."""
    simulated.imagegen("status", "cluster.yaml")
    return simulated


def add(cluster: SimulatedCluster, text: str) -> None:
    cluster.path.write_text(cluster.path.read_text() + text)


def read_defaults(cluster: SimulatedCluster, name: str = "a") -> str:
    return cluster[name].server.locate(guest.ETCD_DEFAULTS).read_text()


def get_received(cluster: SimulatedCluster, name: str) -> Received:
    session = Session(cluster.loaded, cluster.options)
    return session.get_received(next(m for m in session.cluster.members if m.name == name))


def test_an_item_keeps_all_possible_values_until_one_is_confirmed():
    item = Item(value="1").add("2", Certainty.WRITTEN).add("3", Certainty.POSSIBLE)
    assert (item.value, item.confirmed, item.possible_values) == ("2", False, {"1", "2", "3"})
    assert item.add("3", Certainty.CONFIRMED) == Item(value="3", confirmed=True)


@pytest.mark.slow
@pytest.mark.parametrize("between", ["nothing", "build", "build and delete", "unused script"])
def test_apply_removes_a_setting_whatever_happened_in_between(running, between):
    add(running, SETTING)
    running.imagegen(*APPLY)
    assert "ETCD_MAX_WALS=7" in read_defaults(running)
    edit(running.path, SETTING, "")
    if between.startswith("build"):
        assert "old values of: ETCD_MAX_WALS" in running.imagegen(*BUILD)
    if between.endswith("delete"):
        shutil.rmtree(running.output)
    if between.endswith("script"):
        running.imagegen("apply", "cluster.yaml")
    assert "warning" not in running.imagegen(*APPLY)
    assert "ETCD_MAX_WALS" not in read_defaults(running)


@pytest.mark.slow
def test_a_setting_that_is_added_by_hand_after_its_removal_stays(running):
    add(running, SETTING)
    running.imagegen(*APPLY)
    edit(running.path, SETTING, "")
    running.imagegen(*APPLY)
    running["a"].write(guest.ETCD_DEFAULTS, f"{read_defaults(running)}ETCD_MAX_WALS=9\n".encode())
    assert "also sets ETCD_MAX_WALS" in running.imagegen(*APPLY)
    assert "ETCD_MAX_WALS=9" in read_defaults(running)


@pytest.mark.slow
def test_a_build_names_the_members_without_a_setting_until_they_have_it(running):
    add(running, SETTING)
    running.imagegen(*APPLY, "--member", "a", "--member", "c")
    for _ in range(2):
        assert (
            "note[unapplied]: b: running members may still use the old values"
            in running.imagegen(*BUILD)
        )
    running.imagegen(*APPLY)
    assert "old values" not in running.imagegen(*BUILD)


@pytest.mark.slow
def test_a_script_for_the_operator_is_only_written(running):
    add(running, SETTING)
    running.imagegen("apply", "cluster.yaml")
    assert get_received(running, "a").settings["ETCD_MAX_WALS"] == Item(value="7", others=("",))
    assert "unless they already have the new values" in running.imagegen(*BUILD)
    assert "old values" not in running.imagegen(*BUILD)
    running.imagegen(*APPLY)
    received = get_received(running, "a")
    assert received.settings["ETCD_MAX_WALS"] == Item(value="7", confirmed=True)
    assert received.programs == Item(value=__version__, confirmed=True)


def test_a_setting_that_cannot_change_is_named_without_the_seeds(running):
    shutil.rmtree(running.output / "members")
    add(running, "etcd: {data_directory: /srv/etcd}\n")
    note = "running members still use the old values of: ETCD_DATA_DIR"
    assert note in running.imagegen("apply", "cluster.yaml")
    assert note in running.imagegen(*BUILD)


@pytest.mark.slow
def test_keys_are_sent_until_the_member_confirms_them_and_again_after_store_use(running):
    def list_keys() -> list[str]:
        running.imagegen("certs", "renew", "cluster.yaml", "--before", "0")
        return sorted({path.parent.name for path in running.output.glob("renew/*/*-key.pem")})

    running.imagegen("certs", "renew", "cluster.yaml", "--new-keys", "--member", "b")
    assert list_keys() == ["b"]
    running.imagegen("certs", "renew", "cluster.yaml", "--ssh", "--yes")
    assert list_keys() == []
    running.imagegen("store", "use", "1", "cluster.yaml")
    assert list_keys() == ["b"]


@pytest.mark.slow
def test_the_records_do_not_use_up_generations(running):
    add(running, SETTING)
    running.imagegen(*APPLY, "--restart")
    running.imagegen(*BUILD)
    assert list(Store(running.pki, "made").list_generations()) == [1]


@pytest.mark.slow
def test_a_mistaken_new_cluster_does_not_erase_what_the_machines_have(running):
    add(running, SETTING)
    running.imagegen(*APPLY)
    edit(running.path, SETTING, "")
    running.imagegen(*BUILD, "--new-cluster", "--offline")
    running.imagegen("store", "use", "1", "cluster.yaml")
    running.imagegen(*BUILD)
    running.imagegen(*APPLY)
    assert "ETCD_MAX_WALS" not in read_defaults(running)


@pytest.mark.slow
def test_machines_keep_their_record_in_a_restore(running):
    add(running, SETTING)
    running.imagegen(*APPLY)
    edit(running.path, SETTING, "")
    running.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    running.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", "--ssh", "--yes")
    assert get_received(running, "a").settings["ETCD_MAX_WALS"].value == "7"


def test_a_replaced_member_starts_with_a_new_record(running):
    running.imagegen("certs", "renew", "cluster.yaml", "--new-keys")
    running.stop("c")
    running.imagegen("member", "replace", "cluster.yaml", "c")
    assert not any(item.others for item in get_received(running, "c").files.values())
    assert any(item.others for item in get_received(running, "a").files.values())


def test_the_store_does_not_keep_the_secrets_of_seeds(tmp_path):
    (tmp_path / "password").write_text("correct horse")
    extra = "extra_user_data: {chpasswd: {users: [{name: a, password: hunter1, type: text}]}}\n"
    backup = "backup: {repository: /srv/backups, password_file: password, client: backup}\n"
    backup += "authentication: true\n" + install_section("3.7.4")
    clients = "clients: [{name: patroni, for: patroni}, {name: backup, access: root}]\n"
    (tmp_path / "c.yaml").write_text(spec_of("c") + extra + backup + clients)
    run = Run("build", "c.yaml", "--for", "patroni", cwd=tmp_path)
    assert run.status == 0, run.err
    password = (tmp_path / "out/c/client/patroni-password").read_text().strip()
    for path in list_state_files(tmp_path / "pki/c"):
        assert not re.search(f"PRIVATE KEY|hunter1|correct horse|{password}", path.read_text())
        assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "text", ["", "[]", '{"members": {"a": {}}, "runs": [7]}', "[" * 9999], ids=len
)
@pytest.mark.parametrize("name", sorted(SUBJECTS.keys() - {HAS_RUN}))  # that one is rewritten
def test_a_damaged_file_is_named_and_can_be_deleted(running, name, text):
    (running.pki / "made" / name).write_text(text)
    assert f"pki/made/{name}: is unreadable" in running.imagegen("apply", "cluster.yaml", status=1)
    if name != OBSERVED_EVENTS:  # without these, status could overlook a loss of data
        assert "made: healthy" in running.imagegen("status", "cluster.yaml")
    (running.pki / "made" / name).unlink()
    running.imagegen("apply", "cluster.yaml")
