"""Each change raises the format of a store, so that 0.13.0 refuses it. Looking does not."""

import json
import os
import subprocess
import sys

import pytest

from imagegen.store.record import FORMAT
from tests.fixtures.older import NOW, put_in_place
from tests.harness.simulation.operator import SSH
from tests.helpers.command import Run, edit
from tests.helpers.git import export

AT = ("--now", NOW)


def list_formats(store):
    records = store.glob("generations/*/cluster.json")
    return {json.loads(path.read_text())["format"] for path in records}


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (("apply", "cluster.yaml", *AT), FORMAT),
        (("build", "cluster.yaml", "--force", *AT), FORMAT),
        (("store", "use", "2", "cluster.yaml"), FORMAT),
        (("store", "passphrase", "cluster.yaml", "--new-passphrase-file", "word"), FORMAT),
        (("apply", "cluster.yaml", "--dry-run", *AT), 1),
        (("build", "cluster.yaml", "--force", "--dry-run", *AT), 1),
        (("store", "use", "2", "cluster.yaml", "--dry-run"), 1),
        (("diff", "cluster.yaml", *AT), 1),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, tuple) else "",
)
def test_only_a_change_raises_the_format_of_all_generations(command, expected, tmp_path):
    store = put_in_place("0.13.0", "separate", tmp_path).store
    (tmp_path / "word").write_text("correct horse")
    run = Run(*command, cwd=tmp_path)
    assert (run.status, list_formats(store)) == (0, {expected}), run.err


def test_status_and_diff_over_ssh_keep_the_format_and_apply_raises_it(simulated):
    [store] = (path for path in simulated.pki.iterdir() if path.is_dir())
    for record in store.glob("generations/*/cluster.json"):
        edit(record, f'"format": {FORMAT}', '"format": 1')
    simulated.imagegen("status", "--ssh")
    simulated.imagegen("diff", "--ssh")
    assert list_formats(store) == {1}
    simulated.imagegen("apply", *SSH)
    assert list_formats(store) == {FORMAT}


def test_the_store_of_a_newer_version_is_not_called_damaged(tmp_path):
    store = put_in_place("0.13.0", "lab", tmp_path).store
    edit(store / "current/cluster.json", '"format": 1', f'"format": {FORMAT + 1}')
    run = Run("apply", "cluster.yaml", *AT, cwd=tmp_path)
    assert (run.status, "Upgrade imagegen" in run.err, "store use" in run.err) == (1, True, False)


@pytest.mark.slow
def test_the_last_release_refuses_a_changed_store_and_cannot_go_back(tmp_path):
    environment = os.environ | {"PYTHONPATH": str(export("0.13.0", tmp_path))}
    folder = put_in_place("0.13.0", "separate", tmp_path / "site").folder

    def run_release(*words):
        command = (sys.executable, "-m", "imagegen", *words, "cluster.yaml")
        return subprocess.run(
            command, cwd=folder, env=environment, capture_output=True, text=True, check=False
        )

    assert run_release("apply", *AT).returncode == 0
    assert Run("apply", "cluster.yaml", *AT, cwd=folder).status == 0
    for words in (("apply", *AT), ("build", "--output", "new", *AT), ("store", "use", "2")):
        done = run_release(*words)
        assert (done.returncode, f"format {FORMAT} is not supported" in done.stderr) == (1, True), (
            done
        )
