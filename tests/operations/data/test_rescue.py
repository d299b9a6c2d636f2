"""`imagegen snapshot rescue` writes a script; tests/real_etcd/test_recovery.py runs it."""

from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.operations.data.rescue import fetch_rescued_snapshot, write_rescue_script
from imagegen.rollout.hosts import SshHost
from imagegen.specification.read import parse_spec
from imagegen.ssh.ssh_errors import SshError
from tests.harness.simulation.client import SNAPSHOT
from tests.health.builders import SPEC
from tests.helpers.command import Run

RESCUE = ("snapshot", "rescue", "cluster.yaml", "saved.db", "--from")
WROTE = 'imagegen-result {"state": "done", "snapshot": "/var/tmp/b.db"}'


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "cluster.yaml").write_text(SPEC)
    return tmp_path


@pytest.mark.slow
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
    assert "Specify one of: a, b, c" in result.err


def test_an_existing_file_is_kept(folder: Path) -> None:
    (folder / "saved.db").write_text("earlier")
    result = Run(*RESCUE, "b", "--ssh", cwd=folder)
    assert result.status == 1
    assert "already exists" in result.err


@pytest.mark.parametrize(
    ("status", "last_line", "content", "is_saved"),
    [
        (0, WROTE, SNAPSHOT, True),
        (0, WROTE, SNAPSHOT[:-1], False),
        (1, "imagegen: b: wrote /var/tmp/b.db with revision 9", SNAPSHOT, False),
        (0, "imagegen: b: warning", SNAPSHOT, False),
    ],
    ids=["complete", "cut off", "failed", "no file"],
)
def test_the_file_on_the_member_is_deleted_only_after_it_was_saved(
    folder, monkeypatch, status, last_line, content, is_saved
):
    def run_script(_host: SshHost, _folder: Path, _command: object, say, _files) -> int:
        say(last_line)
        return status

    programs: list[str] = []
    monkeypatch.setattr(SshHost, "connect", lambda *_: None)
    monkeypatch.setattr(SshHost, "run_script", run_script)
    monkeypatch.setattr(SshHost, "read_file", lambda *_: iter([content]))
    monkeypatch.setattr(SshHost, "run", lambda _, program: programs.append(program))
    spec, _ = parse_spec(SPEC, source="cluster.yaml")
    script = write_rescue_script(spec, "b", output=folder / "out", pki=folder / "pki")
    with nullcontext() if is_saved else pytest.raises(ImagegenError):
        fetch_rescued_snapshot(script, folder / "saved.db", Mock(), owner="", say=print)
    assert (folder / "saved.db").exists() is is_saved
    assert programs == ["rm -- /var/tmp/b.db"] * is_saved


def test_an_incomplete_transfer_names_the_copy_on_the_member(folder, monkeypatch):
    def read_file(_host, path):
        if path == "/var/tmp/b.db":
            yield SNAPSHOT[:-1]
            raise SshError("arrived incomplete", kind="incomplete")

    monkeypatch.setattr(SshHost, "connect", lambda *_: None)
    monkeypatch.setattr(SshHost, "run_script", lambda _h, _f, _c, say, _files: say(WROTE) or 0)
    monkeypatch.setattr(SshHost, "read_file", read_file)
    spec, _ = parse_spec(SPEC, source="cluster.yaml")
    script = write_rescue_script(spec, "b", output=folder / "out", pki=folder / "pki")
    with pytest.raises(ImagegenError) as caught:
        fetch_rescued_snapshot(script, folder / "saved.db", Mock(), owner="", say=print)
    [problem] = caught.value.problems
    assert (problem.kind, "on b, in /var/tmp/b.db" in problem.hint) == ("incomplete", True)
    assert not (folder / "saved.db").exists()
