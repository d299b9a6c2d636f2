"""`make test` ends with one line for each missing program."""

import subprocess
import sys

import pytest

from tests.conftest import ROOT
from tests.helpers.quotations import not_prose
from tests.helpers.skip_summary import HOW_TO_INSTALL

SKIPPED_TESTS = """
import pytest
from hypothesis import example, given, strategies

def test_plain():
    pytest.skip("etcd is not installed")

@given(strategies.text())
@example("a")
def test_property(text):
    pytest.skip("etcd is not installed")
"""


@pytest.mark.programs
def test_each_reason_has_one_line(tmp_path):
    (tmp_path / "test_skipped.py").write_text(SKIPPED_TESTS)
    command = (sys.executable, "-m", "pytest", "-p", "tests.helpers.skip_summary")
    environment = {"PYTHONPATH": str(ROOT), "PYTHONDONTWRITEBYTECODE": "1"}
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=True
    )
    _, *summary = done.stdout.partition(not_prose("skipped tests"))[2].splitlines()
    assert summary[:2] == ["    2  etcd is not installed", HOW_TO_INSTALL]
