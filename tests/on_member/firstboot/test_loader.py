"""The loader installs only the programs that user-data has the digests of."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Any

import pytest

from imagegen.on_member.firstboot import loader

PROGRAM = b"#!/usr/bin/python3 -I\nprint('first boot')\n"


@pytest.fixture
def config(tmp_path: Path) -> dict[str, Any]:
    (tmp_path / "etcd").mkdir()
    program = {"path": str(tmp_path / "firstboot"), "name": "program-firstboot"}
    return {
        **dict.fromkeys(("root", "state_dir"), str(tmp_path)),
        **{"keys": {"disk": "keys-1"}, "tls": {"peer_key": str(tmp_path / "etcd/peer-key.pem")}},
        "instance_id": "i-1",
        "programs": [{**program, "sha256": hashlib.sha256(PROGRAM).hexdigest()}],
    }


@pytest.fixture(params=["files", "disk"])
def arrival(request, tmp_path: Path, monkeypatch) -> Path:
    """Return the path at which the program arrives."""
    if request.param == "files":
        return tmp_path / "etcd/program-firstboot"
    (tmp_path / "dev/disk/by-label/keys-1").mkdir(parents=True)
    (tmp_path / "keys").mkdir()
    monkeypatch.setattr(loader, "mount", lambda *_: "")
    monkeypatch.setattr(loader, "run_program", lambda *_: (0, ""))
    return tmp_path / "keys/program-firstboot"


@pytest.mark.parametrize("wrong", [b"", PROGRAM[:-1], PROGRAM.replace(b"first", b"other")])
def test_a_changed_or_truncated_program_is_never_installed(config, arrival, wrong, tmp_path):
    assert "missing" in loader.take_programs(config)
    arrival.write_bytes(wrong)
    assert "incomplete, or does not belong" in loader.take_programs(config)
    assert not (tmp_path / "firstboot").exists()
    arrival.write_bytes(PROGRAM)
    assert not loader.take_programs(config)
    assert (tmp_path / "firstboot").read_bytes() == PROGRAM
    assert not list((tmp_path / "etcd").iterdir())


def test_a_program_that_apply_has_replaced_is_not_awaited(config, tmp_path):
    (tmp_path / "programs-i-1").touch()
    (tmp_path / "firstboot").write_bytes(b"newer")
    loader.load(config)
    assert (tmp_path / "firstboot").read_bytes() == b"newer"
