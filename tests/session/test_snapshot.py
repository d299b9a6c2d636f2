"""imagegen.session.snapshot: only complete snapshots are accepted, and failures leave no files."""

import hashlib
import shutil
import stat
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.etcd.versions import Version
from imagegen.session.snapshot import check_snapshot_version, read_snapshot, write_snapshot
from tests.conftest import EXAMPLES
from tests.harness.loopback.cluster import LoopbackCluster
from tests.harness.waiting import eventually
from tests.helpers.command import Run, edit
from tests.helpers.kinds import list_kinds
from tests.helpers.releases import install_section

DATABASE = bytes(range(256)) * 8
SNAPSHOT = DATABASE + hashlib.sha256(DATABASE).digest()


def split(data: bytes, size: int) -> Iterator[bytes]:
    return (data[n : n + size] for n in range(0, len(data), size))


@pytest.mark.parametrize("size", [1, 31, 33, 512, 5000])
def test_pieces_of_any_size(size: int, tmp_path: Path) -> None:
    """The saved file can be read back, and only its owner can read it."""
    file = tmp_path / "db"
    saved = write_snapshot(split(SNAPSHOT, size), file, source="a")
    assert saved == read_snapshot(file)
    assert (saved.size, saved.sha256) == (len(SNAPSHOT), hashlib.sha256(SNAPSHOT).hexdigest())
    assert file.read_bytes() == SNAPSHOT
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert list(tmp_path.iterdir()) == [file]


DAMAGED = {
    "truncated": (SNAPSHOT[:-1], "2079 bytes"),
    "empty": (b"", "0 bytes"),
    "copied from a data directory": (DATABASE, "2048 bytes"),
    "changed page": (b"x" + SNAPSHOT[1:], "SHA-256"),
    "changed hash": (SNAPSHOT[:-1] + b"x", "SHA-256"),
}


@pytest.mark.parametrize("case", DAMAGED)
def test_damaged_snapshots_are_rejected(case: str, tmp_path: Path) -> None:
    """A damaged snapshot is rejected when it is received and when it is read."""
    data, problem = DAMAGED[case]
    with pytest.raises(ImagegenError, match=problem):
        write_snapshot(split(data, 100), tmp_path / "db", source="a")
    assert not list(tmp_path.iterdir())
    (tmp_path / "db").write_bytes(data)
    with pytest.raises(ImagegenError, match=problem):
        read_snapshot(tmp_path / "db")


def test_an_existing_file_is_kept(tmp_path: Path) -> None:
    (tmp_path / "db").write_text("old")
    with pytest.raises(ImagegenError, match="already exists"):
        write_snapshot(split(SNAPSHOT, 100), tmp_path / "db", source="a")
    assert (tmp_path / "db").read_text() == "old"


def test_an_interrupted_download_leaves_no_file(tmp_path: Path) -> None:
    """An incomplete snapshot does not get the file's name."""

    def fail_after_100_bytes() -> Iterator[bytes]:
        yield SNAPSHOT[:100]
        raise ImagegenError("reset")

    with pytest.raises(ImagegenError, match="reset"):
        write_snapshot(fail_after_100_bytes(), tmp_path / "db", source="a")
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_the_snapshot_iso_is_part_of_the_output(tmp_path: Path) -> None:
    """`check` knows the ISO, a later build keeps it, and the next new cluster removes it."""
    shutil.copy(EXAMPLES / "smallest.yaml", tmp_path)
    (tmp_path / "db").write_bytes(SNAPSHOT)
    build = ["build", "smallest.yaml", "--new-cluster", "--force"]
    iso = tmp_path / "out/small/snapshot.iso"
    built = Run(*build, "--from-snapshot", "db", cwd=tmp_path)
    assert built.status == 0
    assert "restart-watchers" in list_kinds(built.err)
    edit(tmp_path / "smallest.yaml", "cluster:", "distribution: debian-13\ncluster:")
    newer = Run(*build, "--from-snapshot", "db", "--dry-run", cwd=tmp_path)
    assert (newer.status, "restart-watchers" in list_kinds(newer.err)) == (0, False)
    edit(tmp_path / "smallest.yaml", "distribution: debian-13\n", "")
    assert Run("check", "out", cwd=tmp_path).status == 0
    assert "up to date" in Run("build", "smallest.yaml", cwd=tmp_path).out
    content = iso.read_bytes()
    iso.write_bytes(content[:-1])
    damaged = Run("check", "out", cwd=tmp_path)
    assert damaged.status == 1
    assert "snapshot.iso: " in damaged.err
    iso.write_bytes(content)
    assert "removed: snapshot.iso" in Run(*build, cwd=tmp_path).out
    assert not iso.exists()
    assert Run("check", "out", cwd=tmp_path).status == 0


@pytest.mark.programs
def test_a_snapshot_of_a_newer_etcd(tmp_path: Path) -> None:
    """etcd 3.6 exits with "version 3.7.0 is not supported", so a build refuses the snapshot."""
    cluster = LoopbackCluster(tmp_path, etcd="3.7", size=1)
    try:
        cluster.form()
        [member] = cluster.members
        version = f"{member.client_url}/version"
        eventually(lambda: member.ask(version)[0]["storage"] == "3.7.0")
        save = ("snapshot", "save", cluster.path, "--pki", cluster.root)
        saved = Run(*save, "3.7.db", cwd=tmp_path)
        assert saved.status == 0, saved.err
        assert "etcd 3.7" in saved.out
    finally:
        cluster.close()
    spec = tmp_path / "new.yaml"
    build = ("build", spec, "--new-cluster", "--from-snapshot", "3.7.db")
    text = (EXAMPLES / "smallest.yaml").read_text()
    spec.write_text(text + install_section("3.6.16"))
    refused = Run(*build, cwd=tmp_path)
    assert refused.status == 1
    assert "3.7.db: " in refused.err
    assert "3.6.16" in refused.err
    assert not (tmp_path / "out").exists()
    spec.write_text(text + install_section("3.7.3"))
    built = Run(*build, cwd=tmp_path)
    assert built.status == 0, built.err


@pytest.mark.parametrize(("etcd", "is_refused"), [("3.6.16", True), ("3.7.3", False)])
def test_etcd_cannot_start_with_the_snapshot_of_a_newer_minor(
    etcd, is_refused, monkeypatch
) -> None:
    monkeypatch.setattr(
        "imagegen.session.snapshot.read_storage_version", lambda _: Version(3, 7, 0)
    )
    with pytest.raises(ImagegenError, match="cannot start") if is_refused else nullcontext():
        check_snapshot_version(Path("saved.db"), Version.parse(etcd))
