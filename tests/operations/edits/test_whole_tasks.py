"""A change over SSH does all that belongs to it, applies no other edit, and says what is left."""

import json
import re
from unittest.mock import Mock

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.documents import guest
from imagegen.ssh.ssh_errors import SshError
from imagegen.store.store import Store
from tests.harness.simulation.operator import add_backups
from tests.harness.simulation.ssh import SimulatedHost
from tests.helpers.command import append, tree
from tests.helpers.kinds import list_kinds

from .operator import APPLY, RENEW, UPGRADE, Operator, make_spec
from .rows import pin

SAME, REFRESH = "no differences from the spec", "--refresh"
ADD = "member add cluster.yaml d --ssh"
FOURTH = {"name": "d", "address": "192.0.2.14", "interface": "e0"}


@pytest.fixture
def operator(tmp_path) -> Operator:
    (tmp_path / "password").touch(0o600)
    (tmp_path / "password").write_text("correct horse")
    backup = {"repository": "rest:https://b.example.org/", "password_file": "password"}
    clients = [{"name": "backup"}, {"name": "app"}]
    spec = make_spec(backup=backup | {"client": "backup"}, renewal={}, clients=clients)
    return Operator(tmp_path, spec)


def read_file(operator: Operator, name: str, path: str) -> str:
    return operator.cluster[name].server.locate(path).read_text()


def add_member(operator: Operator, command: str = ADD) -> str:
    cluster = operator.cluster
    operator.spec["members"].append(FOURTH)
    operator.run(command)
    cluster.etcd.boot(cluster.load_model().members[-1])
    cluster.install_seeds("d").etcd.pass_time(30)
    return operator.run(command)


def deny_root(monkeypatch) -> None:
    def connect(host, *_):
        raise SshError("sudo: a password is required", where=host._name)

    monkeypatch.setattr(SimulatedHost, "connect", connect)


@pytest.mark.slow
def test_the_others_learn_of_a_new_member_without_a_restart(operator):
    assert f"a, b, c, d: {SAME}" in add_member(operator)
    assert not operator.list_differences()
    assert operator.count_starts()[:3] == [0, 0, 0]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a", "c"])
def test_the_others_forget_a_removed_member(operator, name):
    operator.run(f"member remove cluster.yaml {name} --ssh")
    operator.spec["members"] = [item for item in operator.spec["members"] if item["name"] != name]
    assert not operator.list_differences()


@pytest.mark.slow
def test_a_new_member_applies_no_waiting_edit(operator):
    operator.spec["renewal"] = {"url": "https://www.example.org/etcd"}
    operator.spec["backup"]["every"] = "2h"
    backup = read_file(operator, "a", guest.BACKUP_CONFIG)
    assert "to repair: imagegen apply" in add_member(operator)
    renewal = json.loads(read_file(operator, "a", guest.RENEWAL_CONFIG))
    assert (renewal["url"], len(renewal["other_urls"])) == (None, 3)
    assert read_file(operator, "a", guest.BACKUP_CONFIG) == backup


@pytest.mark.slow
@pytest.mark.parametrize("command", [ADD, ADD.removesuffix(" --ssh")])
def test_a_member_is_added_without_root_on_the_others(operator, monkeypatch, command):
    deny_root(monkeypatch)
    output = add_member(operator, command)
    assert "old-member-list" in list_kinds(output)
    assert "imagegen apply cluster.yaml --ssh" in output
    assert SAME not in output


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "--new-keys", "--client backup"])
def test_a_renewal_installs_the_certificate_of_the_backups(operator, options):
    (operator.cluster.folder / "password").rename(operator.cluster.folder / "away")
    output = operator.run(f"{RENEW} {options}")
    credential = Store(operator.cluster.pki, "made").load_existing().pki.clients["backup"]
    for name in "abc":
        assert read_file(operator, name, guest.BACKUP_CERTIFICATE) == credential.certificate_pem
        assert read_file(operator, name, guest.BACKUP_KEY) == credential.key_pem
    assert SAME in output
    assert "imagegen apply" not in output


@pytest.mark.slow
def test_a_renewal_of_only_that_certificate_asks_nothing(operator):
    command = ("certs", "renew", "--client", "backup", "--ssh")
    assert operator.cluster.try_imagegen(*command, typed="").returncode == 0
    assert not operator.list_differences()


def test_a_renewal_does_not_change_the_client_of_the_backups(operator):
    paths = (guest.BACKUP_CERTIFICATE, guest.BACKUP_KEY)
    before = [read_file(operator, "a", path) for path in paths]
    operator.spec["backup"]["client"] = "app"
    assert "to repair: imagegen apply" in operator.run(RENEW)
    assert [read_file(operator, "a", path) for path in paths] == before


@pytest.mark.slow
def test_a_revoked_certificate_of_the_backups_is_a_difference(operator):
    output = operator.run("certs revoke --client backup --ssh --yes")
    assert SAME not in output
    operator.run("diff --ssh --exit-code", status=2)
    operator.run("build --refresh")
    assert SAME in operator.run(APPLY)


def test_each_step_of_a_rotation_names_what_is_left(operator):
    operator.cluster["b"].server.locate(guest.BACKUP_TIMER).unlink()
    assert "backup.timer is missing" in operator.run("certs rotate-ca --client --ssh --yes")


def test_a_new_member_is_compared_too(operator):
    operator.spec["members"].append(FOURTH)
    operator.run(ADD)
    cluster = operator.cluster
    cluster.etcd.boot(cluster.load_model().members[-1])
    cluster.install_seeds("d").etcd.pass_time(30)
    cluster["d"].server.locate(guest.BACKUP_PASSWORD).unlink()
    assert f"d: {guest.BACKUP_PASSWORD} is missing" in operator.run(ADD)


