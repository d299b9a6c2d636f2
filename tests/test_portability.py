"""imagegen on other systems, and in a checkout that follows the README."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.conftest import ROOT, require_program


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
