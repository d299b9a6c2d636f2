"""Write all files to the disk before etcd is installed, and report what a power cut destroyed."""

from __future__ import annotations

import hashlib
import json
import os
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from tests.harness.loopback.members import Member, run_until, write
from tests.harness.waiting import eventually

FAILED = 255
SETTINGS = "/etc/default/etcd"


@pytest.fixture
def seeded(alone: Member) -> Member:
    """Return a member with one intact file of its seed."""
    text = "ETCD_NAME=icc-etcd-1\n"
    write(alone.root / SETTINGS.lstrip("/"), text)
    alone.configure(files={SETTINGS: hashlib.sha256(text.encode()).hexdigest()[:8]})
    return alone


@pytest.mark.parametrize("left", [b"", b"ETCD_NAME\0\0\0\0", b"E" * 4096, None])
def test_a_file_destroyed_by_a_power_cut(seeded: Member, left: bytes | None) -> None:
    """Stop at once without a result, so that cloud-init writes the file again."""
    file = seeded.root / SETTINGS.lstrip("/")
    if left is None:
        file.unlink()
    else:
        file.write_bytes(left)
    assert seeded.run().wait(30) == FAILED
    assert f"{SETTINGS} is incomplete ({len(left or b'')} bytes)" in seeded.console
    assert "reboot with the seed attached" in seeded.console
    assert not seeded.result
    assert not seeded.calls


def test_a_changed_file(seeded: Member) -> None:
    """Report the change and continue, because the operator may have made it."""
    write(seeded.root / SETTINGS.lstrip("/"), "ETCD_NAME=another\n")
    run_until(seeded, "start")
    assert f"{SETTINGS} differs from the seed" in seeded.console


def test_later_boots_do_not_compare_files(seeded: Member) -> None:
    """Compare the files only once, because later changes are legitimate."""
    run_until(seeded, "address")
    (seeded.root / SETTINGS.lstrip("/")).write_bytes(b"")
    process = seeded.run()
    eventually(lambda: seeded.gate.exists())
    seeded.loopback.end(process)


def test_files_are_synced_before_they_are_needed(
    seeded: Member, firstboot: ModuleType, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Sync before the installation, and again before etcd may start."""
    config: dict[str, Any] = json.loads(seeded.config_path.read_text())
    progress = firstboot.Progress(config, "address")
    synced: list[tuple[bool, bool]] = []
    monkeypatch.setattr(
        os, "sync", lambda: synced.append((progress.path.exists(), seeded.gate.exists()))
    )
    monkeypatch.setattr(firstboot, "follow", lambda *_: None)
    monkeypatch.setenv("PATH", str(seeded.folder / "bin"))
    firstboot.run(config, progress)
    assert synced == [(False, False), (True, False), (True, True)]
    assert seeded.gate.exists()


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
