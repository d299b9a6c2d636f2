"""`imagegen snapshot restore` on a simulated cluster; tests/real_etcd has real ones."""

import json
import random
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from imagegen.builder.start import DEFAULT_BUMP
from imagegen.documents import guest
from imagegen.rollout.hosts import LOST
from tests.harness.simulation import operator
from tests.harness.simulation.client import SNAPSHOT
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import RENEW, SSH
from tests.harness.simulation.ssh import SimulatedHost
from tests.harness.simulation.wal import encode_wal
from tests.helpers.command import append, edit, tree, tree_without_proof
from tests.helpers.database import add_digest, make_patroni_snapshot, make_snapshot
from tests.helpers.releases import install_section

RESTORE = ("snapshot", "restore", "cluster.yaml", "saved.db")


@pytest.fixture
def cluster(simulated: SimulatedCluster) -> SimulatedCluster:
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    return simulated


def list_restored(cluster: SimulatedCluster) -> list[str]:
    return [name for name in cluster.names if cluster[name].database == SNAPSHOT]


@pytest.mark.slow
def test_all_members_get_the_snapshot_and_form_the_new_cluster(cluster):
    old_id = cluster.record.cluster_id
    done = cluster.try_imagegen(*RESTORE, "--ssh", typed="y\n")
    assert done.returncode == 0, done.stdout + done.stderr
    assert list_restored(cluster) == ["a", "b", "c"]
    assert cluster.etcd.cluster_id == cluster.record.cluster_id != old_id
    assert cluster.record.had_quorum
    cluster.imagegen("status", "cluster.yaml")


@pytest.mark.parametrize("options", [(), ("--ssh",)])
@pytest.mark.parametrize(
    ("typed", "status"),
    [("n\n", 1), ("\n", 1), ("", 1), (None, 2)],
    ids=["no", "enter", "end", "pipe"],
)
def test_nothing_changes_without_a_yes(cluster, options, typed, status):
    before = tree(cluster.folder)
    assert cluster.try_imagegen(*RESTORE, *options, typed=typed).returncode == status
    assert tree(cluster.folder) == before


@pytest.mark.parametrize("options", [(), ("--ssh", "--yes")])
def test_a_dry_run_changes_nothing(cluster, options):
    before = tree(cluster.folder)
    assert "This replaces the data on a, b, c" in cluster.imagegen(*RESTORE, "--dry-run", *options)
    assert tree(cluster.folder) == before


@pytest.mark.parametrize(("members", "lost"), [("abc", "bc"), ("abcd", "cd")])
def test_nothing_changes_without_machines_for_a_quorum(simulated, members, lost, tmp_path):
    spec = "cluster: made\nmembers:\n" + "".join(
        f"  - {{name: {name}, address: 192.0.2.{number}}}\n"
        for number, name in enumerate(members, 1)
    )
    cluster = SimulatedCluster(tmp_path / "other", spec, now=simulated.now).install_seeds()
    (cluster.folder / "saved.db").write_bytes(SNAPSHOT)
    for name in lost:
        cluster.power_off(name)
    before = tree(cluster.folder)
    assert "too few for a quorum" in cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    assert tree_without_proof(cluster.folder) == before


@pytest.mark.slow
def test_a_machine_that_was_down_is_restored_by_the_same_command(cluster):
    cluster.power_off("c")
    assert "c: Connection timed out" in cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    assert list_restored(cluster) == ["a", "b"]
    new_id = cluster.record.cluster_id
    cluster.power_on("c")
    cluster.imagegen("status", "cluster.yaml", status=1)  # it records that the new cluster has run
    output = cluster.imagegen(*RESTORE, "--ssh", "--yes")
    assert "replaces the data only on c." in output
    assert output.count("copying") == 1
    assert output.count("the snapshot is already in place") == 2
    assert list_restored(cluster) == ["a", "b", "c"]
    assert cluster.record.cluster_id == new_id


