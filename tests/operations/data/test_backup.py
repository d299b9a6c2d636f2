"""List, choose and download backups; tests/real_etcd/test_backup.py makes and restores backups."""

import json
import os
from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.operations.data.backup import (
    Backup,
    add_backup_ages,
    choose_backup,
    list_backups,
    restore_backup,
    warn_of_later_cluster,
)
from imagegen.session.load import LoadedSpec, load_spec
from tests.conftest import NOW
from tests.harness.simulation.client import SNAPSHOT
from tests.health.builders import SPEC, build_cluster, build_report
from tests.helpers.command import Run


def _make_backup(backup_id: str, hours: int, cluster_id: str = "a") -> Backup:
    return Backup(
        id=backup_id,
        path="/etcd.db",
        created=NOW + timedelta(hours=hours),
        cluster_id=cluster_id,
        member="m",
        revisions="1-1",
        size=1,
        keys=None,
    )


def _install_restic(folder: Path, script: str) -> tuple[LoadedSpec, dict[str, str]]:
    """Return a spec with backups, and an environment in which restic is this shell script."""
    spec = folder / "cluster.yaml"
    spec.write_text(f"{SPEC}backup: {{repository: 'rest:http://backups/', password_file: word}}\n")
    (folder / "word").write_text("correct horse\n")
    (folder / "restic").write_text(f"#!/bin/sh\ncd '{folder}'\n{script}\n")
    (folder / "restic").chmod(0o755)
    return load_spec(spec, now=NOW), {"PATH": f"{folder}:{os.defpath}"}


def test_the_default_is_the_newest_backup_with_a_right_clock() -> None:
    backups = [_make_backup("old", -2), _make_backup("new", -1), _make_backup("future", 1)]
    assert choose_backup(backups, now=NOW, cluster_id="a").id == "new"
    assert choose_backup(backups, now=NOW, backup_id="future").id == "future"


def test_an_empty_repository_is_reported_without_a_cluster_id() -> None:
    with pytest.raises(ImagegenError, match="has no backup of this cluster"):
        choose_backup([], now=NOW)


def test_the_default_needs_a_known_cluster() -> None:
    backups = [_make_backup("one", -2), _make_backup("other", -1, cluster_id="b")]
    assert choose_backup(backups, now=NOW, cluster_id="a").id == "one"
    with pytest.raises(ImagegenError, match="several different clusters"):
        choose_backup(backups, now=NOW)


def test_the_default_is_the_backup_that_was_made_last() -> None:
    """A clock was three weeks ahead, and that date has come now."""
    misdated = replace(_make_backup("misdated", 0), number=1)
    last = replace(_make_backup("last", -1), number=250)
    assert choose_backup([last, misdated], now=NOW, cluster_id="a").id == "last"


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("cat snapshot", ""),
        ("cat snapshot; echo a pack is damaged >&2; exit 1", "restic failed: a pack is damaged"),
        ("head -c 100 snapshot", "is damaged"),
    ],
)
def test_only_a_complete_backup_is_restored(tmp_path, script, error) -> None:
    (tmp_path / "snapshot").write_bytes(SNAPSHOT)
    (loaded, environment), file = _install_restic(tmp_path, script), tmp_path / "saved.db"
    with pytest.raises(ImagegenError, match=error) if error else nullcontext():
        restore_backup(loaded, environment, _make_backup("one", -1), file)
        assert file.read_bytes() == SNAPSHOT


def test_each_backup_is_listed_with_its_own_proof(tmp_path) -> None:
    tags = ["cluster-id=a", "member=m", "revisions=1-1", "size=1"]
    entries = [
        {"id": name * 64, "time": f"2026-12-01T0{hour}:00:00Z", "paths": ["/etcd.db"], "tags": own}
        for hour, (name, own) in enumerate(
            [("1", tags), ("2", ["proof-of=11111111", "keys=7"]), ("3", tags)]
        )
    ]
    loaded, environment = _install_restic(tmp_path, f"echo '{json.dumps(entries)}'")
    listed = [(backup.id, backup.keys) for backup in list_backups(loaded, environment)]
    assert listed == [("11111111", 7), ("33333333", None)]


