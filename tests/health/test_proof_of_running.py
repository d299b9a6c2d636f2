"""A command that reaches a member saves that its cluster has run, unless nothing may be saved."""

import pytest

from imagegen import save_snapshot
from tests.helpers.command import tree


@pytest.mark.parametrize(
    "command", ["reclaim", "build --new-cluster", "snapshot save cluster.yaml saved.db", "status"]
)
def test_a_command_saves_the_proof_and_says_so_once(simulated, command):
    assert not simulated.record.has_run
    done = simulated.try_imagegen(*command.split())
    assert simulated.record.has_run
    assert (done.stdout + done.stderr).count("commit it") == 1
    assert "has-run.json" not in simulated.imagegen("status")


@pytest.mark.parametrize(
    "command",
    [
        "apply --ssh --dry-run",
        "build --new-cluster --dry-run",
        "build --new-cluster --frozen-store",
    ],
)
def test_a_dry_run_and_a_frozen_store_save_nothing(simulated, command):
    before = tree(simulated.pki)
    assert simulated.try_imagegen(*command.split()).returncode in (0, 1)
    assert tree(simulated.pki) == before


def test_a_snapshot_from_python_saves_the_proof(simulated):
    file = simulated.folder / "saved.db"
    save_snapshot(simulated.loaded.spec, simulated.pki, file, who=simulated.who)
    assert simulated.record.has_run
