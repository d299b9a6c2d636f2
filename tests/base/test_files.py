"""Files are private from their creation, and either complete or missing."""

import os
import stat
import threading
from pathlib import Path

import pytest

from imagegen.base.files import (
    create_file,
    get_temporary_path,
    has_modes,
    make_private_directory,
    replace_file,
    take_lock,
    write_new_file,
)


def get_mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


@pytest.fixture
def open_umask():
    """Clear the umask, which could hide a wrong mode."""
    umask = os.umask(0)
    yield
    os.umask(umask)


def test_a_file_is_private_from_its_creation(tmp_path, open_umask):
    """The mode is set before the first byte is written, whatever the umask."""
    with create_file(tmp_path / "key.pem"):
        assert get_mode(tmp_path / "key.pem") == 0o600


def test_the_umask_does_not_change_the_mode_of_a_new_file(tmp_path):
    """A script is executable whatever the umask."""
    umask = os.umask(0o077)
    try:
        write_new_file(tmp_path / "run.sh", b"#!/bin/sh\n", mode=0o755)
    finally:
        os.umask(umask)
    assert get_mode(tmp_path / "run.sh") == 0o755


def test_a_link_is_not_followed(tmp_path):
    """Otherwise a user who can write to the directory could redirect keys to another file."""
    (tmp_path / "key.pem").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(FileExistsError):
        write_new_file(tmp_path / "key.pem", b"a key")
    assert not (tmp_path / "elsewhere").exists()


def test_a_file_is_replaced_atomically(tmp_path, monkeypatch):
    """Readers see the old or the new content, and both were synced to disk before the rename."""
    path = tmp_path / "record"
    path.write_bytes(b"old")
    synced = []
    fsync = os.fsync
    monkeypatch.setattr(os, "fsync", lambda fd: (synced.append(os.fstat(fd).st_ino), fsync(fd)))
    rename = Path.rename

    def check_rename(new, target):
        assert path.read_bytes() == b"old"
        assert new.read_bytes() == b"new"
        assert new.stat().st_ino in synced
        return rename(new, target)

    monkeypatch.setattr(Path, "rename", check_rename)
    replace_file(path, b"new")
    assert path.read_bytes() == b"new"
    assert tmp_path.stat().st_ino == synced[-1]


def test_leftovers_of_an_interrupted_replacement_are_replaced(tmp_path):
    """Such a file may have another length and another mode."""
    path = tmp_path / "record"
    get_temporary_path(path).write_bytes(b"left by a run that was killed")
    get_temporary_path(path).chmod(0o644)
    replace_file(path, b"new")
    assert path.read_bytes() == b"new"
    assert get_mode(path) == 0o600
    assert list(tmp_path.iterdir()) == [path]


def test_every_created_directory_is_private(tmp_path, open_umask):
    """So are missing parents, whose mode mkdir leaves to the umask."""
    make_private_directory(tmp_path / "a/b/c")
    assert [get_mode(tmp_path / name) for name in ("a", "a/b", "a/b/c")] == [0o700] * 3


def test_a_lock_is_exclusive_and_waiting_for_it_has_a_limit(tmp_path):
    """Closing the descriptor releases the lock for the next process."""
    first, second = (os.open(tmp_path, os.O_RDONLY) for _ in range(2))
    assert take_lock(first)
    assert not take_lock(second, wait=0.1)
    threading.Timer(0.1, os.close, [first]).start()
    assert take_lock(second, wait=30)
    os.close(second)


def test_a_windows_drive_in_wsl_has_no_modes(tmp_path, monkeypatch):
    fstat = os.fstat

    def examine(descriptor):
        status = fstat(descriptor)
        if not status.st_nlink:
            raise FileNotFoundError
        return os.stat_result((status.st_mode | 0o777, *status[1:]))

    with monkeypatch.context() as patch:  # pytest itself examines deleted files
        patch.setattr(os, "fstat", examine)
        assert not has_modes(tmp_path)
