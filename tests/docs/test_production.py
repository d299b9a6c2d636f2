"""The example for production builds; tests/machines/production.py follows its whole page."""

import re
import shutil
from pathlib import Path

import pytest

from tests.conftest import EXAMPLES
from tests.docs.pages import list_shell_lines, read
from tests.helpers.command import Run
from tests.helpers.examples import read_example


@pytest.fixture
def spec(tmp_path):
    shutil.copytree(EXAMPLES / "production", tmp_path, dirs_exist_ok=True)
    for name, text in (("restic-password", "correct horse"), ("restic.env", "A=b")):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(text)
    return tmp_path / "cluster.yaml"


def test_each_placeholder_for_a_key_is_an_error(spec):
    run = Run("build", cwd=spec.parent)
    assert run.status == 1
    assert re.findall(r"error.*ssh_authorized_keys\[(\d)\]", run.err) == ["0", "1"]


@pytest.mark.parametrize("choices", ["", "settings|data_disk"])
def test_it_builds_without_a_warning(spec, choices):
    spec.write_text(re.sub(f"# (?=({choices}): )", "", read_example(spec)))
    run = Run("build", cwd=spec.parent)
    assert (run.status, "warning" in run.err) == (0, False), run.err
    assert "docs production" not in run.out


def test_the_page_has_at_most_twelve_commands():
    assert len(list(list_shell_lines(read(Path("docs/production.md"))))) <= 12
