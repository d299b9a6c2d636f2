"""Run imagegen.on_member.scripts.restore on a simulated member; tests/real_etcd has real ones."""

import json
import shutil
from itertools import count
from pathlib import Path

import pytest

from imagegen.documents import guest
from imagegen.on_member.scripts.restore import BARRIER
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.machine import SimulatedMachine
from tests.harness.simulation.scripts import run_script
from tests.harness.simulation.wal import encode_wal
from tests.helpers.command import append, edit, tree


@pytest.fixture
def cluster(simulated: SimulatedCluster) -> SimulatedCluster:
    return write_scripts(simulated)


def write_scripts(simulated: SimulatedCluster) -> SimulatedCluster:
    """Begin a restore, and put the snapshot next to the script of member b."""
    (simulated.folder / "saved.db").write_bytes(SNAPSHOT)
    simulated.imagegen("snapshot", "restore", "cluster.yaml", "saved.db", "--yes")
    simulated.get_script("b", "restore").with_name("snapshot.db").write_bytes(SNAPSHOT)
    return simulated


def check_restored(cluster: SimulatedCluster, old_data: dict[str, str]) -> None:
    machine, new_id = cluster["b"], cluster.record.cluster_id
    assert machine.database == SNAPSHOT
    assert tree(machine.data / f"before-{new_id:x}") == old_data
    assert len([*machine.data.glob("before-*")]) == 1
    assert (machine.server.running, machine.server.foreign) == (True, new_id)
    assert machine.server.settings["ETCD_INITIAL_CLUSTER_TOKEN"] == cluster.load_model().token
    assert (
        json.loads(machine.server.locate(guest.CONFIG).read_text())["cluster_id"] == f"{new_id:x}"
    )
    assert not machine.server.locate(guest.KEPT_DEFAULTS).exists()


def test_the_old_data_is_kept_and_a_second_run_keeps_new_writes(cluster):
    old_data = tree(cluster["b"].data)
    [output] = cluster.run_scripts("restore", order="b")
    assert "the old data is in /var/lib/etcd" in output
    check_restored(cluster, old_data)
    cluster["b"].write(cluster["b"].data / "member/snap/db", b"new writes")
    cluster.run_scripts("restore", order="b")
    assert cluster["b"].database == b"new writes"


def test_a_killed_script_continues_and_etcd_never_starts_without_data(cluster, tmp_path):
    old_data = tree(cluster["b"].data)
    for steps in count():
        copy = cluster.copy_to(tmp_path / str(steps))
        machine = copy["b"]
        if run_script(machine, copy.get_script("b", "restore"), steps=steps).returncode == 0:
            break
        is_complete = any(machine.data.glob("member/wal/*.wal"))
        assert is_complete or machine.server.locate(BARRIER).exists()
        assert not machine.server.running or machine.database != SNAPSHOT
        copy.run_scripts("restore", order="b")
        check_restored(copy, old_data)
    assert steps > 8


@pytest.mark.parametrize("content", [None, b"another snapshot"])
def test_only_the_snapshot_with_the_right_digest_is_used(cluster, content):
    file = cluster.get_script("b", "restore").with_name("snapshot.db")
    file.unlink()
    if content:
        file.write_bytes(content)
        cluster["b"].write(guest.SNAPSHOT, content)
    check_refused(cluster, "no snapshot with SHA-256")
    assert cluster["b"].server.starts == 0


def test_etcd_keeps_running_without_space_for_the_new_data(cluster):
    cluster["b"].server.free_space = 100 << 20
    check_refused(cluster, "has 100 MiB free")
    assert cluster["b"].server.starts == 0


def test_the_old_etcd_starts_again_if_the_snapshot_cannot_be_unpacked(cluster):
    cluster["b"].server.fails_with = frozenset({"etcdutl"})
    check_refused(cluster, "etcdutl snapshot restore")


def check_refused(cluster: SimulatedCluster, reason: str) -> None:
    machine = cluster["b"]
    before = tree(machine.data), tree(machine.server.locate("/etc"))
    done = cluster.run_script("b", "restore")
    assert done.returncode == 1
    assert reason in done.stderr
    assert (tree(machine.data), tree(machine.server.locate("/etc"))) == before
    assert machine.server in cluster.etcd.voting


def test_the_data_of_another_cluster_is_refused(cluster):
    machine = cluster["b"]
    machine.write(machine.wal / "0.wal", encode_wal(1, 0xABC))
    machine.write(machine.wal / "1.wal", b"damaged")
    check_refused(cluster, "has the data of cluster abc")
    assert machine.server.starts == 0


def test_data_with_a_damaged_wal_is_replaced_and_kept(cluster):
    cluster["b"].write(cluster["b"].wal / "0.wal", b"damaged")
    old_data = tree(cluster["b"].data)
    cluster.run_scripts("restore", order="b")
    check_restored(cluster, old_data)


def test_an_old_script_keeps_a_database_that_has_lost_its_wal(cluster):
    machine = cluster["b"]
    cluster.run_scripts("restore", order="b")
    machine.write(machine.data / "member/snap/db", b"new writes")
    shutil.rmtree(machine.wal)
    cluster.run_scripts("restore", order="b")
    kept = {path.read_bytes() for path in machine.data.glob("before-*/member/snap/db")}
    assert kept == {b"a database", b"new writes"}