def test_a_finished_restore_is_not_continued(cluster):
    """The same file then replaces the writes since, as the question says."""
    cluster.imagegen(*RESTORE, "--ssh", "--yes")
    first_id = cluster.record.cluster_id
    assert "already in place" not in cluster.imagegen(*RESTORE, "--ssh", "--yes")
    assert cluster.record.cluster_id != first_id


def test_only_the_same_restore_continues_an_unfinished_one(cluster):
    cluster.imagegen(*RESTORE, "--yes")
    begun = cluster.record.cluster_id
    cluster.imagegen(*RESTORE, "--yes")
    assert cluster.record.cluster_id == begun
    cluster.imagegen(*RESTORE, "--yes", "--bump-revision", "5")
    assert cluster.record.cluster_id != begun
    begun = cluster.record.cluster_id
    (cluster.folder / "saved.db").write_bytes(make_snapshot("other"))
    cluster.imagegen(*RESTORE, "--yes", "--bump-revision", "5")
    assert cluster.record.cluster_id != begun
    assert list_restored(cluster) == []


def test_a_damaged_snapshot_changes_nothing(cluster):
    (cluster.folder / "saved.db").write_bytes(b"\1" + SNAPSHOT[1:])
    before = tree(cluster.folder)
    assert "saved.db" in cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    assert tree(cluster.folder) == before


def get_bump(cluster: SimulatedCluster) -> int:
    [bump] = {server.restore_flags.get("--bump-revision", 0) for server in cluster.etcd.servers}
    assert not bump or cluster.etcd.servers[0].restore_flags["--mark-compacted"] == "true"
    return int(bump)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("sign", ["none", "client", "build", "keys"])
def test_the_revision_is_raised_above_the_present_one_for_kubernetes(cluster, sign):
    """The keys are the only sign after `imagegen adopt`, or if the store was lost."""
    if sign == "client":
        edit(cluster.path, "{name: app}", "{name: app}, {name: k, for: kube-apiserver}")
    if sign == "build":
        cluster.imagegen("build", "cluster.yaml", "--force", "--for", "kubeadm")
    if sign == "keys":
        (cluster.folder / "saved.db").write_bytes(make_snapshot("/registry/pods/a", "two"))
    revision = cluster.etcd.state.revision
    cluster.imagegen(*RESTORE, "--ssh", "--yes")
    assert get_bump(cluster) == DEFAULT_BUMP + revision - 3


@pytest.mark.slow
def test_the_revision_rises_with_each_restore_even_if_nobody_answers(cluster):
    (cluster.folder / "saved.db").write_bytes(make_snapshot("/registry/pods/a"))
    cluster.imagegen(*RESTORE, "--ssh", "--yes")
    first = get_bump(cluster)
    for name in cluster.names:
        cluster.stop(name)
    assert "No members are responding" in cluster.imagegen(*RESTORE, "--yes")
    assert cluster.record.restored_snapshot.bump_revision >= first + DEFAULT_BUMP - 2
    output = cluster.imagegen(*RESTORE, "--dry-run", "--bump-revision", "0")
    assert "roll back the revision" in output


def test_a_revision_is_not_raised_with_etcd_3_4(cluster):
    """Its etcdctl would fail on the members, after they have stopped etcd."""
    edit(cluster.path, "debian-13", "debian-12")
    output = cluster.imagegen(*RESTORE, "--yes", "--bump-revision", "5", status=1)
    assert "etcd before 3.5.10 cannot bump" in output


def test_a_planned_member_has_no_machine_to_restore(cluster):
    edit(cluster.path, "members:\n", "members:\n  - {name: d, address: 192.0.2.14}\n")
    before = tree(cluster.folder)
    assert "d: is not in the cluster yet" in cluster.imagegen(*RESTORE, "--yes", status=1)
    assert tree(cluster.folder) == before


