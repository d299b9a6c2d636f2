"""Interrupted commands lose no data, and running them again completes the work.

strace kills a child process, or makes a system call fail, when the process is about to change the
file system. The tests then read the files as another user or the next run would find them.
"""

import ctypes
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from imagegen.base.files import replace_file
from imagegen.base.problems import ImagegenError, Problem
from imagegen.builder.build import build_cluster
from imagegen.inspection.path_check import check_path
from imagegen.operations.certs import renew as renewal
from imagegen.operations.certs import revoke as revocation
from imagegen.operations.certs.rotate_ca import rotate_ca
from imagegen.pki.model import Pki
from imagegen.session.load import LoadedSpec, load_spec
from imagegen.store.backup import restore_backup, write_backup
from imagegen.store.history import restore_generation
from imagegen.store.record import ObservedStatus
from imagegen.store.store import StoreContents
from tests.conftest import NOW, ROOT, require_namespace, require_program
from tests.helpers.workspace import CHANGED, SPEC, Workspace, assert_tidy, assert_whole

#: The exit status of a child that stopped with an explained error.
EXPLAINED = 3

#: System calls that can change a file system, with their names on all architectures.
CHANGING = (
    "open|openat|creat|mkdir|mkdirat|rename|renameat|renameat2|unlink|unlinkat|rmdir|symlink"
    "|symlinkat|link|linkat|chmod|fchmod|fchmodat|truncate|ftruncate|write|pwrite64|writev"
)
_CALL = re.compile(rf"^\d+ +({CHANGING})\((.*)\) += (-?\d+)", re.MULTILINE)


# --- operations and invariants ----------------------------------------------------------


@dataclass(frozen=True)
class Operation:
    """A command that is interrupted: a change of the cluster of ``SPEC``, or its first build."""

    run: Callable[[Workspace], object]
    first: bool = False
    spec: str = SPEC
    #: Steps between the first build and this operation.
    prepare: Callable[[Workspace], object] = id
    #: Whether it keeps all private keys of the first build.
    keeps_keys: bool = True


def _load(workspace: Workspace) -> LoadedSpec:
    return load_spec(workspace.spec, now=NOW)


def _renew(workspace: Workspace, **request: bool) -> None:
    renewal.renew(_load(workspace), workspace.options, renewal.RenewalRequest(**request))


def _revoke(workspace: Workspace, **request: tuple[str, ...]) -> None:
    revocation.revoke(_load(workspace), workspace.options, revocation.RevocationRequest(**request))


def _rotate(workspace: Workspace, *steps: int) -> None:
    """Go through these steps of a CA rotation; 4 is its end. Repeat a step that is already done."""
    for step in steps:
        stored = workspace.stored
        assert stored is not None
        rotation = stored.pki.rotation
        if step < 4 or rotation is not None:
            go_on = rotation is not None and rotation.step < step
            rotate_ca(_load(workspace), workspace.options, None, go_on=go_on, offline=True)


def _lose_store(workspace: Workspace) -> None:
    write_backup(workspace.options.pki, workspace.directory / "backup")
    shutil.rmtree(workspace.options.pki)


def _make_observation(revision: int) -> ObservedStatus:
    return ObservedStatus(
        at=NOW, cluster_id=1, members=(), raft_term=1, raft_index=revision, revision=revision
    )


def _record_observation(workspace: Workspace, revision: int) -> None:
    with workspace.store.lock():
        workspace.store.record_event(_make_observation(revision))


OPERATIONS = {
    "build": Operation(Workspace.build, first=True),
    "build --reissue": Operation(lambda p: p.build(reissue=True, force=True), spec=CHANGED),
    "build --new-cluster": Operation(
        lambda workspace: workspace.build(new_cluster=True, force=True), keeps_keys=False
    ),
    "certs renew": Operation(_renew),
    "certs renew --new-keys": Operation(lambda p: _renew(p, new_keys=True), keeps_keys=False),
    "certs revoke": Operation(lambda p: _revoke(p, clients=("backup",))),
    "certs rotate-ca": Operation(lambda workspace: _rotate(workspace, 1), keeps_keys=False),
    **{
        f"certs rotate-ca --next, from step {step}": Operation(
            lambda workspace, step=step: _rotate(workspace, step + 1),
            prepare=lambda workspace, step=step: _rotate(workspace, *range(1, step + 1)),
            keeps_keys=False,
        )
        for step in (1, 2, 3)
    },
    "store use": Operation(
        lambda workspace: restore_generation(workspace.store, 1, now=NOW),
        prepare=lambda workspace: workspace.build(new_cluster=True, force=True),
        keeps_keys=False,
    ),
    "store restore": Operation(
        lambda workspace: restore_backup(workspace.directory / "backup", workspace.options.pki),
        prepare=lambda workspace: _lose_store(workspace),
    ),
    "status, first observation": Operation(lambda workspace: _record_observation(workspace, 7)),
    "status, higher revision": Operation(
        lambda p: [_record_observation(p, 7), _record_observation(p, 9)]
    ),
}


