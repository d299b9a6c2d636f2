"""What the scripts for libvirt report on a host that is not prepared."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.conftest import EXAMPLES, require_program
from tests.helpers.command import Run


@pytest.fixture
def upload(tmp_path) -> Path:
    """Return a member's upload.sh."""
    Run("build", str(EXAMPLES / "libvirt/cluster.yaml"), cwd=tmp_path)
    return tmp_path / "out/demo/members/demo-1/libvirt/upload.sh"


def read_hint(script: Path, **settings: str) -> str:
    """Run a script that must fail, and return its last line."""
    done = subprocess.run(
        [script], env=os.environ | settings, capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    return done.stderr.splitlines()[-1]


@pytest.mark.parametrize("pool", ["default", "fast"])
@pytest.mark.programs
def test_the_hint_for_a_missing_pool_creates_it(pool, upload):
    """libvirt's test driver keeps its state only within one call of virsh."""
    virsh = require_program("virsh")
    hint = read_hint(upload, LIBVIRT_DEFAULT_URI="test:///default", POOL=pool)
    commands = [*re.findall(r"virsh (pool-(?!list)[^&]*)", hint), f"pool-info {pool}"]
    done = subprocess.run(
        [virsh, "--connect", "test:///default", ";".join(commands)],
        env=os.environ | {"LC_ALL": "C"}, capture_output=True, text=True, check=True,
    )  # fmt: skip
    assert re.search(r"State: +running\n.*\nAutostart: +yes", done.stdout), done.stdout


def test_a_user_is_directed_to_the_daemon_of_the_host(upload, tmp_path):
    """By default, virsh connects an ordinary user to a daemon without pools."""
    virsh = tmp_path / "virsh"
    virsh.write_text('#!/bin/sh\n[ "$2" = uri ] && echo qemu:///session\n')
    virsh.chmod(0o755)
    hint = read_hint(upload, PATH=f"{tmp_path}:{os.environ['PATH']}")
    assert hint.endswith("export LIBVIRT_DEFAULT_URI=qemu:///system")
