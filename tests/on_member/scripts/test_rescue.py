"""Test `rescue`, with a replacement for etcd; tests/real_etcd has the real one."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
from contextlib import AbstractContextManager
from pathlib import Path
from types import SimpleNamespace

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.scripts import rescue
from imagegen.on_member.scripts.rescue import DATABASE
from imagegen.on_member.scripts.rescue_wal import HARD_STATE
from imagegen.on_member.scripts.wal import read_fields, read_records
from tests.helpers.command import tree
from tests.on_member.scripts.wal_records import entry, format_wal, state


class Etcd(AbstractContextManager):
    """Replaces the process of etcd. It adds the last committed index to its database."""

    has_ended = False

    def __init__(self, command: tuple[str, ...], *, cwd: Path, env: dict, **_: object) -> None:
        assert {"--force-new-cluster", f"--data-dir={cwd}"} <= set(command)
        assert all("=unix://" in flag for flag in command if "-urls" in flag)
        assert {path.name for path in cwd.glob("member/*/*")} == {"db", "1.snap", "0.wal", "1.wal"}
        assert env.keys() == {"PATH", "ETCD_NAME"}
        records = read_records(max(cwd.glob("member/wal/*.wal")))
        *_, last = (data for kind, data in records if kind == HARD_STATE)
        with (cwd / DATABASE).open("ab") as database:
            database.write(b" up to entry %d" % read_fields(last)[3])

    def poll(self) -> int | None:
        return 1 if self.has_ended else None

    def terminate(self) -> None:
        pass

    kill = terminate

    def __exit__(self, *_: object) -> None:
        pass


class Member:
    """A disk whose WAL has two writes that it does not record as committed."""

    def __init__(self, folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.data, self.settings, self._capsys = folder / "data", folder / "etcd.env", capsys
        for name in ("member/snap", "member/wal"):
            (self.data / name).mkdir(parents=True)
        (self.data / DATABASE).write_bytes(b"a database")
        (self.data / "member/snap/1.snap").touch()
        (self.data / "member/wal/0.wal").write_bytes(format_wal(entry(1), state(1)))
        (self.data / "member/wal/1.wal").write_bytes(format_wal(state(1), entry(2), entry(3)))
        self.settings.write_text(f"ETCD_NAME=b\nETCD_DATA_DIR={self.data}\nETCD_CERT_FILE=/x\n")

    def rescue(self) -> tuple[bytes, str]:
        """Return the database in the snapshot, and the output. The disk must not change."""
        before = tree(self.data)
        rescue.rescue({"member": "b", "settings": self.settings}, Path(), False)
        assert tree(self.data) == before
        output = self._capsys.readouterr().out
        [file] = map(Path, re.findall(r"wrote (\S+) with revision", output))
        assert list(file.parent.iterdir()) == [file]
        snapshot = file.read_bytes()
        assert hashlib.sha256(snapshot[:-32]).digest() == snapshot[-32:]
        return snapshot[:-32], output


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys) -> Member:
    (tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(tmp_path / "tmp"))
    monkeypatch.setenv("SUDO_UID", str(os.getuid()))
    monkeypatch.setattr("subprocess.Popen", Etcd)
    monkeypatch.setattr("time.sleep", lambda _: None)
    metrics = b"etcd_debugging_mvcc_current_revision 1.2e+06\n"
    monkeypatch.setattr(rescue, "fetch_metrics", lambda _: metrics)
    return Member(tmp_path, capsys)


def test_the_snapshot_has_the_last_writes_of_the_wal(member):
    database, output = member.rescue()
    assert database == b"a database up to entry 3"
    assert output.endswith("with revision 1200000\n")
    assert "warning" not in output


def test_a_separate_wal_directory_is_used(member, tmp_path):
    shutil.move(member.data / "member/wal", tmp_path / "wal")
    member.settings.write_text(f"{member.settings.read_text()}ETCD_WAL_DIR={tmp_path}/wal\n")
    assert member.rescue()[0] == b"a database up to entry 3"


@pytest.mark.parametrize("fault", ["no WAL", "etcd does not start"])
def test_the_database_alone_comes_with_a_warning(member, fault, monkeypatch):
    if fault == "no WAL":
        shutil.rmtree(member.data / "member/wal")
    monkeypatch.setattr(Etcd, "has_ended", True)
    database, output = member.rescue()
    assert database == b"a database"
    assert fault in output
    assert "may lack the last writes. Keep this disk" in output
    assert output.endswith("with revision unknown\n")


def test_a_missing_database_is_an_error(member):
    (member.data / DATABASE).unlink()
    with pytest.raises(FailedError, match="does not contain a database"):
        member.rescue()


def test_the_copy_does_not_fill_the_disk(member, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=2**27))
    with pytest.raises(FailedError, match="has 128 MiB free"):
        member.rescue()


def test_a_database_that_changes_during_the_copy_is_not_used(member, monkeypatch):
    database = member.data / DATABASE

    def change(*_: object) -> None:
        os.utime(database, (0, database.stat().st_mtime + 1))

    monkeypatch.setattr(shutil, "copyfileobj", change)
    with pytest.raises(FailedError, match="keeps changing"):
        member.rescue()


def test_a_link_does_not_lead_root_to_another_file(member):
    (member.data / DATABASE).unlink()
    (member.data / DATABASE).symlink_to(member.settings)
    with pytest.raises(OSError, match="symbolic links"):
        member.rescue()