def assert_private(workspace: Workspace) -> None:
    """Check that only the owner can read the files, including those of a killed run."""
    for root in [*workspace.directory.glob("pki/*"), *workspace.directory.glob("out/*")]:
        for path in (root, *root.rglob("*")):
            if not path.is_symlink():
                assert not path.stat().st_mode & 0o077, path


def assert_old_or_new(
    before: StoreContents | None, after: StoreContents | None, operation: Operation
) -> bool:
    """Check that the store has the complete old or new state; return whether it is the new one."""
    if after is None or after == before:
        assert after == before
        return False
    assert_whole(after)
    if operation.keeps_keys and before is not None:
        assert _list_keys(after.pki) == _list_keys(before.pki)
    return True


def _list_keys(pki: Pki) -> list[str | None]:
    credentials = [*(m.server for m in pki.members.values()), *pki.clients.values()]
    return [pki.ca.key_pem, pki.peer_ca.key_pem, *(item.key_pem for item in credentials)]


# --- interrupted system calls -----------------------------------------------------------


@pytest.fixture(scope="module")
def memory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Yield a directory, in memory if possible, because a killed process loses no written data."""
    shm = Path("/dev/shm")
    with TemporaryDirectory(dir=shm if shm.is_dir() else tmp_path_factory.mktemp("m")) as name:
        yield Path(name)


def run_traced(action: Callable[[], object], log: Path, *options: str) -> int:
    """Run an action in a child process with strace attached, and return its wait status.

    The child is a fork, because this process has already imported everything. A new process would
    take half a second longer, hundreds of times.
    """
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        status = 1
        try:
            os.close(writer)
            # With Yama, only the parent may trace this process unless it permits others.
            ctypes.CDLL(None).prctl(0x59616D61, ctypes.c_ulong(-1))
            os.read(reader, 1)
            action()
            status = 0
        except ImagegenError as error:
            status = EXPLAINED if all(problem.hint for problem in error.problems) else 1
        finally:
            os._exit(status)
    os.close(reader)
    command = [require_program("strace"), "-f", "-p", str(child), "-o", str(log)]
    command += ["-e", f"trace=/^({CHANGING})$", *options]
    tracer = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    assert tracer.stderr is not None
    first_line = tracer.stderr.readline()
    os.close(writer)  # lets the child continue
    _, status = os.waitpid(child, 0)
    tracer.communicate(timeout=60)
    assert "attached" in first_line, first_line
    return status


def list_changing_calls(log: str) -> list[tuple[str, int]]:
    """Return each call that changed a file, by name and its number among calls of that name."""
    counts: dict[str, int] = {}
    calls = []
    for name, arguments, result in _CALL.findall(log):
        counts[name] = counts.get(name, 0) + 1
        reads = name in ("open", "openat") and "O_CREAT" not in arguments
        if int(result) >= 0 and not reads:
            calls.append((name, counts[name]))
    return calls


class FaultInjection:
    """An operation, its initial workspace, and the system calls at which it can be interrupted."""

    def __init__(self, name: str, directory: Path) -> None:
        self.operation = OPERATIONS[name]
        self.directory = directory
        self.template = Workspace(directory / "template")
        self.template.directory.mkdir()
        self.template.spec.write_text(SPEC)
        if not self.operation.first:
            self.template.build()
            with self.template.store.lock():
                self.template.store.record_event(_make_observation(1))
            self.operation.prepare(self.template)
        self.operation.run(self.copy("warm"))  # imports modules and fills caches
        rehearsal = self.copy("rehearsal")
        log = directory / "log"
        assert run_traced(lambda: self.operation.run(rehearsal), log) == 0
        self.calls = list_changing_calls(log.read_text())
        assert len(self.calls) >= 3

    def copy(self, name: str) -> Workspace:
        shutil.copytree(self.template.directory, self.directory / name, symlinks=True)
        workspace = Workspace(self.directory / name)
        workspace.spec.write_text(self.operation.spec)
        return workspace

    def run_with_fault(self, call: tuple[str, int], fault: str = "signal=KILL") -> bool:
        """Inject a fault at this call, then run the operation again.

        Return whether the store had the new state after the fault.
        """
        name, number = call
        before, built = self.template.stored, self.template.files()
        workspace = self.copy("killed")
        inject = f"inject={name}:{fault}:when={number}" + ("+" if "error" in fault else "")
        status = run_traced(
            lambda: self.operation.run(workspace), self.directory / "log", "-e", inject
        )
        if "signal" in fault:
            assert os.WIFSIGNALED(status), call
            assert os.WTERMSIG(status) == signal.SIGKILL, call
        else:
            # 0 if the failed call was optional, such as the removal of an old file.
            assert os.waitstatus_to_exitcode(status) in (0, EXPLAINED), call

        killed = workspace.stored
        is_new = assert_old_or_new(before, killed, self.operation)
        assert_private(workspace)
        keys, files = self.template.keys(), workspace.files()
        assert workspace.keys() >= keys
        if self.operation.first:
            # The output of a new cluster appears completely or not at all.
            assert not (workspace.options.output / "c").exists() or not check_path(
                workspace.options.output / "c", now=NOW
            )

        self.operation.run(workspace)
        again = workspace.stored
        assert again is not None
        assert_whole(again)
        assert_tidy(workspace)
        assert workspace.keys() >= keys
        if killed and self.operation.keeps_keys:
            assert _list_keys(again.pki) == _list_keys(killed.pki)
        assert check_path(workspace.options.output, now=NOW) == []
        if is_new and self.operation.run is OPERATIONS["build --reissue"].run:
            # Each file was replaced in one step.
            final = workspace.files()
            for path, data in files.items():
                assert ".partial" in path or data in (built.get(path), final.get(path)), path
        shutil.rmtree(workspace.directory)
        return is_new


def assert_holds(injection: FaultInjection, calls: list[tuple[str, int]], fault: str) -> None:
    outcomes = [injection.run_with_fault(call, fault) for call in calls]
    # After the store has changed, later faults find the new state.
    assert outcomes == sorted(outcomes)


@pytest.fixture
def injection(request: pytest.FixtureRequest, memory: Path) -> Iterator[FaultInjection]:
    require_program("strace")
    with TemporaryDirectory(dir=memory) as directory:
        yield FaultInjection(request.param, Path(directory))


FAULTS = {
    "killed": "signal=KILL",
    "disk full": "error=ENOSPC",
    "read-only": "error=EROFS",
}


@pytest.mark.programs
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("injection", OPERATIONS, indirect=True)
def test_interrupted_at_some_calls(injection: FaultInjection, fault: str) -> None:
    """Include the first renames, which make the store's new generation current."""
    spread = injection.calls[len(fault) :: 19 if fault == "killed" else 37]
    renames = [m for m in injection.calls if m[0].startswith("rename")][:2]
    chosen = [m for m in injection.calls if m in spread or (fault == "killed" and m in renames)]
    assert_holds(injection, chosen, FAULTS[fault])


