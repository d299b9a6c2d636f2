"""Provide members for tests of first boot, and the program as a module."""

from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest

from tests.first_boot.program import load_program
from tests.harness.loopback.members import Loopback, Member, write


@pytest.fixture(scope="session")
def firstboot() -> ModuleType:
    """Return the first-boot program as a module, to test single functions."""
    return load_program()


@pytest.fixture
def loopback(starts_servers: None, tmp_path: Path) -> Iterator[Loopback]:
    """Return a cluster of three members that are not running."""
    loopback = Loopback(tmp_path)
    yield loopback
    loopback.close()


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Member]:
    """Return the only member of a cluster, with an etcd that only prints its version."""
    loopback = Loopback(tmp_path, size=1)
    (member,) = loopback.members
    member.stand_in("etcd", "echo 'etcd Version: 3.4.23'")
    yield member
    loopback.close()


@pytest.fixture
def job(alone: Member):
    """Return a file that is systemd's list of jobs, in which cloud-init is still running."""
    path, systemctl = alone.root / "jobs", alone.folder / "bin/systemctl"
    write(path, "1 cloud-final.service start running\n")
    systemctl.write_text(systemctl.read_text() + f'[ "$1" != list-jobs ] || grep . {path}\n')
    return path