def refuse(cluster: SimulatedCluster, *options: str) -> str:
    """Return what the operator sees before the question, and answer no."""
    before = tree(cluster.folder)
    done = cluster.try_imagegen(*RESTORE, *options, typed="n\n")
    assert (done.returncode, tree(cluster.folder)) == (1, before)
    assert "Continue?" in done.stderr
    return done.stdout + done.stderr


@pytest.mark.parametrize("options", [(), ("--ssh",)])
def test_the_question_shows_the_file_beside_the_running_cluster(cluster, options):
    (cluster.folder / "saved.db").write_bytes(make_snapshot("one", members="xyz"))
    revision, output = cluster.etcd.state.revision, refuse(cluster, *options)
    assert re.search(r"^snapshot +2 +1 +x, y, z$", output, re.MULTILINE)
    assert re.search(rf"^running +{revision} +{revision - 1} +a, b, c$", output, re.MULTILINE)
    assert "lists members that are not in made: x, y, z" in output
    assert f"is {revision - 2} revisions ahead" in output


def test_an_earlier_raise_does_not_count_as_lost_writes(cluster):
    cluster.imagegen(*RESTORE, *SSH, "--bump-revision", str(2 * DEFAULT_BUMP))
    assert "revisions ahead" not in refuse(cluster)


@pytest.mark.parametrize("stopped", ["", "abc"])
def test_machines_with_the_cas_from_before_a_start_over_keep_their_data(cluster, stopped):
    cluster.imagegen("build", "--new-cluster", "--force", "--offline")
    for name in stopped:
        cluster.stop(name)
    output = operator.refuse(cluster, *RESTORE, *SSH, kind="abandoned-cluster")
    operator.run_printed(cluster, output, "store use")
    cluster.imagegen(*RESTORE, *SSH)
    assert list_restored(cluster) == ["a", "b", "c"]


def test_an_empty_snapshot_gets_a_warning(cluster):
    (cluster.folder / "saved.db").write_bytes(make_snapshot())
    assert "does not have any keys" in refuse(cluster)


@pytest.mark.parametrize("sign", ["client", "keys"])
def test_a_cluster_for_patroni_gets_a_warning_first(cluster, sign):
    if sign == "client":
        edit(cluster.path, "{name: app}", "{name: app}, {name: patroni}")
    else:
        (cluster.folder / "saved.db").write_bytes(make_patroni_snapshot())
    assert "imagegen docs other-restores patroni" in refuse(cluster)
    build = ("build", "cluster.yaml", "--from-snapshot", "saved.db", "--new-cluster", "--offline")
    assert "Stop Patroni first" in cluster.imagegen(*build, "--force", "--dry-run")


def test_a_damaged_database_with_the_right_digest_changes_nothing(cluster):
    (cluster.folder / "saved.db").write_bytes(add_digest(SNAPSHOT[: -32 - 4096] + bytes(4096)))
    before = tree(cluster.folder)
    assert "has a damaged database" in cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    assert tree(cluster.folder) == before


def test_nothing_changes_if_the_last_member_lacks_space(cluster):
    cluster["c"].server.free_space = 100 << 20
    before = tree(cluster.folder)
    assert "c: /var/lib/etcd" in cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    assert tree(cluster.folder) == before


def test_the_refusal_says_how_much_space_is_needed(cluster):
    cluster["c"].server.free_space = 100 << 20
    refusal = cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    needed = int(re.search(r"has 100 MiB free, but needs (\d+) MiB", refusal)[1])
    cluster["c"].server.free_space = (needed - 1) << 20
    cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    cluster["c"].server.free_space = (needed + 1) << 20
    cluster.imagegen(*RESTORE, "--ssh", "--yes")


def test_the_running_cluster_is_saved_and_one_command_returns_to_it(cluster):
    (cluster.folder / "saved.db").write_bytes(wrong := make_snapshot("wrong"))
    output = cluster.imagegen(*RESTORE, "--ssh", "--yes")
    assert cluster["a"].database == wrong
    [way_back] = re.findall(r"To roll back to it: imagegen (.*)", output)
    cluster.imagegen(*way_back.split(), "--yes")
    assert list_restored(cluster) == ["a", "b", "c"]


