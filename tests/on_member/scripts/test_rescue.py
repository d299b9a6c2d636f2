"""Test `rescue`, with a replacement for etcd; tests/real_etcd has the real one."""

import hashlib
import os
import re
import shutil
from contextlib import AbstractContextManager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from imagegen.on_member.common.errors import FailedError
from imagegen.on_member.common.protobuf import read_fields
from imagegen.on_member.scripts import rescue, rescue_etcd
from imagegen.on_member.scripts.rescue import DATABASE
from imagegen.on_member.scripts.rescue_wal import HARD_STATE
from imagegen.on_member.scripts.wal import SNAPSHOT, read_records
from tests.harness.simulation.wal import encode_wal
from tests.helpers.command import tree
from tests.helpers.database import format_version, make_database
from tests.on_member.scripts.wal_records import entry, format_wal, state


def with_keys(count: int) -> bytes:
    return make_database([format_version(2 + number, f"key {number}") for number in range(count)])


class Etcd(AbstractContextManager):
    """Replaces the process of etcd. It writes a key for each committed entry."""

    has_ended = False

    def __init__(self, command: tuple[str, ...], *, cwd: Path, env: dict, **_: object) -> None:
        assert {"--force-new-cluster", f"--data-dir={cwd}"} <= set(command)
        assert all("=unix://" in flag for flag in command if "-urls" in flag)
        assert env.keys() == {"PATH", "ETCD_NAME"}
        records = read_records(max(cwd.glob("member/wal/*.wal")))
        *_, last = (data for kind, data in records if kind == HARD_STATE)
        database = cwd / DATABASE
        if not database.exists() or database.read_bytes() == with_keys(1):
            database.write_bytes(with_keys(read_fields(last)[3]))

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
        (self.data / DATABASE).write_bytes(with_keys(1))
        (self.data / "member/snap/1.snap").touch()
        (self.data / "member/wal/0.wal").write_bytes(format_wal(entry(1), state(1)))
        (self.data / "member/wal/1.wal").write_bytes(format_wal(state(1), entry(2), entry(3)))
        self.settings.write_text(f"ETCD_NAME=b\nETCD_DATA_DIR={self.data}\nETCD_CERT_FILE=/x\n")

    def rescue(self, *, before_restore: bool = False) -> tuple[bytes, str]:
        """Return the database in the snapshot, and the output. The disk must not change."""
        before = tree(self.data)
        config = {"member": "b", "settings": self.settings, "stamp": {"known": ()}}
        rescue.rescue(config, Path(), before_restore)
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
    monkeypatch.setattr(rescue_etcd, "fetch_metrics", lambda _: b"metrics")
    return Member(tmp_path, capsys)


def test_the_snapshot_has_the_last_writes_of_the_wal(member):
    database, output = member.rescue()
    assert database == with_keys(3)
    assert output.endswith("with revision 4\n")
    assert "warning" not in output


def test_a_separate_wal_directory_is_used(member, tmp_path):
    shutil.move(member.data / "member/wal", tmp_path / "wal")
    member.settings.write_text(f"{member.settings.read_text()}ETCD_WAL_DIR={tmp_path}/wal\n")
    assert member.rescue()[0] == with_keys(3)


@pytest.mark.parametrize("fault", ["no WAL", "etcd failed to start"])
def test_the_database_alone_comes_with_a_warning(member, fault, monkeypatch):
    if fault == "no WAL":
        shutil.rmtree(member.data / "member/wal")
    monkeypatch.setattr(Etcd, "has_ended", True)
    database, output = member.rescue()
    assert database == with_keys(1)
    assert fault in output
    assert "may lack recent writes. Keep this disk" in output
    assert output.endswith("with revision 2\n")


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


@pytest.mark.parametrize("database", [b"", bytes(40960), with_keys(0)], ids=len)
def test_a_damaged_database_is_built_again_from_a_complete_wal(member, database):
    (member.data / DATABASE).write_bytes(database)
    rescued, output = member.rescue()
    assert rescued == with_keys(3)
    assert "may lack" not in output


@pytest.mark.parametrize("database", [b"", bytes(40960), with_keys(0)], ids=len)
@pytest.mark.parametrize("start", ["deleted", "restored"])
def test_a_damaged_or_empty_database_is_not_offered(member, database, start, tmp_path):
    """The WAL of a restored member begins with entry 1, but lacks the snapshot's keys."""
    (member.data / DATABASE).write_bytes(database)
    first = member.data / "member/wal/0.wal"
    first.write_bytes(format_wal(entry(1), (SNAPSHOT, {1: 1, 2: 1}), state(1)))
    if start == "deleted":
        first.unlink()
    with pytest.raises(FailedError, match=r"is damaged|does not have any keys"):
        member.rescue()
    assert not any((tmp_path / "tmp").iterdir())


def test_records_after_a_hole_in_the_wal_get_a_warning(member):
    log = format_wal(state(1), entry(2)) + bytes(4096) + format_wal(entry(9), state(9))
    (member.data / "member/wal/1.wal").write_bytes(log)
    assert "has data after its last intact record" in member.rescue()[1]


def test_the_data_from_before_a_restore(member):
    with pytest.raises(FailedError, match="any pre-restore data"):
        member.rescue(before_restore=True)
    shutil.copytree(member.data / "member", member.data / "before-1f/member")
    (member.data / "member/wal/1.wal").unlink()
    assert member.rescue(before_restore=True)[0] == with_keys(3)


def test_the_reason_of_a_panic_is_shown():
    output = "Opening db with panic-on-error\npanic: page 7 is damaged\n\ngoroutine 1:\nmain.go:23"
    assert rescue_etcd.find_reason(output) == "panic: page 7 is damaged"


def test_the_position_of_the_wal_is_reported_with_its_cluster(member):
    first = member.data / "member/wal/0.wal"
    first.write_bytes(encode_wal(0xB, 0xC1))
    position = rescue.describe_wal({}, [first, first.with_name("1.wal")])
    assert position == {"cluster_id": "c1", "term": 2, "index": 3}
    assert "last entry: term 2, index 3" in member.rescue()[1]


def test_etcd_is_asked_until_it_has_applied_the_wal(member, monkeypatch):
    monkeypatch.setattr(rescue_etcd, "fetch_metrics", Mock(side_effect=[OSError, b"metrics"]))
    assert "warning" not in member.rescue()[1]


def test_the_newest_data_from_before_a_restore_has_its_own_wal_directory(member):
    for seconds, name in enumerate(("before-b", "before-c", "before-a")):
        os.utime(
            shutil.copytree(member.data / "member", member.data / name / "member").parent,
            (0, seconds),
        )
    settings = {"ETCD_DATA_DIR": member.data, "ETCD_WAL_DIR": "/wal"}
    folders = rescue.find_folders(settings, before_restore=True)
    assert folders == (member.data / "before-a", Path("/wal/before-a"))


@pytest.mark.parametrize(("database", "wal", "needed"), [(30, 10, 198), (10, 40, 218)])
def test_the_needed_space_has_room_for_a_rebuilt_database(monkeypatch, database, wal, needed):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    files = {size: Mock(**{"stat.return_value.st_size": size << 20}) for size in (database, wal)}
    with pytest.raises(FailedError, match=f"needs {needed} MiB"):
        rescue.check_free_space(Path(), files)


def test_a_fatal_line_explains_more_than_the_last_one():
    assert rescue_etcd.find_reason('{"level":"fatal"}\nbye') == '{"level":"fatal"}'
