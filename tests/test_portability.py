"""imagegen on other systems, and in a checkout that follows the README."""

import shutil
import subprocess
import sys

import pytest

from tests.conftest import ROOT, require_program
from tests.helpers.command import edit


@pytest.mark.parametrize("windows", ["sys.platform = 'win32'", "sys.modules['fcntl'] = None"])
def test_windows_gets_one_line(windows, tmp_path):
    """Windows is only simulated."""
    program = f"import sys; {windows}; from imagegen.__main__ import main; main()"
    command = [sys.executable, "-c", program, "init"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    [line] = done.stderr.splitlines()
    assert (done.returncode, "WSL" in line) == (1, True)
    assert not list(tmp_path.iterdir())


def test_git_ignores_environments_and_keys(tmp_path):
    git, paths = require_program("git"), ["venv/bin/pip", ".venv/bin/pip", "pki/c/a", "out/c/a"]
    (tmp_path / ".gitignore").write_text((ROOT / ".gitignore").read_text())
    subprocess.run([git, "init", "--quiet"], cwd=tmp_path, check=True)
    ignored = subprocess.check_output([git, "check-ignore", *paths], cwd=tmp_path, text=True)
    assert ignored.split() == paths


@pytest.mark.programs
def test_the_demo_ignores_its_earlier_result(tmp_path):
    """That result is of another spec, and its deadline has passed."""
    shutil.copytree(ROOT / "examples", tmp_path / "examples")
    (tmp_path / ".venv").symlink_to(sys.prefix)
    make = (require_program("make"), "-f", ROOT / "Makefile", "--old-file=.venv/.runs", "demo")
    subprocess.run((require_program("faketime"), "60 days ago", *make), cwd=tmp_path, check=True)
    edit(tmp_path / "examples/icc-etcd.yaml", "10.240.0.15", "10.240.0.16")
    done = subprocess.run(make, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode, "warning: " in done.stderr) == (0, False), done.stderr
