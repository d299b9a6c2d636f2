"""Keep the results of the suites in a tracked file. Paths are relative to the checkout."""

import hashlib
import json
import subprocess
from collections import Counter
from dataclasses import asdict, dataclass, field
from enum import StrEnum, auto
from pathlib import Path

FILE = Path(".ci/results.json")
#: These files report a run, so the end of a run changes them.
_REPORTS = {str(FILE), "CHANGELOG.md", "docs/tested.md", "tests/README.md"}


class Outcome(StrEnum):
    """How a test has ended."""

    PASSED = auto()
    FAILED = auto()
    #: It has passed after a failure with the same digest.
    RETRIED = auto()
    SKIPPED = auto()


@dataclass
class Result:
    """What all calls of a suite have shown with one digest."""

    digest: str
    status: int | None = None
    """The exit status of the last call; None if that has not ended."""
    seconds: int = 0
    counts: dict[str, int] = field(default_factory=dict)
    """The number of tests with each outcome."""
    tests: dict[str, str] = field(default_factory=dict)
    """The outcome of each test. Once the suite has passed, only its retried tests remain."""

    @property
    def has_passed(self) -> bool:
        """Tell whether nothing is left to run."""
        return self.status == 0 and Outcome.SKIPPED not in self.counts

    def list_passed(self) -> list[str]:
        """Return the tests that the next call can leave out."""
        passed = (Outcome.PASSED, Outcome.RETRIED)
        return [test for test, outcome in self.tests.items() if outcome in passed]

    def record(self, test: str, outcome: Outcome) -> None:
        """Note the end of a test."""
        if outcome is Outcome.PASSED and self.tests.get(test) == Outcome.FAILED:
            outcome = Outcome.RETRIED
        self.tests[test] = outcome
        self.counts = dict(Counter(self.tests.values()))

    def end(self, status: int) -> None:
        """Note the end of a call."""
        self.status = status
        if self.has_passed:
            self.tests = {test: end for test, end in self.tests.items() if end != Outcome.PASSED}


def load_results() -> dict[str, Result]:
    """Return the last result of each suite that has run."""
    entries = json.loads(FILE.read_text()) if FILE.exists() else {}
    return {suite: Result(**entry) for suite, entry in entries.items()}


def save_result(suite: str, result: Result) -> None:
    """Replace the result of one suite. A killed process leaves the old file or the new one."""
    entries = {name: asdict(item) for name, item in (load_results() | {suite: result}).items()}
    new = FILE.with_suffix(".new")
    new.write_text(json.dumps(entries, indent=1, sort_keys=True) + "\n")
    new.replace(FILE)


def compute_digest() -> str:
    """Return a digest of the source, the tests and the manual, also of uncommitted changes."""
    command = ("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    names = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split("\0")
    digest = hashlib.sha256()
    for name in sorted(set(names) - _REPORTS):
        if Path(name).is_file():
            digest.update(name.encode() + b"\0" + hashlib.sha256(Path(name).read_bytes()).digest())
    return digest.hexdigest()[:12]
