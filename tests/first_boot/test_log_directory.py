"""Find out where etcd's WAL directory can be, with real etcd that does not run as root."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType

import pytest

from tests.conftest import require_program
from tests.etcd.program import Etcd
from tests.specification.specs import PLAIN, find_problems

NOBODY = 65534


@pytest.fixture
def root() -> Iterator[Path]:
    """Return a directory that every user can read; pytest's own are closed."""
    with TemporaryDirectory() as folder:
        path = Path(folder)
        path.chmod(0o755)
        yield path


@pytest.fixture(params=["3.4", "3.7"])
def etcd(request: pytest.FixtureRequest, root: Path) -> Etcd:
    """Return an etcd that runs as another user, as on a member."""
    if os.geteuid() != 0:
        pytest.skip("not root, who alone may run it as somebody else")
    installed = Etcd.find_installed(request.param)
    program, wrapper = root / "program", root / "etcd"
    shutil.copy(installed.path, program)
    setpriv = f"{require_program('setpriv')} --reuid={NOBODY} --regid={NOBODY} --clear-groups"
    wrapper.write_text(f'#!/bin/sh\nexec {setpriv} {program} "$@"\n')
    wrapper.chmod(0o755)
    return installed._replace(path=wrapper)


@pytest.mark.parametrize(
    ("log", "works"),
    [
        ("disk/data/wal", True),
        ("disk/wal", True),
        ("wal", False),
        ("disk", False),
        ("disk/data", False),
        ("disk/data/member", False),
        ("disk/data/member/wal", False),
        ("disk/data/deeper/wal", False),
    ],
)
def test_a_wal_directory_that_etcd_cannot_create_is_an_error(
    log: str, works: bool, etcd: Etcd, root: Path, firstboot: ModuleType
) -> None:
    for directory in ("disk", "disk/data", log):
        firstboot.give_directory(root / directory, NOBODY, NOBODY)
    settings = {"ETCD_DATA_DIR": str(root / "disk/data"), "ETCD_WAL_DIR": str(root / log)}
    trouble = etcd.find_failure(settings, root, expected="permission denied|no such file")
    assert (trouble is None) is works
    spec = f"{PLAIN}data_disk: {{device: /dev/vdb, mount_point: {root}/disk}}\n"
    problems = find_problems(f"{spec}etcd: {{wal_directory: {root / log}}}\n")
    problems = [
        problem for problem in problems if "is emptied" not in problem
    ]  # because this directory is in /tmp
    assert ["etcd.wal_directory" in problem for problem in problems] == [True] * (not works)
    if problems:
        hint = problems[0].partition("use ")[2].split()[0]
        assert find_problems(f"{spec}etcd: {{wal_directory: {hint}}}\n") == []
