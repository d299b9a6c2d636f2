"""A pytest plugin that ends a run with one line for each reason of skipped tests."""

from __future__ import annotations

from collections import Counter

import pytest

HOW_TO_INSTALL = (
    "To run them on Debian, install the packages that .ci/run lists, run `.ci/tools DIR`, "
    "and put DIR/bin on PATH."
)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    skipped = terminalreporter.stats.get("skipped", ())
    reasons = Counter(report.longrepr[2].removeprefix("Skipped: ") for report in skipped)
    if reasons:
        terminalreporter.section("skipped tests")
        for reason, number in sorted(reasons.items()):
            terminalreporter.line(f"{number:5}  {reason}")
        terminalreporter.line(HOW_TO_INSTALL)
