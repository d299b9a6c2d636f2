"""A pytest plugin that ends a run with one line for each reason of skipped tests."""

from collections import Counter

import pytest

HOW_TO_INSTALL = (
    "To run them on Debian, install the packages that .ci/run lists, run `.ci/tools DIR`, and put "
    "DIR/bin on PATH. `make test IMAGEGEN_REQUIRE_ALL=1` then also installs the Python packages."
)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    skipped = terminalreporter.stats.get("skipped", ())
    reasons = Counter(map(_get_reason, skipped))
    if reasons:
        terminalreporter.section("skipped tests")
        for reason, number in sorted(reasons.items()):
            terminalreporter.line(f"{number:5}  {reason}")
        terminalreporter.line(HOW_TO_INSTALL)


def _get_reason(report: pytest.TestReport) -> str:
    """Return the first line of the reason: Hypothesis appends the example that was running."""
    return report.longrepr[2].removeprefix("Skipped: ").partition("\n")[0]
