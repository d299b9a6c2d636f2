"""A full run continues after a failure, and after the loss of its machine."""

import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT, require_program
from tests.helpers.programs import PYTHON

SUITE = f"""#!/bin/sh
case $1 in
  --release) echo first second ;;
  tool) echo tool >>../runs ;;
  *) exec {PYTHON} -m pytest -p tests.full_run.plugin --record-as="$IMAGEGEN_RECORD_AS" -k "$1" ;;
esac
"""
#: Each test does what a file with its name says, beside the checkout.
TESTS = """
import os, pathlib, pytest

@pytest.mark.parametrize("name", ["first-a", "first-b", "second-a"])
def test(name):
    with open("../runs", "a") as runs:
        print(name, file=runs)
    if (fault := pathlib.Path("..", name)).exists():
        exec(fault.read_text())
"""
ALL = ["first-a", "first-b", "second-a"]


class Checkout:
    def __init__(self, folder: Path) -> None:
        self.outside, self.folder, self.options = folder, folder / "checkout", ""
        (self.folder / ".ci").mkdir(parents=True)
        (self.folder / ".ci/suite").write_text(SUITE)
        (self.folder / ".ci/suite").chmod(0o755)
        (self.folder / "test_it.py").write_text(TESTS)
        (self.folder / ".gitignore").write_text("__pycache__\n*.new\n")
        subprocess.run((require_program("git"), "init", "--quiet"), cwd=self.folder, check=True)

    def run(self, *arguments: str, faults: dict[str, str] = {}, status: int = 0) -> list[str]:  # noqa: B006
        """Return the tests that a call has run."""
        for name, text in {"runs": "", **dict.fromkeys(ALL, ""), **faults}.items():
            (self.outside / name).write_text(text)
        done = subprocess.run(
            (sys.executable, "-m", "tests.full_run", *arguments),
            cwd=self.folder,
            env={
                "PATH": str(Path(require_program("git")).parent),
                "PYTHONPATH": str(ROOT),
                "PYTEST_ADDOPTS": self.options,
                "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            },
            capture_output=True,
            text=True,
            process_group=0,
        )
        assert done.returncode == status, done.stdout + done.stderr
        self.output = done.stdout
        return (self.outside / "runs").read_text().split()

    def read_row(self, suite: str) -> str:
        """Return the passed, failed, retried and skipped tests of the summary, and the state."""
        [row] = (row for row in map(str.split, self.output.splitlines()) if row[:1] == [suite])
        return " ".join((*row[1:5], *row[6:]))


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    return Checkout(tmp_path)


def test_a_failure_does_not_end_the_run_and_is_all_that_runs_again(checkout):
    assert checkout.run(faults={"first-a": "assert 0"}, status=1) == ALL
    assert checkout.read_row("first") == "1 1 0 0 FAILED"
    assert checkout.read_row("second") == "1 0 0 0 passed"
    assert checkout.output.endswith(": test_it.py::test[first-a]\n")
    assert checkout.run() == ["first-a"]
    assert checkout.read_row("first") == "1 0 1 0 passed"
    assert checkout.run() == []


@pytest.mark.parametrize(
    "options", ["", pytest.param("-p xdist.plugin -n 1 --dist loadgroup", marks=pytest.mark.slow)]
)
def test_a_killed_run_continues_in_a_copy_of_the_checkout(checkout, options):
    checkout.options = options
    # With workers, another process writes the results.
    kill = """
import signal, time
while "first-a" not in open(".ci/results.json").read(): time.sleep(0.01)
os.killpg(0, signal.SIGKILL)
"""
    assert checkout.run(faults={"first-b": kill}, status=-signal.SIGKILL) == ALL[:2]
    checkout.folder = shutil.copytree(checkout.folder, checkout.outside / "elsewhere")
    assert checkout.run() == ALL[1:]
    assert checkout.read_row("all") == "3 0 0 0 2 of 2 suites passed"


def test_a_changed_source_makes_the_results_outdated_but_the_changelog_does_not(checkout):
    checkout.run("second")
    assert checkout.read_row("first") == "0 0 0 0 not run"
    (checkout.folder / "CHANGELOG.md").write_text("a date")
    assert checkout.run("second") == []
    (checkout.folder / "new.py").touch()
    checkout.run("first")
    assert checkout.read_row("second").startswith("1 0 0 0 passed with ")
    assert checkout.run() == ["second-a"]


def test_a_skipped_test_has_not_passed(checkout):
    checkout.run("first", faults={"first-b": "pytest.skip()"})
    assert checkout.read_row("first") == "1 0 0 1 unfinished"
    assert checkout.run("first") == ["first-b"]


@pytest.mark.slow
def test_a_retry_within_a_call_is_reported(checkout):
    checkout.options = "-p pytest_rerunfailures --reruns 1"
    faults = {"first-a": "fault.unlink(); assert 0", "first-b": "assert 0"}
    checkout.run("first", faults=faults, status=1)
    assert checkout.read_row("first") == "0 1 1 0 FAILED"


def test_a_suite_outside_the_release_runs_at_each_call(checkout):
    assert checkout.run("tool") == checkout.run("tool") == ["tool"]
