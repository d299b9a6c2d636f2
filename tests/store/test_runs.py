"""Interrupt runs over SSH on a simulated cluster; tests/real_etcd interrupts real ones."""

import json
import shlex
import shutil
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from imagegen.base.callbacks import do_nothing
from imagegen.cli.rollout import open_rollout
from imagegen.operations.certs.renew import RenewalRequest, deploy_renewal
from imagegen.rollout.hosts import LOST
from imagegen.session.session import Session
from imagegen.store.store import Store
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.ssh import SimulatedHost

SSH = ("--ssh", "--yes")
RESTART = ("apply", "cluster.yaml", "--restart")
RENEW = ("certs", "renew", "cluster.yaml", "--new-keys")
REVOKE = ("certs", "revoke", "cluster.yaml", "--serial")


def interrupt(cluster: SimulatedCluster, *command: str) -> str:
    """Lose the connection before the second member's script. Return the first member."""
    names, run_script = [], SimulatedHost.run_script

    def run_once(host: SimulatedHost, folder, *arguments) -> int:
        if folder.path == Path(folder.name):  # a report, which is not written to the output
            return run_script(host, folder, *arguments)
        names.append(folder.name)
        return LOST if names[1:] else run_script(host, folder, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SimulatedHost, "run_script", run_once)
        assert "connection was lost" in cluster.imagegen(*command, *SSH, status=1)
    return names[0]


def list_restarted(cluster: SimulatedCluster, *command: str) -> set[str]:
    before = {server.name: server.starts for server in cluster.etcd.servers}
    cluster.imagegen(*command, *SSH)
    return {server.name for server in cluster.etcd.servers if server.starts > before[server.name]}


def list_unfinished(cluster: SimulatedCluster) -> list[str]:
    return [str(run.task) for run in Session(cluster.loaded, cluster.options).runs.runs]


@pytest.mark.slow
def test_the_same_restart_continues_a_year_and_another_change_later(simulated):
    first = interrupt(simulated, *RESTART)
    simulated.imagegen("apply", "cluster.yaml", *SSH)
    shutil.rmtree(simulated.output)
    later = (simulated.now + timedelta(days=365)).isoformat()
    assert list_restarted(simulated, *RESTART, "--now", later) == {*"abc"} - {first}
    assert list_unfinished(simulated) == []
    assert list_restarted(simulated, *RESTART) == {*"abc"}


@pytest.mark.slow
def test_a_restart_from_before_a_revocation_does_not_count(simulated):
    simulated.imagegen(*REVOKE, "1", *SSH)
    interrupt(simulated, *RESTART)
    simulated.imagegen(*REVOKE, "2", "--yes")
    simulated.run_scripts("revoke")
    assert list_restarted(simulated, *RESTART) == {*"abc"}


@pytest.mark.slow
def test_a_restart_from_before_the_delivery_of_a_revocation_does_not_count(simulated):
    simulated.imagegen(*REVOKE, "1", *SSH)
    simulated.imagegen(*REVOKE, "2")
    interrupt(simulated, *RESTART)
    simulated.imagegen(*REVOKE, "2", *SSH)
    assert list_restarted(simulated, *RESTART) == {*"abc"}


@pytest.mark.slow
def test_a_restart_from_before_any_change_of_the_store_does_not_count(simulated):
    interrupt(simulated, *RESTART)
    simulated.imagegen("certs", "renew", "cluster.yaml", "--client", "app")
    assert list_restarted(simulated, *RESTART) == {*"abc"}


@pytest.mark.slow
def test_a_run_for_other_members_neither_continues_nor_ends_it(simulated):
    first = interrupt(simulated, *RESTART)
    assert list_restarted(simulated, *RESTART, "--member", first) == {first}
    assert list_unfinished(simulated) == ["imagegen apply SPEC --restart --ssh"]


@pytest.mark.slow
def test_a_renewal_continues_with_its_keys_after_another_change(simulated):
    first = interrupt(simulated, *RENEW)
    keys = Store(simulated.pki, "made").load_existing().pki.members
    shutil.rmtree(simulated.output)
    simulated.imagegen("apply", "cluster.yaml", *SSH)
    assert list_restarted(simulated, *RENEW) == {*"abc"} - {first}
    assert Store(simulated.pki, "made").load_existing().pki.members == keys
    assert list_unfinished(simulated) == []


