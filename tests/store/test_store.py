"""Save and load stores, also after crashes, damage and concurrent runs."""

import json
import os
import resource
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from imagegen.base.problems import ImagegenError, Severity
from imagegen.pki.issue import issue_pki
from imagegen.store.identity import build_record
from imagegen.store.record import ObservedStatus
from imagegen.store.store import Store
from tests.conftest import NOW, make_cluster, require_program
from tests.store.contents import TWO, load, make_contents, read_files, save

LAB = TWO + "pki: {layout: lab}\n"
ONE = "cluster: c\nmembers: [{name: a, address: 10.0.0.1}]\npki: {layout: lab}\n"


@pytest.fixture
def store(tmp_path: Path) -> Store:
    return Store(tmp_path / "pki", "c")


# --- files ----------------------------------------------------------------------------

SEPARATE_FILES = {
    "cluster.json",
    "client-ca.pem",
    "client-ca-key.pem",
    "peer-ca.pem",
    "peer-ca-key.pem",
    *(
        f"members/{member}/{role}{part}.pem"
        for member in "ab"
        for role in ("server", "peer")
        for part in ("", "-key")
    ),
    "clients/client.pem",
    "clients/client-key.pem",
}
LAB_FILES = {
    "cluster.json",
    "ca.pem",
    "ca-key.pem",
    *(f"members/{member}/member{part}.pem" for member in "ab" for part in ("", "-key")),
    "clients/client.pem",
    "clients/client-key.pem",
}
ONE_FILES = {name for name in LAB_FILES if not name.startswith("members/b/")}


@pytest.mark.parametrize(("text", "names"), [(TWO, SEPARATE_FILES), (LAB, LAB_FILES)])
def test_files_have_plain_names_and_load_unchanged(text, names, store):
    record, pki = make_contents(text)
    assert store.load() is None
    assert save(store, record, pki)
    for name in names:
        assert (store.path / name).is_file(), name
    assert set(read_files(store.path / "current")) == names
    stored = load(store)
    assert (stored.record, stored.pki, stored.warnings) == (record, pki, ())
    if text == LAB:
        assert stored.pki.peer_ca is stored.pki.ca
        assert stored.pki.members["a"].server is stored.pki.members["a"].peer
        assert stored.pki.peer_common_name == "c"


def test_named_clients_and_a_ca_without_its_key(store):
    record, pki = make_contents(TWO + "clients: [{name: kube-apiserver}]\n")
    pki = replace(pki, ca=replace(pki.ca, key_pem=None))
    save(store, record, pki)
    assert (store.path / "clients/kube-apiserver-key.pem").is_file()
    assert not (store.path / "client-ca-key.pem").exists()
    assert load(store).pki == pki


@pytest.mark.parametrize("umask", [0o000, 0o022, 0o077])
def test_modes_do_not_depend_on_the_umask(umask, tmp_path):
    previous = os.umask(umask)
    try:
        save(Store(tmp_path / "new/pki", "c"), *make_contents())
    finally:
        os.umask(previous)
    for path in tmp_path.rglob("*"):
        if not path.is_symlink():
            assert path.stat().st_mode & 0o777 == (0o700 if path.is_dir() else 0o600), path


def test_identical_content_writes_nothing(store):
    record, pki = make_contents()
    assert save(store, record, pki)
    before = {p: p.lstat().st_mtime_ns for p in store.path.rglob("*")}
    assert not save(store, record, pki)
    assert {p: p.lstat().st_mtime_ns for p in store.path.rglob("*")} == before


def test_every_change_is_a_new_generation(store):
    record, pki = make_contents()
    save(store, record, pki)
    first = read_files(store.path / "generations/1")
    _, other = make_contents()
    assert save(store, record, other)
    assert load(store).pki == other
    assert read_files(store.path / "generations/1") == first
    assert (store.path / "members/a/server-key.pem").read_text() == other.members[
        "a"
    ].server.key_pem
    # Generations share no files.
    assert all(p.stat().st_nlink == 1 for p in store.path.rglob("*") if p.is_file())


def test_members_and_clients_that_left_keep_their_credentials(store):
    record, pki = make_contents(TWO + "clients: [{name: backup}]\n")
    save(store, record, pki)
    fewer = replace(pki, members={"a": pki.members["a"]}, clients={}, client=None)
    assert not save(store, record, fewer)
    assert load(store).pki == pki


