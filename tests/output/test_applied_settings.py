"""imagegen.output.applied_settings: the record of settings that members have received."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from imagegen.output.applied_settings import record_applied_settings
from imagegen.output.changes import compare_settings, read_built_settings
from imagegen.store.record import ObservedStatus
from imagegen.store.store import Store
from tests.conftest import EXAMPLES, NOW
from tests.helpers.command import Run

SPEC = "smallest.yaml"
SETTING = "ETCD_SNAPSHOT_COUNT"
STATUS = ObservedStatus(at=NOW, cluster_id=1, members=(), raft_term=1, raft_index=1, revision=1)


@pytest.fixture
def running(tmp_path: Path) -> Path:
    """Return the folder of a cluster that has run, and whose spec has a new setting."""
    shutil.copy(EXAMPLES / SPEC, tmp_path)
    assert Run("build", SPEC, cwd=tmp_path).status == 0
    store = Store(tmp_path / "pki", "small")
    with store.lock():
        store.record_event(STATUS)
    with (tmp_path / SPEC).open("a") as spec:
        spec.write(f"etcd: {{settings: {{{SETTING}: 5000}}}}\n")
    return tmp_path


def apply_to(folder: Path, name: str) -> None:
    built = read_built_settings(folder / "out/small", name)
    changes = compare_settings(name, built, built | {SETTING: "5000"})
    record_applied_settings(folder / "out/small", changes)


def test_a_build_names_only_the_members_without_the_setting(running):
    apply_to(running, "small-1")
    apply_to(running, "small-3")
    notes = Run("build", SPEC, "--force", "--dry-run", "--verbose", cwd=running).err
    assert f"note: small-2: running members may still use the old values of: {SETTING}" in notes


def test_check_accepts_the_record(running):
    apply_to(running, "small-1")
    run = Run("check", "out", cwd=running)
    assert run.status == 0, run.err