def test_an_unfinished_renewal_does_not_let_certificates_expire(simulated):
    """A job that renews regularly may fail for years at a member that is down."""
    interrupt(simulated, "certs", "renew", "cluster.yaml")
    expiry = simulated.now + timedelta(days=simulated.spec.pki.leaf_days)
    for days_left, is_signed in ((100, False), (10, True)):
        options = replace(simulated.options, now=expiry - timedelta(days=days_left), dry_run=True)
        with open_rollout(simulated.loaded, options, yes=True, as_json=False) as rollout:
            plan = deploy_renewal(rollout, RenewalRequest(), do_nothing)
        assert plan.continues
        assert bool(plan.signed) is is_signed


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [RESTART, RENEW, (*REVOKE, "1f"), ("certs", "rotate-ca", "cluster.yaml", "--peer")],
    ids=lambda command: command[-1],
)
def test_status_names_the_run_first_and_its_command_finishes_it(simulated, command):
    first = interrupt(simulated, *command)
    lines = simulated.try_imagegen("status", "cluster.yaml").stdout.splitlines()
    assert lines[0].startswith("warning[unfinished-run]: ")
    is_revocation = "revoke" in command  # which is finished only after a member's restart
    assert ("has not finished on" if is_revocation else f"finished on {first}, but not") in lines[0]
    suggested = lines[1].partition("continue it: ")[2]
    hints = [line for line in lines[2:] if line.startswith("hint: ") and "certs " in line]
    assert all(hint.endswith(suggested) for hint in hints), hints
    simulated.imagegen(*shlex.split(suggested)[1:], "--yes")
    assert "unfinished" not in simulated.imagegen("status", "cluster.yaml")


@pytest.mark.slow
def test_status_connects_a_member_that_is_down_with_the_run_that_was_changing_it(simulated):
    interrupt(simulated, *RESTART)
    [name] = Session(simulated.loaded, simulated.options).runs.runs[0].begun
    simulated.stop(name)
    simulated.etcd.pass_time(30)
    report = json.loads(simulated.try_imagegen("status", "cluster.yaml", "--json").stdout)
    assert report["problems"][0]["kind"] == "unfinished-run"
    [down] = (problem for problem in report["problems"] if problem["kind"] == "unreachable")
    assert down["hint"].startswith("This member was being changed when the run stopped")


def test_a_run_has_not_begun_after_the_answer_no(simulated):
    assert simulated.try_imagegen(*RESTART, "--ssh", typed="n\n").returncode == 1
    assert list_unfinished(simulated) == []


def test_scripts_for_the_operator_take_over_a_run(simulated):
    interrupt(simulated, *RENEW)
    simulated.imagegen("certs", "renew", "cluster.yaml", "--before", "0")
    assert list_unfinished(simulated) == []


def test_a_run_ends_when_its_last_member_has_left(simulated):
    simulated.power_off("c")
    simulated.etcd.pass_time(30)
    simulated.imagegen("certs", "renew", "cluster.yaml", *SSH, status=1)
    assert list_unfinished(simulated) == ["imagegen certs renew SPEC --ssh"]
    simulated.imagegen("member", "remove", "cluster.yaml", "c")
    assert list_unfinished(simulated) == []


@pytest.mark.slow
def test_a_continued_revocation_spares_the_replacement(simulated):
    command = ("certs", "revoke", "cluster.yaml", "--client", "app")
    interrupt(simulated, *command)
    simulated.imagegen("build", "cluster.yaml", "--force")
    revoked = Store(simulated.pki, "made").load_existing().pki.revoked
    assert "warning[newer-certificate]" in simulated.imagegen(*command, *SSH)
    assert Store(simulated.pki, "made").load_existing().pki.revoked == revoked
    assert list_unfinished(simulated) == []


@pytest.mark.slow
def test_a_renewal_that_was_undone_creates_new_keys_again(simulated):
    keys = [server.locate("/etc/etcd/peer-key.pem") for server in simulated.etcd.servers]
    before = {key.read_text() for key in keys}
    interrupt(simulated, *RENEW)
    simulated.imagegen("store", "use", "1", "cluster.yaml")
    simulated.imagegen(*RENEW, *SSH)
    assert before.isdisjoint(key.read_text() for key in keys)
