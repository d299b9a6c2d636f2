"""Summarize the results of all suites."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from .results import Outcome, Result

_ROW = "{:<17} {:>6} {:>6} {:>7} {:>7} {:>7}  {}"


def format_summary(
    suites: Sequence[str], results: Mapping[str, Result], digest: str
) -> Iterator[str]:
    """Yield a row for each suite, and then the tests that have not simply passed."""
    shown = {suite: results[suite] for suite in suites if suite in results}
    yield _ROW.format("suite", *Outcome, "minutes", f"state with digest {digest}")
    for suite in suites:
        if result := shown.get(suite):
            yield _format_row(suite, [result], _describe_state(result, digest))
        else:
            yield _format_row(suite, [], "not run")
    passed = sum(result.has_passed and result.digest == digest for result in shown.values())
    yield _format_row("all", [*shown.values()], f"{passed} of {len(suites)} suites passed")
    for suite, result in shown.items():
        for test, outcome in result.tests.items():
            if outcome != Outcome.PASSED:
                yield f"{outcome} in {suite}: {test}"


def _format_row(name: str, results: Sequence[Result], state: str) -> str:
    counts = sum((Counter(result.counts) for result in results), Counter())
    minutes = sum(result.seconds for result in results) / 60
    return _ROW.format(name, *(counts[outcome] for outcome in Outcome), f"{minutes:.0f}", state)


def _describe_state(result: Result, digest: str) -> str:
    if result.has_passed:
        state = "passed"
    else:
        state = "FAILED" if result.status else "unfinished"
    return state if result.digest == digest else f"{state} with {result.digest}"
