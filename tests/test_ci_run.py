"""The last line of .ci/run is true."""

import os
import shutil
import subprocess

import pytest

from tests.conftest import ROOT, require_current_bash


@pytest.mark.parametrize(
    ("step", "summary"), [("exit 7", "exit status 7"), ("kill $PPID", "killed")]
)
def test_a_run_that_ends_early_does_not_report_success(tmp_path, step, summary):
    # Only `update` takes the step. A run that went on would end at `install`.
    (tmp_path / "apt-get").write_text(f'#!/bin/sh\n[ "$2" = update ] || exit 1\n{step}\n')
    (tmp_path / "apt-get").chmod(0o755)
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "TMPDIR": str(tmp_path)}
    command = (require_current_bash(), ROOT / ".ci/run")
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode
    assert done.stdout.splitlines()[-1].startswith(f"== {summary} after")


@pytest.mark.parametrize(
    ("failing", "status"),
    [("nothing", 0), ("make lint", 7), ("suite examples", 7), ("test-as-nobody archive", 7)],
)
def test_steps_that_run_together_must_all_pass(tmp_path, failing, status):
    folder = tmp_path / ".ci"
    folder.mkdir()
    for name in ("apt-get", "make", "tools", "test-as-nobody", "suite"):
        (folder / name).write_text(f'#!/bin/sh\n[ "{name} $1" != "{failing}" ] || exit 7\n')
        (folder / name).chmod(0o755)
    environment = {"PATH": f"{folder}:{os.defpath}", "HOME": tmp_path, "TMPDIR": tmp_path}
    command = (require_current_bash(), shutil.copy(ROOT / ".ci/run", folder))
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == status
    assert done.stdout.splitlines()[-1].startswith(f"== exit status {status} after")
    assert ("suite boot-core" in done.stdout) == (status == 0)