def test_removed_file_leaves_no_dangling_link(store):
    record, pki = make_contents()
    save(store, record, pki)
    save(store, record, replace(pki, ca=replace(pki.ca, key_pem=None)))
    assert not (store.path / "client-ca-key.pem").is_symlink()
    assert (store.path / "generations/1/client-ca-key.pem").is_file()


@pytest.mark.parametrize("tool", ["cp", "tar"])
def test_a_copy_is_a_backup(tool, store, tmp_path):
    """`cp -a` and `tar` copy everything, and the copy works in another directory."""
    program = require_program(tool)
    record, pki = make_contents()
    save(store, record, pki)
    (tmp_path / "other").mkdir()
    if tool == "cp":
        subprocess.run([program, "-a", store.path, tmp_path / "other"], check=True)
    else:
        archive = tmp_path / "backup.tar"
        subprocess.run([program, "-C", store.path.parent, "-cf", archive, "c"], check=True)
        subprocess.run([program, "-C", tmp_path / "other", "-xf", archive], check=True)
    shutil.rmtree(store.path.parent)
    copy = Store(tmp_path / "other", "c")
    assert load(copy).pki == pki
    assert save(copy, record, make_contents()[1])


# --- crashes --------------------------------------------------------------------------


def test_repeated_status_does_not_grow_the_record(store):
    """A new time is ignored. Counters are updated in place and never decrease."""
    save(store, *make_contents())
    path = store.path / "cluster.json"

    def observe(**changes: Any) -> tuple[Any, ...]:
        event = ObservedStatus(
            at=NOW, cluster_id=1, members=(), raft_term=1, raft_index=5, revision=5
        )
        with store.lock():
            store.record_event(replace(event, **changes))
        return load(store).record.events

    later = NOW + timedelta(minutes=1)
    first = observe()
    written = path.resolve().stat().st_mtime_ns
    assert observe(at=later) == first
    assert observe(at=later, revision=4) == first
    assert path.resolve().stat().st_mtime_ns == written
    [event] = observe(at=later, revision=4, raft_index=6)
    assert (event.at, event.revision, event.raft_index) == (later, 5, 6)
    assert len(observe(cluster_id=2, revision=1, raft_index=1)) == 2


def test_files_are_synced_before_they_become_current(store, monkeypatch):
    """After a power cut, the current generation must be complete.

    This test watches system calls, because only a real power cut would show their order otherwise.
    """
    save(store, *make_contents())
    events: list[str] = []
    fsync, rename = os.fsync, os.rename

    def watched_fsync(descriptor: int) -> None:
        events.append(os.path.realpath(f"/proc/self/fd/{descriptor}"))
        fsync(descriptor)

    def watched_rename(source: Any, target: Any, **options: Any) -> None:
        events.append(f"rename {Path(target).name}")
        rename(source, target, **options)

    monkeypatch.setattr(os, "fsync", watched_fsync)
    monkeypatch.setattr(os, "rename", watched_rename)
    save(store, *make_contents())
    complete, current = events.index("rename 2"), events.index("rename current")
    top = store.path.resolve() / "generations/.unfinished"
    new = store.path / "current"
    expected = {str(top)} | {str(top / p.relative_to(new)) for p in new.rglob("*")}
    assert set(events[:complete]) >= expected
    for path in (p.relative_to(new) for p in new.rglob("*")):
        # A directory is synced after its contents.
        assert events.index(str(top / path)) < events.index(str((top / path).parent))
    assert events[complete + 1] == str(store.path.resolve() / "generations")
    assert complete < current
    assert events[current + 1] == str(store.path.resolve())


@contextmanager
def running(*actions: Callable[[], object]) -> Iterator[list[str]]:
    """Run each action in a child process, all at the same time.

    Afterwards, the list contains the messages of the ImagegenErrors that they raised.
    """
    children = []
    for action in actions:
        reader, writer = os.pipe()
        child = os.fork()
        if child == 0:
            status = 1
            try:
                action()
                status = 0
            except ImagegenError as error:
                os.write(writer, str(error).encode())
                status = 0
            finally:
                os._exit(status)  # the child must not continue as pytest
        os.close(writer)
        children.append((child, reader))
    errors: list[str] = []
    yield errors
    for child, reader in children:
        with os.fdopen(reader) as pipe:
            errors += filter(None, [pipe.read()])
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