@pytest.mark.parametrize(
    ("reason", "is_warning"),
    [
        ("<config/> does not exist", True),
        ("connection refused", False),
        ("The AWS Access Key Id you provided does not exist in our records.", False),
    ],
)
def test_status_warns_only_of_a_repository_that_is_missing(reason, is_warning, tmp_path) -> None:
    script = f"echo 'Fatal: unable to open config file: {reason}' >&2; exit 1"
    loaded, environment = _install_restic(tmp_path, script)
    cluster = build_cluster(spec=loaded.path.read_text())
    report = add_backup_ages(build_report(cluster=cluster), loaded.path, environment)
    assert ("backup" in {finding.kind for finding in report.findings}) is is_warning


def test_an_error_in_json_is_shown_as_text(tmp_path: Path) -> None:
    script = """printf '%s\\n' retrying '{"message": "wrong password"}' >&2; exit 12"""
    with pytest.raises(ImagegenError) as caught:
        list_backups(*_install_restic(tmp_path, script))
    assert caught.value.problems[0].what.endswith("retrying\nwrong password")


def test_status_has_the_ages_of_this_clusters_backups(tmp_path, monkeypatch):
    loaded, _ = _install_restic(tmp_path, "")
    report = build_report(cluster=build_cluster(spec=loaded.path.read_text()))
    own = [_make_backup("own", hours, f"{report.state.cluster_id:x}") for hours in range(-4, 0)]
    backups = [*(replace(item, keys=0) for item in own[:3]), own[3], _make_backup("other", 0)]
    monkeypatch.setattr("imagegen.operations.data.backup.list_backups", Mock(return_value=backups))
    ages = add_backup_ages(report, loaded.path, {}).backups
    assert (ages.proven, ages.newest) == (own[2].created, own[3].created)


def test_a_restic_that_hangs_is_killed(tmp_path):
    with pytest.raises(ImagegenError, match="did not respond"):
        list_backups(*_install_restic(tmp_path, "sleep 30"), timeout=0.05)


def test_a_time_out_has_the_last_message(tmp_path):
    script = "printf 'first\\nwrong signature\\n' >&2; kill -KILL $$"  # as the limit does
    with pytest.raises(ImagegenError, match="did not respond within 60 s: wrong signature"):
        list_backups(*_install_restic(tmp_path, script), timeout=60)


def test_a_complaint_arrives_while_restic_is_running(tmp_path):
    script = "echo 'no: correct horse' >&2; until [ -e seen ]; do sleep 0.01; done; echo '[]'"
    seen = tmp_path / "seen"
    assert not list_backups(
        *_install_restic(tmp_path, script), timeout=60, complain=seen.write_text
    )
    assert seen.read_text() == "no: ***"


def test_the_command_prints_each_message_once(tmp_path):
    script = "printf 'retrying: first\\nretrying: second\\nFatal: last\\n{\\n' >&2; exit 1"
    _, environment = _install_restic(tmp_path, script)
    run = Run("backup", "list", cwd=tmp_path, env=environment)
    assert run.status == 1
    assert [run.err.count(word) for word in (": first", "second", "last", "Ctrl-C")] == [1] * 4


@pytest.mark.parametrize(
    ("known_ids", "hours", "warns"),
    [("a", -1, True), ("ab", -1, True), ("ba", -1, False), ("a", -3, False), ("a", 1, False)],
    ids=["old store", "restored since", "replaced cluster", "older backup", "wrong clock"],
)
def test_a_newer_backup_of_a_later_cluster_is_named(known_ids, hours, warns):
    backups = [_make_backup("own", -2), _make_backup("other", hours, cluster_id="b")]
    warnings = warn_of_later_cluster(backups[0], backups, list(known_ids), NOW)
    assert [item.hint.rpartition("--id ")[2] for item in warnings] == (["other"] if warns else [])


def test_a_failed_download_points_to_the_repair(tmp_path):
    script = "echo invalid data returned >&2; exit 1"
    with pytest.raises(ImagegenError) as caught:
        restore_backup(*_install_restic(tmp_path, script), _make_backup("a", -1), tmp_path / "db")
    assert "a-damaged-or-lost-repository" in caught.value.problems[0].hint
