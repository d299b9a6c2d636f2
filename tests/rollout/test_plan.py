"""imagegen.rollout.plan: plan, ask, lock, and only then save and deliver."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from imagegen import RevocationRequest, apply_settings, revoke
from imagegen.cli.rollout import Display
from imagegen.rollout.hosts import LockedError
from imagegen.store.store import Store
from tests.harness.simulation.ssh import SimulatedHost
from tests.helpers.command import edit, tree, tree_without_proof
from tests.helpers.kinds import list_kinds

APPLY = ("apply", "cluster.yaml", "--ssh")
SETTING = "etcd: {settings: {ETCD_SNAPSHOT_COUNT: 5000}}\n"
CHANGES = (
    "certs revoke cluster.yaml --client app",
    "certs renew cluster.yaml --new-keys",
    "certs rotate-ca cluster.yaml --peer",
    "apply cluster.yaml",
    "upgrade cluster.yaml",
)


@pytest.fixture
def changed(simulated):
    """Return a cluster whose spec has a new setting."""
    simulated.write_spec(simulated.path.read_text() + SETTING)
    return simulated


def list_values(cluster) -> set[str | None]:
    return {server.settings.get("ETCD_SNAPSHOT_COUNT") for server in cluster.etcd.servers}


@pytest.mark.parametrize("command", CHANGES)
def test_the_answer_no_changes_no_file(changed, command):
    before = tree(changed.folder)
    done = changed.try_imagegen(*command.split(), "--ssh", typed="n\n")
    assert (done.returncode, "Aborted" in done.stderr) == (1, True)
    assert tree_without_proof(changed.folder) == before


@pytest.mark.parametrize("command", CHANGES)
def test_a_locked_member_changes_no_file(changed, command, monkeypatch):
    def refuse(*_):
        raise LockedError("a", "another operator")

    monkeypatch.setattr(SimulatedHost, "connect", refuse)
    before = tree(changed.folder)
    assert "locked" in list_kinds(changed.imagegen(*command.split(), "--ssh", "--yes", status=1))
    assert tree_without_proof(changed.folder) == before


def test_a_revocation_during_the_question_is_not_undone(simulated, monkeypatch):
    def revoke_meanwhile(_):
        options = replace(simulated.options, now=datetime.now(UTC))
        revoke(simulated.loaded, options, RevocationRequest(serials=(7,)))

    monkeypatch.setattr(Display, "confirm", revoke_meanwhile)
    output = simulated.imagegen(*CHANGES[0].split(), "--ssh", "--yes", status=1)
    assert "outdated-plan" in list_kinds(output)
    assert 7 in Store(simulated.pki, "made").load_existing().pki.revoked


def test_another_command_does_not_change_the_scripts_of_a_run(changed, monkeypatch):
    run_script = SimulatedHost.run_script

    def write_others_first(*arguments):
        changed.write_spec(changed.path.read_text().replace("5000", "7777"))
        apply_settings(changed.loaded, changed.options)
        return run_script(*arguments)

    monkeypatch.setattr(SimulatedHost, "run_script", write_others_first)
    changed.imagegen(*APPLY, "--yes")
    assert list_values(changed) == {"5000"}


@pytest.mark.slow
def test_removals_are_listed_before_the_question(changed):
    assert "remove from" not in changed.imagegen(*APPLY, "--yes")
    edit(changed.path, SETTING, "")
    shown = changed.try_imagegen(*APPLY, typed="n\n").stdout
    assert "remove from a, b, c: ETCD_SNAPSHOT_COUNT" in shown


def test_a_dry_run_prints_its_plan_as_json(changed, capfd):
    changed.imagegen(*APPLY, "--dry-run", "--json")
    events = [json.loads(line) for line in capfd.readouterr().out.splitlines()]
    assert [(e["member"], e["progress"]) for e in events] == [(name, "planned") for name in "abc"]
    assert all("ETCD_SNAPSHOT_COUNT" in event["message"] for event in events)


@pytest.mark.slow
def test_a_setting_that_is_only_in_the_file_causes_a_restart(changed):
    for server in changed.etcd.servers:
        with server.locate("/etc/default/etcd").open("a") as file:
            file.write("ETCD_SNAPSHOT_COUNT=5000\n")
    changed.imagegen(*APPLY, "--yes")
    assert list_values(changed) == {"5000"}
    assert "restarting" not in changed.imagegen(*APPLY, "--yes")