def test_full_disk_loses_no_data(store):
    """A limit on file sizes makes write() fail as on a full disk."""
    record, pki = make_contents()
    save(store, record, pki)
    before = read_files(store.path / "generations/1")

    def full() -> None:
        signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
        resource.setrlimit(resource.RLIMIT_FSIZE, (100, 100))
        save(store, record, make_contents()[1])

    with running(full) as errors:
        pass
    [message] = errors
    assert "cannot use the store: File too large" in message
    assert "PRIVATE" not in message
    assert load(store).pki == pki
    assert save(store, record, make_contents()[1])
    assert read_files(store.path / "generations/1") == before


def test_directory_that_is_not_writable(tmp_path):
    (tmp_path / "pki").write_text("")
    for root in (tmp_path / "pki", Path("/proc")):
        with pytest.raises(ImagegenError, match="cannot use the store") as caught:
            save(Store(root, "c"), *make_contents())
        assert caught.value.problems[0].hint


# --- concurrent runs ------------------------------------------------------------------


def test_second_run_waits_for_the_first(store):
    record, pki = make_contents()

    def slow() -> None:
        with store.lock():
            (store.path / "held").touch()
            time.sleep(0.5)
            assert store.load() is None
            store.save(record, pki)
            (store.path / "held").unlink()

    with running(slow) as errors:
        while not (store.path / "held").exists():
            time.sleep(0.01)
        with store.lock():
            assert not (store.path / "held").exists()
            assert load(store).pki == pki
    assert errors == []


def test_concurrent_first_builds_create_one_ca(store):
    """The first one creates it, and the others use it."""
    cluster = make_cluster(TWO)

    def build() -> None:
        with store.lock():
            stored = store.load()
            issued = issue_pki(cluster, stored=stored.pki if stored else None, now=NOW)
            assert bool(issued.notes) == (stored is None)
            store.save(build_record(cluster), issued.pki)

    with running(*[build] * 6) as errors:
        pass
    assert errors == []
    assert [p.name for p in (store.path / "generations").iterdir()] == ["1"]


def test_waiting_for_the_lock_times_out(store):
    with (
        store.lock(),
        pytest.raises(ImagegenError, match="another imagegen"),
        Store(store.path.parent, "c").lock(wait=0.1),
    ):
        pass
    assert save(store, *make_contents())


def test_lock_ends_with_its_process(store):
    """A killed process leaves no lock behind."""
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        with store.lock():
            os.write(writer, b"held")
            time.sleep(60)
        os._exit(0)
    assert os.read(reader, 4) == b"held"
    os.kill(child, signal.SIGKILL)
    os.waitpid(child, 0)
    with store.lock(wait=0):
        assert store.load() is None


def test_scratch_directory_is_deleted(store):
    """If the run is killed, the next one deletes it."""
    save(store, *make_contents())
    before = read_files(store.path)
    with store.lock(), store.make_scratch_directory() as folder:
        assert folder.stat().st_mode & 0o777 == 0o700
        (folder / "key.pem").write_text("secret")
        killed = shutil.copytree(store.path, store.path.parent / "killed", symlinks=True)
    assert read_files(store.path) == before
    other = Store(killed.parent, "killed")
    with other.lock():
        assert read_files(killed) == before
    with pytest.raises(RuntimeError), store.make_scratch_directory():
        pass


def test_opening_an_empty_store_creates_no_directory(store):
    """A directory with only a lock would look like a store."""
    for attempt in (store.load_existing, store.open_locked().__enter__):
        with pytest.raises(ImagegenError, match=str(store.path)) as caught:
            attempt()
        assert "--pki" in caught.value.problems[0].hint
    assert not store.path.parent.exists()


def test_opening_a_store_locks_it(store):
    record, pki = make_contents()
    save(store, record, pki)
    with store.open_locked() as stored:
        assert stored.pki == pki
        with (
            pytest.raises(ImagegenError, match="another imagegen"),
            Store(store.path.parent, "c").lock(wait=0),
        ):
            pass
        assert store.save(record, make_contents()[1])


def test_saving_without_the_lock_is_a_bug(store):
    with pytest.raises(RuntimeError):
        store.save(*make_contents())


# --- damage ---------------------------------------------------------------------------


def edited(change: Callable[[dict[str, Any]], object]) -> Callable[[Path], None]:
    def edit(path: Path) -> None:
        document = json.loads(path.read_text())
        change(document)
        path.write_text(json.dumps(document))

    return edit


