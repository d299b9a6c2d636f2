"""Damage and fill a repository, with real restic and its REST server.

Each member has its own state and cache. Random bytes replace etcd's snapshots.
"""

import os
import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from imagegen.on_member.timers import backup_run
from imagegen.on_member.timers.backup_repository import Repository
from imagegen.on_member.timers.backup_run import BackupRun
from imagegen.on_member.timers.backup_tools import BackupError
from tests.conftest import require_program
from tests.docs.pages import read_section
from tests.harness.waiting import eventually
from tests.helpers.read_only_server import rejecting_writes

pytestmark = [pytest.mark.programs, pytest.mark.full]

SIZE = 200_000
TAGS = f"revisions=1-1,size={SIZE}"
CONFIG = {
    "cluster": "demo",
    "cluster_id": "c1",
    "every": 6 * 3600,
    "keep": ["--keep-daily=1"],
    "is_local": False,
    "creates_repository": False,
    "sftp_command": "",
    "ca_file": "",
}


class Storage:
    """A repository, with the members and the operator that use it."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.folder, self.patch, self.path = folder, patch, folder / "storage"
        self.file = folder / "etcd.db"  # the same path on all members
        self.repository = Repository(CONFIG)
        self.message = ""

    def restic(self, *arguments: str) -> bytes:
        """Run the operator's restic."""
        command = (require_program("restic-0.18"), "--no-cache", f"--repo={self.path}", *arguments)
        return subprocess.check_output(command)

    def add(self, tags: str, file: Path, data: bytes, days: float) -> None:
        made = f"--time={datetime.now() - timedelta(days=days):%Y-%m-%d %H:%M:%S}"
        file.write_bytes(data)
        self.restic("backup", "--host=demo", f"--tag=cluster-id=c1,{tags}", made, str(file))

    def add_backup(self, days: float, data: bytes = b"") -> dict[str, Path]:
        """Add a backup of this age, and return its files by their content."""
        before = self.list_files()
        self.add(TAGS, self.file, data or os.urandom(SIZE), days)
        new = sorted(self.list_files() - before, key=lambda path: path.stat().st_size)
        [index] = (path for path in new if path.match("index/*"))
        packs = [path for path in new if path.match("data/*/*")]
        return {"index": index, "tree": packs[0], "data": packs[-1]}

    def add_proven_backup(self, days: float) -> None:
        self.add_backup(days)
        self.add(f"proof-of={self.list_ids()[-1][:8]},keys=1", self.folder / "proof", b"1", days)

    def list_files(self) -> set[Path]:
        return {path for path in self.path.rglob("*") if path.is_file()}

    def list_ids(self) -> list[str]:
        return [backup.id for backup in self.repository.read_listing().backups]

    def run(self, member: str, request: str = "") -> str:
        """Run the program on a member, and return why it has failed."""
        self.patch.setenv("RESTIC_CACHE_DIR", str(self.folder / member / "cache"))
        run = BackupRun(CONFIG, self.folder / member, self.repository)
        run.file = self.file
        try:
            run.run(request)
        except BackupError as error:
            print(error)
            self.message = error.message
            return error.failure
        return ""

    @contextmanager
    def being_full(self) -> Iterator[None]:
        """Serve the repository with a quota that has no room for another backup."""
        quota = sum(path.stat().st_size for path in (self.path, *self.path.rglob("*"))) + SIZE // 4
        with socket.create_server(("127.0.0.1", 0)) as free:
            host, port = free.getsockname()

        def is_listening() -> bool:
            with socket.socket() as client:
                return not client.connect_ex((host, port))

        options = (f"--listen={host}:{port}", f"--path={self.path}", f"--max-size={quota}")
        with subprocess.Popen((require_program("rest-server"), "--no-auth", *options)) as server:
            try:
                eventually(is_listening, "the REST server")
                self.patch.setenv("RESTIC_REPOSITORY", f"rest:http://{host}:{port}/")
                # restic 0.18 would otherwise retry each rejected upload for 15 minutes.
                self.patch.setenv("RESTIC_FEATURES", "backend-error-redesign=false")
                yield
            finally:
                server.kill()


def save_snapshot(_: object, file: Path) -> str:
    file.write_bytes(os.urandom(SIZE))
    return TAGS


def list_repairs(heading: str = "A damaged or lost repository") -> list[list[str]]:
    """Return restic's arguments in the manual's steps."""
    section = read_section("backup-storage", heading)
    return [words.split() for words in re.findall(r"-p restic-password (.*)\)", section)]


