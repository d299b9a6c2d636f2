"""Run the tests of `make test` in a copy of the checkout."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.helpers.programs import OWN_SUITES
from tests.mutations.mutant import Mutant, plant

_QUICK = " and ".join(f"not {marker}" for marker in ("programs", *OWN_SUITES))
#: Fewer tests are not worth the start of several processes.
_MANY_TESTS = 100


class Checkout:
    """A copy below ``folder``, which also has the files that the tests write."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._root = folder, folder / "source"
        ignored = shutil.ignore_patterns(".venv", ".*_cache", "__pycache__")
        shutil.copytree(ROOT, self._root, symlinks=True, ignore=ignored)

    def run(self, mutants: list[Mutant], tests: list[str]) -> list[str]:
        """Return the tests that fail with these mutants."""
        sources = {mutant.path: (self._root / mutant.path).read_text() for mutant in mutants}
        for path, source in sources.items():
            self._write(path, plant(source, (m for m in mutants if m.path == path)))
        failed = self._run_pytest(tests)
        for path, source in sources.items():
            self._write(path, source)
        return failed

    def _write(self, name: str, text: str) -> None:
        path = self._root / name
        path.write_text(text)
        # Python misses a change of the same size within the same second.
        for compiled in path.parent.glob(f"__pycache__/{path.stem}.*"):
            compiled.unlink()

    def _run_pytest(self, tests: list[str]) -> list[str]:
        options = ["--tb=no", "--timeout=60", "--continue-on-collection-errors"]
        options.append(f"--basetemp={self._folder / 'tmp'}")
        if any("::" not in test for test in tests):
            options += ["-m", _QUICK]
        if tests == ["tests"] or len(tests) > _MANY_TESTS:
            options += ["--numprocesses=auto", "--dist=worksteal"]
        record = self._root / ".pytest_cache/v/cache/lastfailed"
        record.unlink(missing_ok=True)
        done = subprocess.run(
            (sys.executable, "-m", "pytest", *options, *tests),
            cwd=self._root,
            env=os.environ | {"PYTHONPATH": str(self._root)},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        if done.returncode in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            return []
        if not record.exists():  # a mutant has broken an import of conftest.py
            return tests
        return sorted(json.loads(record.read_text()))
