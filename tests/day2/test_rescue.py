"""`imagegen snapshot rescue` writes a script; tests/real_etcd/test_recovery.py runs it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.helpers.command import Run
from tests.live.builders import SPEC

RESCUE = ("snapshot", "rescue", "cluster.yaml", "saved.db", "--from")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "cluster.yaml").write_text(SPEC)
    return tmp_path


def test_the_script_does_not_need_a_store(folder: Path) -> None:
    result = Run(*RESCUE, "b", cwd=folder)
    assert result.status == 0, result.err
    assert "the data is not saved yet" in result.out
    assert '"member": "b"' in (folder / "out/made/rescue/b/apply.sh").read_text()
    assert not (folder / "pki").exists()
    assert Run("build", "cluster.yaml", cwd=folder).status == 0
    assert Run("check", "out/made", cwd=folder).status == 0


def test_an_unknown_member_is_an_error(folder: Path) -> None:
    result = Run(*RESCUE, "../x", cwd=folder)
    assert result.status == 1
    assert "Name one of a, b, c" in result.err


def test_an_existing_file_is_kept(folder: Path) -> None:
    (folder / "saved.db").write_text("earlier")
    result = Run(*RESCUE, "b", "--ssh", cwd=folder)
    assert result.status == 1
    assert "already exists" in result.err