BAD_RECORDS: dict[str, Callable[[Path], object]] = {
    "gone": Path.unlink,
    "empty": lambda path: path.write_text(""),
    "cut": lambda path: path.write_text(path.read_text()[:200]),
    "binary": lambda path: path.write_bytes(b"\xff\xfe\x00"),
    "list": lambda path: path.write_text("[]"),
    "deep": lambda path: path.write_text("[" * 100_000),
    "format as text": edited(lambda d: d.update(format="2")),
    "no format": edited(lambda d: d.pop("format")),
    "no token": edited(lambda d: d.pop("token")),
    "null token": edited(lambda d: d.update(token=None)),
    "bad id": edited(lambda d: d.update(cluster_id="xyz")),
    "id as number": edited(lambda d: d.update(cluster_id=17)),
    "bad date": edited(lambda d: d.update(created="yesterday")),
    "bad member": edited(lambda d: d["members"][0].pop("peer_url")),
    "member as text": edited(lambda d: d.update(members=["a"])),
    "surplus": edited(lambda d: d.update(colour="blue")),
    "another's": edited(lambda d: d.update(cluster="other")),
}


@pytest.mark.parametrize("case", BAD_RECORDS)
def test_damaged_record_is_not_replaced(case, store):
    record, pki = make_contents()
    save(store, record, pki)
    BAD_RECORDS[case](store.path / "current/cluster.json")
    before = read_files(store.path)
    for attempt in (store.load, lambda: save(store, *make_contents())):
        with pytest.raises(ImagegenError) as caught:
            attempt()
        problem = caught.value.problems[0]
        assert "cluster.json" in problem.where
        assert problem.hint
    assert read_files(store.path) == before


@pytest.mark.parametrize(
    "name", ["client-ca.pem", "peer-ca.pem", "members/a/peer.pem", "members/b/server-key.pem"]
)
def test_missing_file_is_an_error(name, store):
    save(store, *make_contents())
    (store.path / name).resolve().unlink()
    with pytest.raises(ImagegenError, match="is missing") as caught:
        store.load()
    assert caught.value.problems[0].where.endswith(name)


def test_store_without_its_current_link_is_not_empty(store):
    """Some tools drop links when they copy, but the keys are still there."""
    record, pki = make_contents()
    save(store, record, pki)
    (store.path / "current").unlink()
    for attempt in (store.load, lambda: save(store, *make_contents())):
        with pytest.raises(ImagegenError, match="current"):
            attempt()
    (store.path / "current").symlink_to("generations/1")
    assert load(store).pki == pki


def test_link_current_to_an_older_generation_by_hand(store):
    """The next change creates generation 3 and does not overwrite 2."""
    record, pki = make_contents()
    save(store, record, pki)
    save(store, record, make_contents()[1])
    second = read_files(store.path / "generations/2")
    (store.path / "current").unlink()
    (store.path / "current").symlink_to("generations/1")
    assert load(store).pki == pki
    third = make_contents()[1]
    save(store, record, third)
    assert load(store).pki == third
    assert read_files(store.path / "generations/2") == second
    shutil.rmtree(store.path / "generations/1")
    save(store, record, make_contents()[1])
    assert (store.path / "current").readlink() == Path("generations/4")


def test_file_in_place_of_a_link_is_not_overwritten(store):
    """A copy may contain files instead of links. A save must not replace them."""
    record, pki = make_contents()
    save(store, record, pki)
    (store.path / "client-ca.pem").unlink()
    (store.path / "client-ca.pem").write_text("somebody's")
    with pytest.raises(ImagegenError, match=r"client-ca\.pem"):
        save(store, record, make_contents()[1])
    assert (store.path / "client-ca.pem").read_text() == "somebody's"
    assert load(store).pki == pki


def test_warning_if_other_users_can_read_keys(store):
    save(store, *make_contents())
    (store.path / "members/a/server-key.pem").chmod(0o640)
    (store.path / "current/members").chmod(0o755)
    (store.path / "members/a/server.pem").chmod(0o644)
    [warning] = load(store).warnings
    assert warning.severity is Severity.WARNING
    assert "1 more" in warning.what
    subprocess.run(warning.hint.rpartition(": ")[2].split(), check=True)
    assert load(store).warnings == ()


def test_repr_contains_no_private_key(store):
    record, pki = make_contents()
    save(store, record, pki)
    stored = load(store)
    assert "PRIVATE" not in repr(stored) + str(stored)