def read_problems(cluster: SimulatedCluster) -> list[dict[str, str]]:
    return json.loads(cluster.try_imagegen("status", "cluster.yaml", "--json").stdout)["problems"]


def list_errors(cluster: SimulatedCluster) -> list[dict[str, str]]:
    return [problem for problem in read_problems(cluster) if problem["severity"] == "error"]


def test_a_restore_that_has_changed_no_member_can_be_abandoned(cluster):
    old_id = cluster.record.cluster_id
    cluster.imagegen(*RESTORE, "--yes")
    [error] = list_errors(cluster)
    assert error["what"].startswith(
        "the restore from saved.db is incomplete: the restore script has not run on a, b, c"
    )
    assert f"{old_id:x}" in cluster.imagegen("snapshot", "save", "cluster.yaml", "old.db")
    [abandon] = re.findall(r"`imagegen (store use \d+) SPEC`", error["hint"])
    cluster.imagegen(*abandon.split(), "cluster.yaml")
    assert cluster.record.cluster_id == old_id
    cluster.imagegen("status", "cluster.yaml")


def restore_by_hand(cluster: SimulatedCluster, name: str) -> None:
    cluster.get_script(name, "restore").with_name("snapshot.db").write_bytes(SNAPSHOT)
    cluster.run_scripts("restore", order=[name])


@pytest.mark.parametrize("restored", ["a", "ab"])
def test_status_names_only_the_restore_while_members_lack_it(cluster, restored):
    cluster.imagegen(*RESTORE, "--yes")
    for name in restored:
        restore_by_hand(cluster, name)
    [error] = list_errors(cluster)
    assert error["hint"].endswith("imagegen snapshot restore SPEC saved.db --ssh")
    assert "store use" not in error["hint"]


def test_a_restore_by_hand_ends_once_status_has_seen_all_members(cluster):
    cluster.imagegen(*RESTORE, "--yes")
    for name in cluster.names:
        restore_by_hand(cluster, name)
    assert list_errors(cluster) == []
    assert "This snapshot has already been restored; you are about to restore it again" in refuse(
        cluster
    )


def test_a_restore_names_the_users_of_the_snapshot(simulated, tmp_path):
    spec = simulated.path.read_text() + "authentication: true\n" + install_section("3.7.4")
    cluster = SimulatedCluster(tmp_path / "other", spec, now=simulated.now, version="3.7.4")
    (cluster.folder / "saved.db").write_bytes(SNAPSHOT)
    assert "imagegen auth apply cluster.yaml" in cluster.imagegen(*RESTORE, "--yes")


READ_ONLY = ("status", "diff", "certs list", "apply --dry-run", "build --force --dry-run")


@pytest.mark.full
@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", range(12))
def test_no_interruption_makes_a_restore_discard_new_writes(cluster, seed, monkeypatch):
    """Lose machines and connections at random, and run other commands between the attempts."""
    chance, ids, written = random.Random(seed), set(), {}
    run_script = SimulatedHost.run_script

    def run_or_fail(host: SimulatedHost, *arguments) -> int:
        if not cluster.record.restored_snapshot:  # this script is the check before the restore
            return run_script(host, *arguments)
        fault = chance.choice(("before", "after", ""))
        status = LOST if fault == "before" else run_script(host, *arguments)
        return LOST if fault else status

    monkeypatch.setattr(SimulatedHost, "run_script", run_or_fail)
    while True:
        off = chance.choice((*cluster.names, *[None] * 4))
        if off:
            cluster.power_off(off)
        done = cluster.try_imagegen(*RESTORE, "--ssh", "--yes")
        if off:
            cluster.power_on(off)
        ids.add(cluster.record.cluster_id)
        for name in list_restored(cluster):
            written[name] = f"new writes on {name}".encode()
            cluster[name].write(cluster[name].data / "member/snap/db", written[name])
        assert {name: cluster[name].database for name in written} == written
        assert len(ids) == 1, done.stdout + done.stderr
        if len(written) == 3:
            break
        cluster.try_imagegen(*chance.choice(READ_ONLY).split(), "cluster.yaml")
        if chance.random() < 0.3:
            shutil.rmtree(cluster.output, ignore_errors=True)
    assert list_errors(cluster) == []


