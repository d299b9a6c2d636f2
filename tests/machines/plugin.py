"""A pytest plugin that selects the scenarios, and reports their results."""

import signal
from pathlib import Path

import pytest

from .report import Trial, format_table
from .selection import ALL, Scenario, select


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--scenarios",
        metavar="WORDS",
        help="tags or names, as in `guide`, `ssh-keys-root`, `guide/guide` or `drills@trixie`, "
        "with commas between them; the reports go to out/boot/",
    )


def pytest_configure(config: pytest.Config) -> None:
    if not config.getoption("--scenarios"):
        return
    # After SIGTERM, machines, network and folders are removed as after ^C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if not hasattr(config, "workerinput"):
        _select(config)  # only this process can show an error of usage
        config.pluginmanager.register(Reporter(config.rootpath / "out/boot"))


def _select(config: pytest.Config) -> list[Scenario]:
    words = (config.getoption("--scenarios") or ALL).split(",")
    try:
        return [*{str(item): item for word in words for item in select(word)}.values()]
    except LookupError as error:
        raise pytest.UsageError(f"{error}; tests/README.md lists the tags") from None


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if metafunc.definition.get_closest_marker("machines"):
        cases = [
            pytest.param(item, id=str(item), marks=[pytest.mark.alone] if item.runs_alone else [])
            for item in _select(metafunc.config)
        ]
        metafunc.parametrize("scenario", cases)


class Reporter:
    """Writes a file for each scenario as soon as it has ended, and a table at the end."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._trials: list[Trial] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        facts = dict(report.user_properties)
        if report.when != "call" or "scenario" not in facts:
            return
        if not report.passed:
            error = getattr(report.longrepr, "reprcrash", None)
            facts["saw"] = error.message if error else report.longreprtext
        trial = Trial(passed=report.passed, seconds=round(report.duration, 1), **facts)
        self._trials.append(trial)
        path = self._folder / f"{trial.scenario}.json"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(trial.as_json())

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._trials:
            terminalreporter.section("scenarios")
            for line in format_table(self._trials):
                terminalreporter.line(line)
