"""A pytest plugin that records each test of a full run, and leaves out those that have passed."""

import re
import time
from typing import Any

import pytest

from .results import Outcome, load_results, save_result


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-as", metavar="SUITE", help="for `python -m tests.full_run`")


def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        config.pluginmanager.register(Deselector(config.workerinput.get("passed", ())))
    elif suite := config.getoption("--record-as"):
        recorder = Recorder(suite)
        config.pluginmanager.register(recorder)
        config.pluginmanager.register(Deselector(recorder.passed))


def _name_test(nodeid: str) -> str:
    """Remove the group that pytest-xdist appends."""
    return re.sub(r"@[^]]*$", "", nodeid)


class Deselector:
    """Leaves out tests by their names."""

    def __init__(self, passed: list[str]) -> None:
        self._passed = set(passed)

    @pytest.hookimpl(trylast=True)  # other plugins choose their samples from all tests
    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        passed = {item for item in items if _name_test(item.nodeid) in self._passed}
        config.hook.pytest_deselected(items=list(passed))
        items[:] = [item for item in items if item not in passed]


class Recorder:
    """Saves the suite's result after each test."""

    def __init__(self, suite: str) -> None:
        self._suite, self._result = suite, load_results()[suite]
        self._begun = time.monotonic() - self._result.seconds
        #: The tests whose present attempt has not passed.
        self._unsuccessful: set[str] = set()
        self.passed = self._result.list_passed()

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """All workers must collect the same tests, also one that replaces a crashed worker."""
        node.workerinput["passed"] = self.passed

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        test = _name_test(report.nodeid)
        if report.when == "setup":
            self._unsuccessful.discard(test)
        if not report.passed:
            self._unsuccessful.add(test)
            self._record(test, Outcome.SKIPPED if report.skipped else Outcome.FAILED)
        elif report.when == "teardown" and test not in self._unsuccessful:
            self._record(test, Outcome.PASSED)

    def _record(self, test: str, outcome: Outcome) -> None:
        self._result.record(test, outcome)
        self._result.seconds = round(time.monotonic() - self._begun)
        save_result(self._suite, self._result)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.passed:
            session.exitstatus = pytest.ExitCode.OK