@pytest.mark.crashes
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("injection", OPERATIONS, indirect=True)
def test_interrupted_at_every_call(injection: FaultInjection, fault: str) -> None:
    """Check that the store is always the complete old one or the complete new one."""
    print(f"{len(injection.calls)} calls")
    assert_holds(injection, injection.calls, FAULTS[fault])


# --- a full or read-only file system ------------------------------------------------------

FULL = """
import subprocess, sys
from pathlib import Path
from imagegen.base.problems import ImagegenError
from imagegen import check_path
from tests.helpers.workspace import CHANGED, SPEC, Workspace, assert_tidy, assert_whole
from tests.conftest import NOW

def mount(options):
    subprocess.run(["mount", "-n", "-t", "tmpfs", "-o", options, "none", directory], check=True)

directory = Path(sys.argv[1])
errors = set()
size = 16
while True:
    mount(f"size={size}k")
    workspace = Workspace(directory)
    try:
        workspace.spec.write_text(SPEC)
        workspace.build()
    except ImagegenError as error:
        errors.add(error.problems[0].what)
        before = workspace.stored
        mount("remount,size=8m")
        workspace.build()
        assert before is None or workspace.stored == before
    else:
        break
    finally:
        assert check_path(directory / "out", now=NOW) == []
        subprocess.run(["umount", "-n", directory], check=True)
    size = size * 5 // 4
assert len(errors) == 2 and all("No space left on device" in what for what in errors), errors

mount("size=8m")
workspace.spec.write_text(SPEC)
workspace.build()
before, files = workspace.stored, workspace.files()
workspace.spec.write_text(CHANGED)
mount("remount,ro")
try:
    workspace.build(reissue=True, force=True)
except ImagegenError as error:
    assert "Read-only file system" in error.problems[0].what, error
    assert error.problems[0].hint
else:
    raise AssertionError
assert workspace.stored == before and workspace.files() == files
mount("remount,rw")
workspace.build(reissue=True, force=True)
assert workspace.stored != before
assert_whole(workspace.stored)
assert_tidy(workspace)
print("passed")
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root: mounting a small file system")
def test_a_full_or_read_only_file_system_loses_nothing(tmp_path: Path) -> None:
    """Build on a small tmpfs, and make it larger until the build succeeds."""
    require_program("mount")
    require_namespace("--mount")
    command = ["unshare", "--mount", sys.executable, "-c", FULL, str(tmp_path)]
    run = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=False)
    assert run.stdout == "passed\n", run.stderr


# --- power failure ------------------------------------------------------------------------


@contextmanager
def mount_image(image: Path, folder: Path) -> Iterator[Path]:
    """Mount the file system of an image, and unmount it at the end."""
    folder.mkdir(exist_ok=True)
    subprocess.run(["mount", "-n", "-o", "loop", image, folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", "-n", folder], check=True)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root: mounting a small file system")
def test_power_failure_after_a_build_keeps_the_store(tmp_path: Path) -> None:
    """Check that a new build restores the output, which was not synced to disk."""
    require_program("mount")
    require_namespace("--mount")  # root in a container may not be allowed to mount
    disk, after = tmp_path / "disk", tmp_path / "after"
    with disk.open("wb") as file:
        file.truncate(64 << 20)
    subprocess.run([require_program("mkfs.ext4"), "-q", disk], check=True)
    with mount_image(disk, tmp_path / "before"):
        workspace = Workspace(tmp_path / "before")
        workspace.spec.write_text(SPEC)
        workspace.build()
        stored, files = workspace.stored, workspace.files()
        # The sync of another file writes the directory entries to disk, but not the files' data.
        replace_file(workspace.directory / "another", b"")
        shutil.copyfile(disk, after)
    with mount_image(after, tmp_path / "before"):
        assert workspace.stored == stored
        assert workspace.files() != files
        assert _check_output(workspace)
        workspace.spec.write_text(SPEC)
        workspace.build()
        assert workspace.files() == files
        assert not _check_output(workspace)


def _check_output(workspace: Workspace) -> list[Problem]:
    return check_path(workspace.options.output, now=NOW)


# --- parallel builds --------------------------------------------------------------------


@pytest.mark.programs
def test_parallel_builds_create_one_cluster(tmp_path: Path) -> None:
    """Check that all builds succeed, and that they share one CA and one output."""
    workspace = Workspace(tmp_path)
    workspace.spec.write_text(SPEC)
    command = [
        sys.executable,
        "-m",
        "imagegen",
        "build",
        workspace.spec.name,
        "--now",
        NOW.isoformat(),
    ]
    builds = [
        subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        for _ in range(3)
    ]
    for build in builds:
        stderr = build.communicate(timeout=120)[1]
        assert build.returncode == 0, stderr
    assert [path.name for path in (tmp_path / "pki/c/generations").iterdir()] == ["1"]
    assert check_path(tmp_path / "out", now=NOW) == []


def test_members_built_in_parallel_are_all_in_the_manifest(tmp_path: Path) -> None:
    workspace = Workspace(tmp_path)
    workspace.spec.write_text(SPEC.replace("}]", "}, {name: b, address: 10.0.0.2}]", 1))
    loaded = _load(workspace)
    # Only a build of the complete cluster creates a store. Put its output in another directory.
    build_cluster(loaded, replace(workspace.options, output=tmp_path / "whole"))
    workspace.options.output.mkdir()
    children = []
    for name in "ab":
        if (child := os.fork()) == 0:
            build_cluster(loaded, replace(workspace.options, members=(name,), force=True))
            os._exit(0)
        children.append(child)
    for child in children:
        assert os.waitpid(child, 0)[1] == 0
    assert check_path(workspace.options.output, now=NOW) == []
    assert len(list((tmp_path / "out/c/members").iterdir())) == 2
