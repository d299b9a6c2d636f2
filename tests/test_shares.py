"""Commands work on network shares and other file systems that lack features."""

import errno
import os
import shutil
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from imagegen.store import backup
from tests.conftest import require_namespace, require_program
from tests.helpers.project import Project, create_project

SFTP_SERVERS = "/usr/lib/openssh:/usr/libexec/openssh:/usr/libexec"
WITHOUT_MODES = "is on a file system without Unix permissions"


@pytest.fixture
def project(tmp_path: Path) -> Project:
    project = create_project(tmp_path / "project")
    project.succeed("store backup b.tgz")
    return project


def refuse(code: int) -> Callable[..., None]:
    def fail(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    return fail


def refuse_directory_sync(monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    def sync(descriptor: int) -> None:
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            refuse(code)()

    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.delattr("fcntl.F_FULLFSYNC", raising=False)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("code", [errno.EINVAL, errno.ENOTSUP])
def test_a_directory_that_cannot_be_synced(project, monkeypatch, code):
    refuse_directory_sync(monkeypatch, code)
    project.succeed("init --cluster new --output new.yaml")
    project.succeed("certs renew cluster.yaml")
    project.succeed("store backup second.tgz")


def test_a_backup_that_fails_at_the_end_is_not_left_behind(project, monkeypatch):
    refuse_directory_sync(monkeypatch, errno.EIO)
    project.refuse("store backup second.tgz")
    assert not (project.directory / "second.tgz").exists()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("code", [errno.EPERM, errno.EACCES, errno.ENOTSUP])
def test_a_share_that_refuses_modes_and_times(project, monkeypatch, code):
    for name in ("utime", "chmod", "fchmod"):
        monkeypatch.setattr(os, name, refuse(code))
    project.succeed("store restore b.tgz --pki other")
    project.succeed("build --pki other --output new")


def test_a_restore_does_not_replace_a_store_that_was_built_meanwhile(project, monkeypatch):
    shutil.rmtree(project.store.path)
    link_names = backup.links.link_names

    def build_first(*paths: Path) -> None:
        monkeypatch.undo()
        project.succeed("build --new-cluster")
        link_names(*paths)

    monkeypatch.setattr(backup.links, "link_names", build_first)
    result = backup.restore_backup(project.directory / "b.tgz", project.directory / "pki")
    assert (result.restored, len(result.problems)) == ((), 1)
    assert project.store.current_generation == 1


def test_a_restore_into_a_linked_store_is_explained(project, tmp_path):
    shutil.rmtree(project.store.path)
    (tmp_path / "disk").mkdir()
    project.store.path.symlink_to(tmp_path / "disk")
    assert "Link or mount pki instead" in project.refuse("store restore b.tgz")


def test_a_cluster_directory_on_another_file_system_is_explained(project, monkeypatch):
    monkeypatch.setattr(os, "replace", refuse(errno.EXDEV))
    assert "link the whole --output" in project.refuse("build --force --target ec2")


def ignore_modes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give all new files and directories the mode 0777, as exFAT does."""
    create, mkdir, chmod, fchmod = os.open, os.mkdir, os.chmod, os.fchmod

    def create_open_file(path: Path, flags: int, mode: int = 0o777, **options: int) -> int:
        descriptor = create(path, flags, mode, **options)
        if flags & os.O_CREAT:
            fchmod(descriptor, 0o777)
        return descriptor

    def make_open_directory(path: Path, mode: int = 0o777) -> None:
        mkdir(path, mode)
        chmod(path, 0o777)

    monkeypatch.setattr(os, "open", create_open_file)
    monkeypatch.setattr(os, "mkdir", make_open_directory)
    for name in ("chmod", "fchmod"):
        monkeypatch.setattr(os, name, lambda *_, **__: None)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("command", "warning"),
    [
        ("build --output share", f"share/c: {WITHOUT_MODES}"),
        ("certs renew cluster.yaml --new-keys --output share", f"share/c: {WITHOUT_MODES}"),
        ("store backup share.tgz", f"share.tgz: {WITHOUT_MODES}"),
        ("store restore b.tgz --pki share", "share/c: other users can read"),
        ("certs renew --new-keys --directory share", f"share: {WITHOUT_MODES}"),
        ("packer seed share", f"share/id_ed25519: {WITHOUT_MODES}"),
    ],
)
def test_keys_without_modes_get_a_warning(project, monkeypatch, command, warning):
    ignore_modes(monkeypatch)
    assert project.succeed(command).err.count(f"warning: {warning}") == 1


# --- real sshfs ---------------------------------------------------------------------------


@contextmanager
def mount_sshfs(folder: Path, *options: str) -> Iterator[Path]:
    """Mount a new directory with sshfs, which talks to sftp-server through pipes."""
    sshfs, server_program = require_program("sshfs"), shutil.which("sftp-server", path=SFTP_SERVERS)
    require_namespace("--mount")  # root in a container may not be allowed to mount
    if not server_program or not Path("/dev/fuse").exists():
        pytest.skip("sftp-server or FUSE is not installed")
    remote, share = folder / "remote", folder / "share"
    remote.mkdir()
    share.mkdir()
    pipe = subprocess.PIPE
    command = (sshfs, "-f", "-o", ",".join(("passive", *options)), f":{remote}", share)
    with subprocess.Popen(server_program, stdin=pipe, stdout=pipe) as server:
        client = subprocess.Popen(command, stdin=server.stdout, stdout=server.stdin)
        try:
            deadline = time.monotonic() + 30
            while not share.is_mount():
                assert client.poll() is None
                assert time.monotonic() < deadline
                time.sleep(0.05)
            yield share
        finally:
            client.terminate()  # sshfs then unmounts the directory
            client.wait(timeout=30)


needs_mount = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: mounting sshfs")


@pytest.mark.crashes
@needs_mount
@pytest.mark.parametrize("options", [(), ("uid=1234",)], ids=["own files", "another owner"])
def test_sshfs_two_restores_at_once(project, tmp_path, options):
    with mount_sshfs(tmp_path, *options) as share:
        command = (
            sys.executable,
            "-m",
            "imagegen",
            "store",
            "restore",
            project.directory / "b.tgz",
        )
        runs = [subprocess.Popen(command, cwd=share, stdout=subprocess.PIPE) for _ in range(2)]
        outputs = [run.communicate(timeout=120)[0] for run in runs]
        assert [run.returncode for run in runs] == [0, 0]
        assert sorted(b"pki/c: restored" in output for output in outputs) == [False, True]
        restored = Project(share)
        assert restored.store.load_existing() == project.store.load_existing()
        assert list((share / "pki").iterdir()) == [restored.store.path]
        for step in ("build", "certs renew", "build --force", "check out", "store backup b.tgz"):
            restored.succeed(step)


@pytest.mark.crashes
@needs_mount
def test_sshfs_a_killed_restore_loses_nothing(project, tmp_path):
    """Kill the restore before each rename, until it is no longer reached."""
    strace = (require_program("strace"), "-o", os.devnull, "-e")
    restore = (
        sys.executable,
        "-B",
        "-m",
        "imagegen",
        "store",
        "restore",
        project.directory / "b.tgz",
    )
    with mount_sshfs(tmp_path) as share:
        for number in range(1, 20):
            restored = Project(share / str(number))
            restored.store.path.mkdir(parents=True, mode=0o700)
            (restored.store.path / ".notes.swp").write_text("mine")
            fault = f"inject=/^rename:signal=KILL:when={number}"
            first = subprocess.run((*strace, fault, *restore), cwd=restored.directory, check=False)
            restored.succeed(f"store restore {project.directory / 'b.tgz'}")
            assert restored.store.load_existing() == project.store.load_existing()
            assert (restored.store.path / ".notes.swp").read_text() == "mine"
            if first.returncode == 0:
                break
    assert 3 < number < 19


@pytest.mark.crashes
@needs_mount
def test_sshfs_a_linked_cluster_directory(project, tmp_path):
    with mount_sshfs(tmp_path) as share:
        shutil.rmtree(project.directory / "out/c")
        (project.directory / "out/c").symlink_to(share)
        assert "link the whole --output" in project.refuse("build --force")
        shutil.rmtree(project.directory / "out")
        (project.directory / "out").symlink_to(share)
        project.succeed("build --force")