@pytest.fixture
def with_separate_wal(simulated, tmp_path) -> SimulatedCluster:
    spec = simulated.path.read_text() + "etcd: {wal_directory: /var/lib/etcd/wal}\n"
    cluster = SimulatedCluster(tmp_path / "other", spec, now=simulated.now).install_seeds()
    shutil.copy(cluster["b"].wal / "0.wal", cluster["b"].wal / "1.wal")
    return write_scripts(cluster)


def test_a_database_and_its_separate_wal_are_kept_together(with_separate_wal, tmp_path):
    """An earlier run has used the first name, and this run is killed at each step."""
    machine, name = with_separate_wal["b"], f"before-{with_separate_wal.record.cluster_id:x}"
    old = tree(machine.data / "member"), tree(machine.wal)
    machine.write(machine.data / name / "member/snap/db", b"earlier")
    machine.write(machine.wal / name / "0.wal", b"earlier")
    for steps in count():
        copy = with_separate_wal.copy_to(tmp_path / str(steps))
        machine = copy["b"]
        first = run_script(machine, copy.get_script("b", "restore"), steps=steps)
        copy.run_scripts("restore", order="b")
        assert (tree(machine.data / f"{name}-2/member"), tree(machine.wal / f"{name}-2")) == old
        assert (machine.wal / name / "0.wal").read_bytes() == b"earlier"
        if first.returncode == 0:
            break


@pytest.mark.parametrize("moved", ["database", "wal"])
def test_etcd_does_not_start_without_its_data_if_unpacking_fails(with_separate_wal, moved):
    machine = with_separate_wal["b"]
    shutil.rmtree({"database": machine.data / "member", "wal": machine.wal}[moved])
    machine.server.fails_with = frozenset({"etcdutl"})
    assert with_separate_wal.run_script("b", "restore").returncode == 1
    assert machine.server.starts == 0
    assert machine.server.locate(BARRIER).exists()


def test_the_right_snapshot_is_found_among_others(cluster):
    cluster.get_script("b", "restore").with_name("older.db").write_bytes(b"another snapshot")
    cluster.run_scripts("restore", order="b")
    assert cluster["b"].database == SNAPSHOT


def test_a_panic_of_etcdutl_is_shown_without_its_stack(cluster, monkeypatch):
    output = "opening\npanic: page 7 is damaged\n\ngoroutine 1 [running]:\nmain.go:23 +0x52\n"
    monkeypatch.setattr(SimulatedMachine, "_restore", lambda *_: (2, output))
    errors = cluster.run_script("b", "restore").stderr
    assert "panic: page 7 is damaged\nhint: the snapshot is damaged" in errors
    assert cluster["b"].server.running


def test_root_does_not_copy_a_file_through_a_link_in_the_new_wal(cluster, monkeypatch):
    machine, restore = cluster["b"], SimulatedMachine._restore
    machine.write("/etc/secret", b"for root only")

    def restore_and_plant(self, file, flags):
        result = restore(self, file, flags)
        wal = Path(flags["--data-dir"], "member/wal")
        (wal / "1.wal").symlink_to(machine.server.locate("/etc/secret"))
        wal.chmod(0o777)  # as if it belonged to etcd's user
        return result

    monkeypatch.setattr(SimulatedMachine, "_restore", restore_and_plant)
    assert cluster.run_script("b", "restore").returncode == 1
    assert not (machine.data / "member/wal/1.wal").exists()


def test_the_data_directory_belongs_to_root_while_root_writes_there(cluster, monkeypatch):
    machine, restore, owners = cluster["b"], SimulatedMachine._restore, []

    def record_owner(*arguments: object, **_: object) -> None:
        """Replace all calls that the simulation ignores. Only fchown has three numbers."""
        if [type(item) for item in arguments] == [int] * 3:
            owners.append((Path(f"/proc/self/fd/{arguments[0]}").resolve(), arguments[1]))

    def check_and_restore(*arguments: object) -> tuple[int, str]:
        assert owners[-1] == (machine.data, 0)
        return restore(*arguments)

    monkeypatch.setattr("tests.harness.simulation.scripts._ignore", record_owner)
    monkeypatch.setattr(SimulatedMachine, "_restore", check_and_restore)
    cluster.run_scripts("restore", order="b")


@pytest.mark.parametrize(
    ("setting", "values"),
    [
        (
            "etcd: {wal_directory: /var/lib/etcd/wal}",
            "not set on the member, but /var/lib/etcd/wal",
        ),
        ("data_disk: {device: /dev/sdb}", "/var/lib/etcd on the member, but /var/lib/etcd/data"),
    ],
)
def test_other_directories_are_refused_until_the_spec_has_the_members(simulated, setting, values):
    old_data = tree(simulated["b"].data)
    append(simulated.path, setting)
    check_refused(write_scripts(simulated), values)
    edit(simulated.path, setting, "")
    write_scripts(simulated).run_scripts("restore", order="b")
    check_restored(simulated, old_data)


def test_another_name_of_the_same_directory_is_accepted(simulated):
    old_data = tree(simulated["b"].data)
    simulated["b"].data.with_name("link").symlink_to("etcd")
    append(simulated.path, "etcd: {data_directory: /var/lib/link}")
    write_scripts(simulated).run_scripts("restore", order="b")
    check_restored(simulated, old_data)


def test_unknown_directories_do_not_prevent_a_restore(cluster, monkeypatch):
    monkeypatch.setattr("imagegen.on_member.scripts.restore.read_present_settings", lambda *_: {})
    cluster.run_scripts("restore", order="b")
    assert cluster["b"].database == SNAPSHOT
