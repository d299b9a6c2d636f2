"""Run first boot as root with users, disks, servers and links that it cannot trust."""

import os
import shutil
import socket
import stat
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest

from imagegen.documents.program import join_program
from tests.conftest import require_program
from tests.harness.loopback.members import Loopback, Member, run_until
from tests.pki.authority import Authority

AS_ROOT = pytest.mark.skipif(os.getuid() != 0, reason="only root can give files away")
NOBODY = 65534


@pytest.mark.programs
def test_a_key_is_never_readable_for_others(tmp_path: Path) -> None:
    """Create a key with mode 0600 at once, even after an interrupted run."""
    program = tmp_path / "firstboot"
    program.write_text(join_program("firstboot"))
    key = tmp_path / "peer-key.pem"
    (tmp_path / ".peer-key.pem.new").write_text("left over, for everybody")
    code = (
        "import runpy, pathlib, sys; sys.dont_write_bytecode = True;"
        f"run = runpy.run_path({str(program)!r});"
        f"run['write_file'](pathlib.Path({str(key)!r}), 'secret', 0o600)"
    )
    trace = tmp_path / "trace"
    subprocess.run(
        [require_program("strace"), "-f", "-e", "trace=openat", "-o", trace, "python3", "-c", code],
        check=True, timeout=60,
    )  # fmt: skip
    calls = [
        line for line in trace.read_text().splitlines() if "O_CREAT" in line and "peer" in line
    ]
    assert calls
    assert all("O_EXCL" in line and ", 0600)" in line for line in calls)
    assert stat.S_IMODE(key.stat().st_mode) == 0o600


@AS_ROOT
@pytest.mark.parametrize("what", ["data", "wal", "key"])
def test_links_of_etcds_user_are_not_followed(alone: Member, what: str) -> None:
    """Report a path that etcd's user has replaced with a link, and leave its target alone."""
    home = alone.folder / "home"
    home.mkdir()
    treasure = alone.folder / "treasure"
    treasure.mkdir(mode=0o755)
    (treasure / "shadow").touch(mode=0o640)
    link = home / what
    link.symlink_to(treasure / "shadow" if what == "key" else treasure)
    os.chown(link, NOBODY, NOBODY, follow_symlinks=False)
    os.chown(home, NOBODY, NOBODY)
    alone.configure(
        owner="nobody",
        data_dir=str(link if what == "data" else home / "own"),
        wal_dir=str(link / "deeper") if what == "wal" else None,
        owned=[{"path": str(link), "mode": "0400"}] if what == "key" else [],
    )
    assert alone.run().wait(30) == 255
    assert (alone.state, alone.result["step"]) == ("failed", "hand_over")
    assert f"{link}" in alone.result["reason"]
    for path, mode in ((treasure, 0o755), (treasure / "shadow", 0o640)):
        assert (path.stat().st_uid, stat.S_IMODE(path.stat().st_mode)) == (0, mode)
    assert not (treasure / "deeper").exists()


@AS_ROOT
def test_links_of_root_are_followed(alone: Member) -> None:
    """Follow links of root, because the operator may keep the data elsewhere."""
    place = alone.folder / "place"
    place.mkdir()
    (alone.folder / "etcd").symlink_to(place)
    alone.configure(owner="nobody", data_dir=str(alone.folder / "etcd/data"), owned=[])
    run_until(alone, "hand_over")
    assert (place / "data").stat().st_uid == NOBODY


@AS_ROOT
def test_links_in_the_data_directory_are_not_followed(alone: Member) -> None:
    """Give a link in the data directory to etcd's user, but not its target."""
    outside = alone.folder / "other"
    outside.mkdir()
    (alone.data / "member").mkdir(parents=True)
    (alone.data / "member/out").symlink_to(outside)
    alone.configure(owner="nobody", owned=[])
    run_until(alone, "hand_over")
    assert (alone.data / "member/out").lstat().st_uid == NOBODY
    assert outside.stat().st_uid == 0


@AS_ROOT
def test_roots_links_in_a_folder_of_etcds_user_are_not_followed(alone: Member) -> None:
    """Do not check who owns a link there, because it can be replaced in the meantime."""
    place = alone.folder / "place"
    place.mkdir(mode=0o755)
    home = alone.folder / "home"
    home.mkdir()
    (home / "data").symlink_to(place)
    os.chown(home, NOBODY, NOBODY)
    alone.configure(owner="nobody", data_dir=str(home / "data"), owned=[])
    assert alone.run().wait(30) == 255
    assert "links are followed only" in alone.result["hint"]
    assert place.stat().st_uid == 0


def test_a_pipe_does_not_block(alone: Member) -> None:
    """Open a named pipe without waiting for a writer."""
    os.mkfifo(alone.data)
    run_until(alone, "hand_over")


@pytest.mark.parametrize("what", ["pipe", "link", "large"])
def test_only_regular_files_are_copied_from_a_disk(
    firstboot: ModuleType, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, what: str
) -> None:
    """Copy only a regular file that fits on the disk, and leave nothing else behind."""
    monkeypatch.setattr(firstboot, "run_program", lambda *_: (0, ""))
    disc, place = tmp_path / "disc", tmp_path / "place"
    disc.mkdir()
    place.mkdir()
    source = disc / "snapshot.db"
    if what == "pipe":
        os.mkfifo(source)
    elif what == "link":
        source.symlink_to("/dev/zero")
    else:
        source.touch()
        os.truncate(source, shutil.disk_usage(tmp_path).free + (1 << 30))
    problem = firstboot.copy_from_disk(tmp_path / "sr0", place / "snapshot.db", disc)
    assert ("free" if what == "large" else "no such file") in problem
    assert not list(place.iterdir())


def test_an_intermediate_ca_as_trust_anchor(loopback: Loopback, tmp_path: Path) -> None:
    """Accept an intermediate CA as a trust anchor, as etcd does."""
    root = Authority(tmp_path / "root", "root")
    loopback.peer_ca = Authority(tmp_path / "intermediate", "peer", signer=root)
    for member in loopback.members:
        loopback.peer_ca.issue(member.folder / "pki/peer", member.address)
        member.configure()
    checks = [
        loopback.spawn(member.firstboot("start-check"), member) for member in loopback.members
    ]
    assert [check.wait(30) for check in checks] == [0, 0, 0]


@pytest.fixture
def endless() -> Iterator[str]:
    """Return the URL of a web server that sends data until the client stops."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            while True:
                try:
                    connection, _ = server.accept()
                except OSError:
                    return
                with connection:
                    connection.recv(4096)
                    connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n")
                    try:
                        while True:
                            connection.sendall(b"x" * 1000)
                            time.sleep(0.001)
                    except OSError:
                        pass

        threading.Thread(target=serve, daemon=True).start()
        yield f"http://127.0.0.1:{server.getsockname()[1]}/etcd.tar.gz"


@pytest.mark.parametrize("limit", [{"LARGEST": 100_000}, {"LONGEST": 0.5}])
def test_an_endless_download(
    firstboot: ModuleType,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    endless: str,
    limit: dict[str, float],
) -> None:
    """Stop after a maximum size or time, and delete the file."""
    for name, value in limit.items():
        monkeypatch.setattr(firstboot, name, value)
    began = time.monotonic()
    problem = firstboot.download({"url": endless}, tmp_path / "etcd.tar.gz")
    assert "etcd.tar.gz: too large or too slow" in problem
    assert time.monotonic() - began < 10
    assert not list(tmp_path.iterdir())
