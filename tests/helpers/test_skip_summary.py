"""Skipped tests are listed by their reason, not one by one."""

import os
import subprocess
import sys

from tests.conftest import ROOT

TESTS = """
import pytest
def test_one(): pytest.skip("curl is not installed")
def test_two(): pytest.skip("curl is not installed")
def test_three(): pytest.skip("go is not installed")
"""


def test_each_missing_program_has_one_line(tmp_path):
    (tmp_path / "test_some.py").write_text(TESTS)
    done = subprocess.run(
        (sys.executable, "-m", "pytest", "-p", "tests.helpers.skip_summary"),
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_ADDOPTS": ""},
        cwd=tmp_path, capture_output=True, text=True, check=True,
    )  # fmt: skip
    assert "    2  curl is not installed\n    1  go is not installed\nTo run them" in done.stdout