# --- old copies of the store --------------------------------------------------------


@contextmanager
def forgetting(cluster: SimulatedCluster) -> Iterator[None]:
    """Leave the operator with the store from before this context, as on a new CI runner."""
    copy = shutil.copytree(cluster.pki, cluster.folder / "copy", symlinks=True)
    yield
    for folder in (cluster.pki, cluster.output):
        shutil.rmtree(folder)
    copy.rename(cluster.pki)


def check_unknown_cluster_is_refused(cluster: SimulatedCluster) -> None:
    before = tree(cluster.folder)
    for options in ((), ("--ssh",), ("--dry-run",), ("--replace-cluster", "1234")):
        output = cluster.imagegen(*RESTORE, "--yes", *options, status=1)
        assert f"error[unknown-cluster]: a, b, c: cluster {cluster.etcd.cluster_id:x} " in output
        assert f"is at revision {cluster.etcd.state.revision} with " in output
    assert tree(cluster.folder) == before


def check_insisting_saves_first(cluster: SimulatedCluster) -> None:
    unknown, stored = cluster.etcd.cluster_id, cluster.record.cluster_id
    cluster.imagegen(*RESTORE, "--ssh", "--yes", "--replace-cluster", f"{unknown:X}")
    assert any(cluster.folder.glob(f"before-restore-{unknown:x}-*.db"))
    assert cluster.etcd.cluster_id not in (unknown, stored)
    cluster.imagegen("status", "cluster.yaml")


def test_a_job_that_has_not_saved_the_store_does_not_restore_again(cluster):
    with forgetting(cluster):
        cluster.imagegen(*RESTORE, "--ssh", "--yes")
    check_unknown_cluster_is_refused(cluster)
    check_insisting_saves_first(cluster)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("restored", "version"), [("", "today"), ("ab", "today"), ("a", "0.4.0")])
def test_an_old_copy_does_not_continue_its_restore_on_a_later_cluster(cluster, restored, version):
    cluster.imagegen(*RESTORE, "--yes")
    for name in restored:
        restore_by_hand(cluster, name)
    cluster.imagegen("status", "cluster.yaml", status=1)
    if version == "0.4.0":
        edit(cluster.pki / "made/runs.json", '"replaces"', '"not recorded"')
    with forgetting(cluster):
        assert "resumes" in cluster.imagegen(*RESTORE, "--ssh", "--yes")
        cluster.imagegen(*RESTORE, "--ssh", "--yes")
    [error] = list_errors(cluster)
    assert error["kind"] == "unknown-cluster"
    assert "out of date" in error["what"]
    check_unknown_cluster_is_refused(cluster)
    check_insisting_saves_first(cluster)


def test_the_members_of_a_stopped_unknown_cluster_refuse(cluster):
    with forgetting(cluster):
        cluster.imagegen(*RESTORE, "--ssh", "--yes")
    for name in cluster.names:
        cluster.stop(name)
    data = [tree(cluster[name].data) for name in cluster.names]
    output = cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    assert [tree(cluster[name].data) for name in cluster.names] == data
    way_on = re.search(r"--replace-cluster \w+", output)[0]
    cluster.imagegen(*RESTORE, "--ssh", "--yes", *way_on.split())


