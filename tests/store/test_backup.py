"""Back up stores to a file and restore them without overwriting any."""

import errno
import io
import os
import re
import shutil
import stat
import subprocess
import tarfile
from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.store.backup import restore_backup, write_backup
from imagegen.store.history import list_generations
from imagegen.store.store import Store
from tests.conftest import require_program
from tests.fixtures.older import CLUSTER, VERSIONS, put_in_place
from tests.helpers.command import Run
from tests.store.contents import load, make_contents, save


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return a directory with two stores, one with two generations, and an unrelated folder."""
    for name in ("c", "d"):
        record, pki = make_contents(f"cluster: {name}\nmembers: [{{name: a, address: 10.0.0.1}}]\n")
        save(Store(tmp_path / "pki", name), record, pki)
    save(Store(tmp_path / "pki", "c"), make_contents()[0], make_contents()[1])
    (tmp_path / "pki/notes").mkdir()
    (tmp_path / "pki/notes/todo.txt").write_text("mine")
    return tmp_path / "pki"


def list_entries(root: Path) -> dict[str, tuple[int, object]]:
    """Return mode and contents of every file, link and directory except locks."""
    return {
        str(path.relative_to(root)): (
            stat.S_IMODE(path.lstat().st_mode),
            path.readlink() if path.is_symlink() else path.is_dir() or path.read_bytes(),
        )
        for path in sorted(root.rglob("*"))
        if path.name != ".lock"
    }


def test_restored_stores_are_identical(root, tmp_path):
    """This includes modes, links and times. Only the owner can read the backup."""
    file = tmp_path / "backup.tgz"
    before, times = (
        list_entries(root),
        [item.created for item in list_generations(Store(root, "c"))],
    )
    for path in root.rglob("*.pem"):
        os.utime(path, (1_700_000_000, 1_700_000_000), follow_symlinks=False)
    backup = write_backup(root, file)
    assert backup.clusters == ("c", "d")
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    shutil.rmtree(root / "c")
    shutil.rmtree(root / "d")
    done = restore_backup(file, root)
    assert (done.restored, done.unchanged, done.problems) == (("c", "d"), (), ())
    assert list_entries(root) == before
    assert [item.created.year for item in list_generations(Store(root, "c"))] == [2023, 2023]
    assert len(times) == 2
    assert restore_backup(file, root).unchanged == ("c", "d")
    assert restore_backup(file, tmp_path / "elsewhere").restored == ("c", "d")
    assert not [
        path for path in root.parent.rglob(".*") if path.name not in (".lock", ".gitignore")
    ]


def test_tar_can_restore_a_backup(root, tmp_path):
    tar = require_program("tar")
    stored = load(Store(root, "c"))
    write_backup(root, tmp_path / "b.tgz")
    (tmp_path / "by-hand").mkdir()
    subprocess.run([tar, "xzf", tmp_path / "b.tgz", "-C", tmp_path / "by-hand"], check=True)
    assert load(Store(tmp_path / "by-hand", "c")) == stored


def test_existing_store_is_not_changed(root, tmp_path):
    """Only missing stores are restored. A store that differs is reported."""
    file = tmp_path / "backup.tgz"
    write_backup(root, file)
    save(Store(root, "c"), make_contents()[0], make_contents()[1])
    shutil.rmtree(root / "d")
    with Store(root, "d").lock():
        pass  # an empty store, as after a refused build
    before = list_entries(root / "c")
    run = Run("store", "restore", file, cwd=root.parent)
    assert run.status == 1
    assert "pki/d: restored" in run.out
    assert "error: pki/c: " in run.err
    assert list_entries(root / "c") == before
    assert load(Store(root, "d"))


def test_unrelated_files_in_a_store_are_skipped(root, tmp_path):
    before = list_entries(root / "c")
    (root / "c/NOTES.txt").write_text("mine")
    write_backup(root, tmp_path / "b.tgz")
    restore_backup(tmp_path / "b.tgz", tmp_path / "elsewhere")
    assert list_entries(tmp_path / "elsewhere/c") == before


def test_renamed_store_does_not_block_a_backup(root, tmp_path):
    """It is ignored under the name that the hint suggests, and skipped with a warning otherwise."""
    write_backup(root, tmp_path / "first.tgz")
    save(Store(root, "c"), make_contents()[0], make_contents()[1])
    [problem] = restore_backup(tmp_path / "first.tgz", root).problems
    command = re.findall(r"\bmv [^`]+", problem.hint)[0].split()
    subprocess.run(command, check=True)
    assert restore_backup(tmp_path / "first.tgz", root).restored == ("c",)
    second = write_backup(root, tmp_path / "second.tgz")
    assert (second.clusters, second.warnings) == (("c", "d"), ())
    Path(command[-1]).rename(root / "c.old")
    run = Run("store", "backup", tmp_path / "third.tgz", cwd=root.parent)
    assert run.status == 0, run.err
    assert "c, d" in run.out
    assert "warning: pki/c.old: " in run.err
    shutil.rmtree(root / "c")
    shutil.rmtree(root / "d")
    with pytest.raises(ImagegenError, match=r"cluster\.json"):
        write_backup(root, tmp_path / "fourth.tgz")


def test_backup_is_not_overwritten_or_incomplete(root, tmp_path):
    file = tmp_path / "backup.tgz"
    file.write_text("last week's")
    with pytest.raises(ImagegenError, match="already exists"):
        write_backup(root, file)
    assert file.read_text() == "last week's"
    (root / "d/generations/1/client-ca.pem").unlink()
    with pytest.raises(ImagegenError, match="is missing") as caught:
        write_backup(root, tmp_path / "new.tgz")
    assert "d/generations/1" in caught.value.problems[0].where
    assert not (tmp_path / "new.tgz").exists()
    with pytest.raises(ImagegenError, match=str(tmp_path / "nowhere")):
        write_backup(tmp_path / "nowhere", tmp_path / "new.tgz")


def test_a_missing_directory_is_named_as_the_cause(root, tmp_path):
    file = tmp_path / "no such/b.tgz"
    with pytest.raises(ImagegenError, match="does not exist") as caught:
        write_backup(root, file)
    subprocess.run(caught.value.problems[0].hint.partition(": ")[2], shell=True, check=True)
    assert write_backup(root, file).clusters == ("c", "d")


def test_restore_keeps_files_in_the_directory_of_a_lost_store(root, tmp_path):
    write_backup(root, tmp_path / "b.tgz")
    shutil.rmtree(root / "d")
    (root / "d").mkdir()
    (root / "d/ca-key.pem").write_text("the only copy")
    [problem] = restore_backup(tmp_path / "b.tgz", root).problems
    assert problem.where == str(root / "d")
    assert (root / "d/ca-key.pem").read_text() == "the only copy"


def test_damaged_backup_restores_nothing(root, tmp_path):
    """Any truncated or changed part is detected, including the checksum at the end."""
    file = tmp_path / "backup.tgz"
    write_backup(root, file)
    data = file.read_bytes()
    flipped = bytearray(data)
    flipped[len(data) // 2] ^= 1
    elsewhere = tmp_path / "elsewhere"
    cuts = [data[: len(data) * part // 8] for part in range(8)]
    for bad in (*cuts, data[:-1], data[:-8] + bytes(8), bytes(flipped), b"no archive" * 99):
        file.write_bytes(bad)
        with pytest.raises(ImagegenError) as caught:
            restore_backup(file, elsewhere)
        assert caught.value.problems[0].hint
        assert list(elsewhere.iterdir()) == [elsewhere / ".gitignore"]


def make_entry(name: str, **changes: object) -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    for key, value in changes.items():
        setattr(info, key, value)
    return info


@pytest.mark.parametrize(
    "hostile",
    [
        make_entry("../outside"),
        make_entry("/etc/outside"),
        make_entry("c/generations/1/../../../outside"),
        make_entry("c/generations/1/.hidden"),
        make_entry("c/outside"),
        make_entry("_specs/../outside"),
        make_entry("_specs/a/../../../outside"),
        make_entry("_specs//outside"),
        make_entry("../current", type=tarfile.SYMTYPE, linkname="generations/1"),
        make_entry("../../outside/current", type=tarfile.SYMTYPE, linkname="generations/1"),
        make_entry("c/current", type=tarfile.SYMTYPE, linkname="/etc"),
        make_entry("c/current", type=tarfile.SYMTYPE, linkname="generations/../../.."),
        make_entry("c/generations/1/a.pem", type=tarfile.LNKTYPE, linkname="/etc/shadow"),
        make_entry("c/generations/1/null", type=tarfile.CHRTYPE),
        make_entry("c/generations/1/big", size=17 * 1024 * 1024),
    ],
    ids=lambda info: f"{info.name} {info.linkname}",
)
def test_unexpected_archive_entries_are_rejected(hostile, tmp_path):
    file = tmp_path / "hostile.tgz"
    with tarfile.open(file, "w:gz") as archive:
        archive.addfile(hostile, io.BytesIO(bytes(hostile.size)))
    with pytest.raises(ImagegenError):
        restore_backup(file, tmp_path / "pki")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["hostile.tgz", "pki"]
    assert list((tmp_path / "pki").iterdir()) == [tmp_path / "pki/.gitignore"]


@pytest.mark.parametrize("code", [errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP])
def test_backup_works_without_hard_links(code, root, tmp_path, monkeypatch):
    """Some file systems, as on USB sticks and network shares, do not support them."""

    def refuse(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "link", refuse)
    write_backup(root, tmp_path / "b.tgz")
    assert restore_backup(tmp_path / "b.tgz", tmp_path / "elsewhere").restored == ("c", "d")


def test_back_up_a_store_of_an_earlier_version(tmp_path):
    older = put_in_place(VERSIONS[0], "separate", tmp_path / "older")
    run = Run("store", "backup", tmp_path / "b.tgz", cwd=older.folder)
    assert run.status == 0, run.err
    run = Run("store", "restore", tmp_path / "b.tgz", cwd=tmp_path)
    assert run.status == 0, run.err
    assert load(Store(tmp_path / "pki", CLUSTER)) == load(Store(older.folder / "pki", CLUSTER))