@pytest.mark.slow
def test_a_change_names_only_what_is_left(operator):
    output = operator.run(APPLY)
    assert (SAME in output, REFRESH in output) == (True, False)

    operator.spec["etcd"] = {"quota": "4GiB"}
    left = operator.run(f"{APPLY} --member a").partition("a: done")[2]
    assert "b, c: ETCD_QUOTA_BACKEND_BYTES" in left
    assert (SAME in left, REFRESH in left) == (False, True)


def test_a_failed_comparison_does_not_fail_the_change(operator, monkeypatch):
    deny_root(monkeypatch)
    output = operator.run(f"{RENEW} --client app")
    assert list_kinds(output).count("not-compared") == 3
    assert SAME not in output


@pytest.mark.slow
def test_the_question_and_the_result_name_each_restart(operator):
    operator.spec["etcd"] = {"quota": "4GiB"}
    operator.run(f"{APPLY} --member b")
    question = operator.cluster.try_imagegen("apply", "--ssh", typed="n\n").stdout
    assert "This change restarts etcd on a, c.\netcd keeps running on b.\n" in question
    result = operator.run(APPLY)
    assert "b: done, without a restart" in result
    assert "c: done, etcd has restarted" in result


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "effect"), [("", "etcd keeps running on"), ("--new-keys", "restarts etcd on")]
)
def test_a_renewal_says_whether_it_restarts(operator, options, effect):
    assert f"{effect} a, b, c." in operator.run(f"{RENEW} {options}")
    assert operator.count_starts() == [int(bool(options))] * 3


@pytest.mark.parametrize("due", ["", "b"])
def test_a_reboot_asks_only_for_the_machines_that_need_it(operator, monkeypatch, due):
    run = SimulatedHost.run

    def answer(host, program, *arguments, **options):
        if "reboot-required" in program:
            return int(host._name != due)
        return run(host, program, *arguments, **options)

    monkeypatch.setattr(SimulatedHost, "run", answer)
    done = operator.cluster.try_imagegen("reboot", "--ssh", "--if-required", typed="y\n")
    assert done.returncode == 0, done.stderr
    assert ("Continue?" in done.stderr) == bool(due)
    assert ("This change reboots b.\netcd keeps running on a, c." in done.stdout) == bool(due)
    assert done.stdout.count("done, the machine has rebooted") == len(due)
    assert operator.count_starts() == [0, len(due), 0]


def test_an_upgrade_saves_a_snapshot_first(operator):
    operator.spec["install"] = {"mode": "release", "release": pin("3.5.37")}
    output = operator.run(UPGRADE)
    [snapshot] = operator.cluster.output.glob("upgrade/*.db")
    assert snapshot.stat().st_mode & 0o077 == 0
    assert output.index(snapshot.name) < output.index(": done")
    assert "snapshot save" not in output


@pytest.mark.slow
def test_a_repeated_upgrade_saves_a_new_snapshot(operator, monkeypatch):
    operator.spec["install"] = {"mode": "release", "release": pin("3.5.37")}
    with monkeypatch.context() as patch:
        failure = Mock(side_effect=ImagegenError("the archive is damaged"))
        patch.setattr("imagegen.rollout.runner.Rollout.run_script", failure)
        operator.run(UPGRADE, status=1)
    operator.cluster.etcd.put(5)
    operator.run(UPGRADE)
    assert len([*operator.cluster.output.glob("upgrade/*.db")]) == 2


def test_no_member_is_upgraded_without_a_snapshot(operator, monkeypatch):
    full = Mock(side_effect=ImagegenError("No space left on device"))
    monkeypatch.setattr("imagegen.operations.data.before_upgrade.download_snapshot", full)
    operator.spec["install"] = {"mode": "release", "release": pin("3.5.37")}
    assert "no-snapshot" in list_kinds(operator.run(UPGRADE, status=1))
    assert operator.count_starts() == [0, 0, 0]


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["", "c"])
def test_a_restore_writes_deleted_seeds_only_for_a_lost_machine(operator, lost):
    cluster = operator.cluster
    operator.run("snapshot save cluster.yaml a.db")
    for file in tree(cluster.output / "members"):
        if not file.startswith("a/"):
            (cluster.output / "members" / file).unlink()
    kept = (cluster.output / "members/a/user-data").read_text()
    if lost:
        cluster.power_off(lost)
    output = operator.run("snapshot restore cluster.yaml a.db --ssh --yes", status=len(lost))
    seeds = {path.parent.name for path in cluster.output.glob("members/*/seed.iso")}
    assert seeds == {"a", *lost}
    assert (cluster.output / "members/a/user-data").read_text() != kept
    assert (cluster.output / "snapshot.iso").exists() == bool(lost)
    assert ("new-seeds" in list_kinds(output)) == bool(lost)


@pytest.mark.slow
def test_a_build_does_not_call_applied_backups_an_edit_for_new_machines(simulated):
    add_backups(simulated)
    simulated.imagegen(*APPLY.split())
    assert "Only new machines" not in simulated.imagegen("build", "--refresh")
    append(simulated.path, "ntp: {servers: [192.0.2.1]}\n")
    assert "Only new machines" in simulated.imagegen("build", "--refresh")


def test_a_certificate_is_repaired_before_a_restart(operator):
    operator.spec["etcd"] = {"quota": "4GiB"}
    operator.run("certs renew --member c")  # nobody runs its script
    repairs = re.findall("to repair: imagegen (.*)", operator.run("diff --ssh"))
    assert [command.split()[0] for command in repairs] == ["certs", "apply"]
    for command in repairs:
        operator.run(f"{command} --yes")
    assert not operator.list_differences()