@pytest.mark.slow
def test_replacing_one_stray_member_keeps_the_writes_of_the_restored_ones(cluster):
    cluster.power_off("c")
    cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    new_id = cluster.record.cluster_id
    cluster["c"].write(cluster["c"].wal / "0.wal", encode_wal(1, 0xABC))
    cluster.power_on("c")
    assert "[unknown-cluster]: c: " in cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    cluster.imagegen(*RESTORE, "--ssh", "--yes", "--replace-cluster", "abc")
    assert (cluster.record.cluster_id, list_restored(cluster)) == (new_id, ["a", "b", "c"])


@pytest.mark.slow
def test_a_member_that_has_missed_one_restore_takes_the_next(cluster):
    cluster.power_off("c")
    cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    (cluster.folder / "saved.db").write_bytes(other := make_snapshot("other"))
    cluster.imagegen(*RESTORE, "--ssh", "--yes", status=1)
    cluster["c"].server.reachable = True
    cluster.imagegen(*RESTORE, "--ssh", "--yes")
    assert cluster["c"].database == other


def test_a_restore_does_not_reuse_the_id_of_the_cluster_that_it_replaces(cluster):
    cluster.write_spec(cluster.path.read_text() + "token: second\n")
    with forgetting(cluster):
        cluster.imagegen(*RESTORE, "--ssh", "--yes")
    insist = ("--replace-cluster", f"{cluster.etcd.cluster_id:x}")
    assert "the same ID" in cluster.imagegen(*RESTORE, "--yes", *insist, status=1)


def test_a_mistyped_cluster_id_is_a_usage_error(cluster):
    assert "not a cluster ID" in cluster.imagegen(*RESTORE, "--replace-cluster", "made", status=2)


def test_no_data_moves_while_the_members_have_expired_certificates(cluster, calendar):
    calendar.skip(days=1200)
    assert "imagegen certs renew cluster.yaml --ssh" in operator.refuse(cluster, *RESTORE, *SSH)
    cluster.imagegen(*RENEW)  # without its scripts
    assert "server.pem has expired" in operator.refuse(cluster, *RESTORE, *SSH)


def test_a_snapshot_above_the_next_quota_is_refused_before_the_store_changes(cluster):
    (cluster.folder / "saved.db").write_bytes(SNAPSHOT)
    append(
        cluster["c"].server.locate(guest.ETCD_DEFAULTS),
        f"ETCD_QUOTA_BACKEND_BYTES={len(SNAPSHOT)}\n",
    )
    operator.refuse(cluster, *RESTORE, *SSH, kind="unsafe-setting")


def test_a_member_without_a_name_is_shown_by_its_address(cluster):
    (cluster.folder / "saved.db").write_bytes(make_snapshot("key", members="a2c"))
    output = cluster.imagegen(*RESTORE, "--dry-run")
    assert " a, c, https://192.0.2.2:2380" in output
    assert "are not in" not in output


def test_the_refusal_of_another_directory_has_the_way_out(cluster):
    append(cluster.path, "data_disk: {device: /dev/sdb}\n")
    for name in cluster.names:
        cluster.stop(name)
    refusal = operator.refuse(cluster, *RESTORE, *SSH, kind="other-directory")
    assert "/var/lib/etcd on the member, but /var/lib/etcd/data in the spec" in refusal
    assert "new-machines" not in refusal
    assert "change the spec back" in cluster.imagegen("diff", "--ssh")
    append(cluster["b"].server.locate(guest.ETCD_DEFAULTS), "ETCD_DATA_DIR=/var/lib/etcd/data\n")
    assert "new-machines" in operator.refuse(cluster, *RESTORE, *SSH)


def test_both_kinds_of_restore_end_with_a_backup(cluster):
    operator.add_backups(cluster)
    assert "imagegen backup now" in cluster.imagegen(*RESTORE, "--yes")
    options = ("--from-snapshot", "saved.db", "--new-cluster", "--force", "--offline")
    steps = cluster.imagegen("build", *options)
    assert "imagegen backup now" in steps
    assert "delete out/made/snapshot.iso" in steps
