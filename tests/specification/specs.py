"""Valid specs, and helpers that find the problems of invalid ones."""

import re
from dataclasses import dataclass

from imagegen.base.problems import Problem, ProblemsError, Severity, judge_for_seeds
from imagegen.specification.model import Spec
from imagegen.specification.read import parse_spec, read_spec

PLAIN = """\
cluster: c
members:
  - {name: a, address: 10.0.0.1}
  - {name: b, address: 10.0.0.2}
  - {name: d, address: 10.0.0.3}
"""

STATIC = """\
cluster: c
members:
  - {name: a, address: 10.0.0.11, interface: ens3}
  - {name: b, address: 10.0.0.12, interface: ens3}
  - {name: d, address: 10.0.0.13, interface: ens3}
network: {dns: [10.0.0.53], prefix: 24, gateway: 10.0.0.1}
"""


SHA = "0123456789abcdef" * 4


def find_problems(text: str) -> list[str]:
    """Return the text of each error, warning and note about a spec."""
    try:
        _, reader = read_spec(text, source="c.yaml")
    except ProblemsError as error:
        return [str(problem) for problem in error.problems]
    return [str(problem) for problem in reader.problems]


@dataclass
class Fault:
    """A spec with one fault, and texts that the message about it must contain."""

    text: str
    words: tuple[str, ...]
    severity: Severity = Severity.ERROR


def list_settings_with(severity: str, text: str) -> list[str]:
    """Return the settings for which a spec has errors or warnings."""
    problems = (problem.split(": ") for problem in find_problems(text))
    return [
        setting for problem_severity, _, setting, *_ in problems if problem_severity == severity
    ]


def assert_reported(fault: Fault) -> None:
    """Check that the fault is reported, with its severity and position."""
    problems = find_problems(fault.text)
    matching = [p for p in problems if all(word in p for word in fault.words)]
    assert matching, problems
    assert matching[0].startswith(f"{fault.severity}: c.yaml")


def list_problems(text: str) -> list[Problem]:
    """Return the errors and warnings about a spec, as ``check`` reports them."""
    try:
        return list(judge_for_seeds(parse_spec(text, source="c.yaml")[1]))
    except ProblemsError as error:
        return list(judge_for_seeds(error.problems))


def parse_clean(text: str) -> Spec:
    """Return a spec, which must not have errors or warnings."""
    spec, warnings = parse_spec(text, source="c.yaml")
    assert not warnings
    return spec


def find_written(problem: Problem) -> list[str]:
    """Return what the hint of a problem tells the user to write."""
    return re.findall("`([^`]+)`", problem.hint)
