"""After an interruption at the last member, the message leads to the result of one whole run."""

import re
import shlex

import pytest

from imagegen.documents import guest
from imagegen.rollout.hosts import LOST
from imagegen.rollout.journal import Journal
from imagegen.rollout.plan import ChangePlan
from imagegen.rollout.runner import Rollout
from imagegen.store.store import Store
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.operator import (
    APPLY,
    BUILD,
    DIFF,
    QUOTA,
    SSH,
    STATUS,
    is_accepted,
    read_pki,
)
from tests.harness.simulation.ssh import SimulatedHost
from tests.helpers.command import append
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section

#: Each command, with what precedes it.
ROLLOUTS = {
    "apply": lambda cluster: append(cluster.path, QUOTA),
    "apply --restart": None,
    "certs renew --new-keys": None,
    "certs revoke --client app": None,
    "certs rotate-ca --next": lambda cluster: cluster.imagegen(
        "certs", "rotate-ca", "--client", *SSH
    ),
    "certs rotate-ca --peer": None,
    "reboot": None,
    "upgrade": lambda cluster: append(cluster.path, install_section("3.6.18")),
    "snapshot restore cluster.yaml saved.db": lambda cluster: cluster.imagegen(
        "snapshot", "save", "cluster.yaml", "saved.db"
    ),
}


def interrupt(cluster: SimulatedCluster, command: str, fault: str, *, finishes: bool) -> str:
    """Stop a command at its last member, which may finish by itself. Return the last hint."""
    begin_turn, install_files = Journal.begin_turn, Rollout.install_files
    run, turns = SimulatedHost._run, []

    def count_turn(journal: Journal, name: str, mark: str) -> None:
        turns.append(name)
        begin_turn(journal, name, mark)

    def count_delivery(rollout: Rollout, plan: ChangePlan, journal: Journal, name: str) -> bool:
        turns.append(name)
        return install_files(rollout, plan, journal, name)

    def run_or_fail(host: SimulatedHost, words, say) -> int:
        if len(turns) < 3 or not re.search(r'apply\.sh|"reboot"', " ".join(words)):
            return run(host, words, say)
        if finishes:
            run(host, words, lambda _: None)
        if fault == "ctrl-c":
            raise KeyboardInterrupt
        return LOST

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Journal, "begin_turn", count_turn)
        patch.setattr(Rollout, "install_files", count_delivery)  # a revocation needs no turns
        patch.setattr(SimulatedHost, "_run", run_or_fail)
        output = cluster.imagegen(*command.split(), *SSH, status=130 if fault == "ctrl-c" else 1)
    return re.findall("hint: (.*)", output)[-1]


def follow(cluster: SimulatedCluster, hint: str) -> None:
    """Run the command of the hint, and then the one that it prints for the rest of the run."""
    assert not re.search("again|repeat", hint)
    [command] = re.findall("`imagegen (.*?)`", hint)
    done = cluster.try_imagegen(*shlex.split(command))
    pattern = r"\[unfinished-run\].*\nhint: .*: imagegen (.*)"
    for rest in re.findall(pattern, done.stdout + done.stderr):
        cluster.imagegen(*shlex.split(rest), "--yes")


def describe_result(cluster: SimulatedCluster) -> dict[str, object]:
    """Return what a second run, or a missing part of the first, would change."""
    cluster.imagegen(*BUILD)
    cluster.imagegen(*DIFF)
    pki = read_pki(cluster)
    return {
        "members": [(server.starts, server.version) for server in cluster.etcd.servers],
        "findings": list_kinds(cluster.imagegen(*STATUS, "--ssh")),
        "generation": Store(cluster.pki, "made").current_generation,
        "step": pki.rotation and pki.rotation.step,
        "revoked": len(pki.revoked),
        "new client works": is_accepted(cluster, pki.clients["app"]),
    }


@pytest.mark.slow
@pytest.mark.parametrize("command", ROLLOUTS)
@pytest.mark.full
def test_the_message_leads_to_the_result_of_one_run(simulated, tmp_path, command):
    simulated.imagegen(*STATUS)
    if prepare := ROLLOUTS[command]:
        prepare(simulated)
    client, whole = read_pki(simulated).clients["app"], simulated.copy_to(tmp_path / "whole")
    whole.imagegen(*command.split(), *SSH)
    expected = describe_result(whole), is_accepted(whole, client)
    for case in (
        ("ctrl-c", True, True),
        ("ctrl-c", False, False),
        ("lost", True, False),
        ("lost", False, True),
    ):
        fault, finishes, has_status_between = case
        cluster = simulated.copy_to(tmp_path / "-".join(map(str, case)))
        hint = interrupt(cluster, command, fault, finishes=finishes)
        if has_status_between:
            cluster.try_imagegen(*STATUS, "--ssh")
        follow(cluster, hint)
        assert (describe_result(cluster), is_accepted(cluster, client)) == expected, case


def test_a_restore_that_has_finished_by_itself_keeps_the_next_writes(simulated):
    simulated.imagegen("snapshot", "save", "cluster.yaml", "saved.db")
    hint = interrupt(simulated, "snapshot restore cluster.yaml saved.db", "ctrl-c", finishes=True)
    simulated["b"].write(simulated["b"].data / "member/snap/db", b"new writes")
    follow(simulated, hint)
    assert simulated["b"].database == b"new writes"


@pytest.mark.slow
def test_the_stamp_of_an_earlier_run_does_not_finish_a_repair(simulated, calendar):
    simulated.imagegen(*APPLY, *SSH)
    calendar.skip(days=1)
    simulated["a"].server.locate(guest.NEEDRESTART).unlink()
    follow(simulated, interrupt(simulated, "apply", "lost", finishes=False))
    simulated.imagegen(*DIFF)