@pytest.fixture(params=["0.14", "0.18", "0.19", "0.20"])
def storage(request, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Storage:
    storage = Storage(tmp_path, monkeypatch)
    (tmp_path / "restic").symlink_to(require_program(f"restic-{request.param}"))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setenv("RESTIC_PASSWORD", "correct horse")
    monkeypatch.setenv("RESTIC_REPOSITORY", str(storage.path))
    monkeypatch.setenv("RESTIC_CACHE_DIR", str(tmp_path / "a/cache"))
    monkeypatch.setattr(backup_run, "save_snapshot", save_snapshot)
    monkeypatch.setattr(backup_run, "count_restored_keys", lambda *_: 1)
    monkeypatch.setattr(backup_run, "check_space", lambda *_: None)
    storage.repository.create()
    return storage


@pytest.mark.parametrize("content", ["index", "tree"])
def test_a_cached_copy_does_not_prove_a_backup(storage, content):
    file = storage.add_backup(days=0)[content]
    subprocess.run(("restic", "ls", "latest"), check=True)  # this fills the cache of member a
    file.unlink()
    if content == "index":
        file.touch()
    assert storage.run("a") == "damaged"
    assert file.name[:8] in storage.message
    assert not storage.repository.read_listing().proofs

    file.unlink(missing_ok=True)
    storage.restic(*list_repairs()[0])
    assert storage.run("a", "now") == ""
    proven, _ = storage.repository.read_listing().find_proven()
    assert len(storage.restic("dump", proven.id, str(storage.file))) == SIZE


@pytest.mark.parametrize("content", ["data", "tree"])
def test_the_last_step_of_the_repair_lets_retention_free_space(storage, content):
    repair_index, last_step = list_repairs()
    expired = storage.add_backup(days=3)["data"]
    storage.add_backup(days=0.1)[content].unlink()
    storage.restic(*repair_index)
    assert storage.run("a", "now") == "retention"
    assert expired.exists()

    storage.restic(*last_step)
    storage.add_backup(days=2)
    assert storage.run("a") == ""
    assert not expired.exists()
    proven, _ = storage.repository.read_listing().find_proven()
    assert len(storage.restic("dump", proven.id, str(storage.file))) == SIZE


def test_a_full_storage_recovers_without_room_to_rewrite_a_file(storage):
    storage.add_proven_backup(days=5)
    shared = os.urandom(9 << 20)  # longer than restic's largest chunk
    storage.add_backup(days=4, data=shared + os.urandom(3 << 20))
    storage.add_backup(days=3)
    storage.add_backup(days=2, data=shared)
    before = storage.list_ids()
    with storage.being_full():
        assert storage.run("a") == "retention"
        assert storage.run("b") == ""
        proven, newest = storage.list_ids()
    assert proven == before[0]
    assert newest not in before


def test_two_members_free_a_full_storage_only_after_a_test_has_passed(storage):
    storage.add_proven_backup(days=9)
    storage.add_backup(days=4)
    file = storage.add_backup(days=3)["data"]
    before = storage.list_ids()
    intact = file.read_bytes()
    file.chmod(0o600)
    file.write_bytes(bytes(100) + intact[100:])
    with storage.being_full():
        assert [storage.run("a"), storage.run("b", "now")] == ["damaged", "damaged"]
        assert storage.list_ids() == before

        file.write_bytes(intact)
        assert [storage.run("b", "now"), storage.run("a")] == ["", ""]
        proven, _ = storage.repository.read_listing().find_proven()
    assert proven.id not in before


@pytest.mark.parametrize("status", [403, 500])
def test_a_server_that_rejects_writes_is_reported_and_causes_one_test(storage, status, capsys):
    storage.add_proven_backup(days=9)
    for days in (4, 3):
        storage.add_backup(days)
    before = storage.list_ids()
    with storage.being_full(), rejecting_writes(os.environ["RESTIC_REPOSITORY"], status) as url:
        storage.patch.setenv("RESTIC_REPOSITORY", url)
        assert [storage.run("a"), storage.run("a", "now")] == ["backup", "backup"]
        assert str(status) in storage.message
        assert storage.list_ids() == before
    output = capsys.readouterr().out
    assert (output.count("test restore"), output.count("removed old")) == (1, 0)


def test_the_manual_frees_a_storage_without_expired_backups(storage):
    storage.add_proven_backup(days=0.5)
    file = storage.add_backup(days=0.4)["data"]
    proven, unwanted = storage.list_ids()
    for words in list_repairs("A full storage"):
        storage.restic(*(word.replace("ID", unwanted[:8]) for word in words))
    assert storage.list_ids() == [proven]
    assert not file.exists()
