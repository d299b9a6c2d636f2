"""Write all files to the disk before etcd starts, and report what a power cut destroyed."""

import json
import os
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from tests.harness.loopback.members import Member

FAILED = 255


def test_files_are_synced_before_they_are_needed(
    alone: Member, firstboot: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Sync before etcd may start, and again once it is enabled."""
    config: dict[str, Any] = json.loads(alone.config_path.read_text())
    progress = firstboot.Progress(config, "address")
    synced: list[tuple[bool, bool]] = []
    monkeypatch.setattr(
        os, "sync", lambda: synced.append((progress.path.exists(), alone.gate.exists()))
    )
    monkeypatch.setattr(firstboot, "follow", lambda *_: None)
    monkeypatch.setenv("PATH", str(alone.folder / "bin"))
    firstboot.run(config, progress)
    assert synced == [(True, False), (True, True)]
    assert alone.gate.exists()


def test_without_its_configuration(
    firstboot: ModuleType, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Print a hint on the default console if member.json is damaged."""
    lines: list[str] = []
    monkeypatch.setattr(firstboot, "tell", lines.append)
    (tmp_path / "member.json").touch()
    monkeypatch.setattr("sys.argv", ["firstboot", "run", "--config", f"{tmp_path}/member.json"])
    assert firstboot.main() == FAILED
    [line] = lines
    assert "member.json" in line
    assert "reboot with the seed attached" in line
