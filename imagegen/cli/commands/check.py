"""``imagegen check``: report every problem in specs, build output and seeds."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from imagegen.base.problems import ImagegenError, Problem, Severity, explain_os_errors
from imagegen.base.wording import format_count
from imagegen.builder.stale_seeds import DEADLINE_PASSED
from imagegen.cli import parameters
from imagegen.cli.display.output import print_message, print_problems
from imagegen.cli.hints import complete_problems
from imagegen.cli.inputs import parse_now
from imagegen.inspection.path_check import find_problems


def check(
    paths: Annotated[
        list[Path],
        typer.Argument(metavar="SPEC|OUTPUT-DIR|SEED...", help="Specs, build output or seeds."),
    ],
    strict: Annotated[bool, typer.Option("--strict", help="Treat warnings as errors.")] = False,
    as_json: parameters.Json = False,
    quiet: parameters.Quiet = False,
    verbose: parameters.Verbose = False,
    now: parameters.Now = None,
    jobs: parameters.Jobs = 1,
) -> None:
    """Report every problem in specs, build output and seeds."""
    passed, results = True, []
    for path in paths:
        problems = _check_path(path, now, jobs)
        passed &= not _count(problems, Severity.ERROR)
        passed &= not (strict and _count(problems, Severity.WARNING))
        if as_json:
            results.append({"path": str(path), "problems": [item.to_json() for item in problems]})
        else:
            is_spec = path.suffix in (".yaml", ".yml")
            problems = complete_problems(problems, path) if is_spec else problems
            _print_result(path, problems, quiet=quiet, verbose=verbose)
    if as_json:
        print(json.dumps(results, indent=2))
    if not passed:
        raise typer.Exit(1)


def _check_path(path: Path, now: str | None, jobs: int) -> Sequence[Problem]:
    """Return the problems of a path. An error is one of them, so that other paths are checked."""
    try:
        with explain_os_errors(path):
            return find_problems(path, now=parse_now(now), jobs=jobs)
    except ImagegenError as error:
        return error.problems


def _print_result(path: Path, problems: Sequence[Problem], *, quiet: bool, verbose: bool) -> None:
    """Print the problems of a path, and how many there are."""
    print_problems(problems, quiet=not verbose)
    if quiet:
        return
    if not verbose:  # these notes matter to everyone who is about to boot a machine
        print_problems(
            item for item in problems if item.is_uncertain or item.kind == DEADLINE_PASSED
        )
    counts = [
        format_count(_count(problems, severity), severity)
        for severity in (Severity.ERROR, Severity.WARNING)
    ]
    if (notes := _count(problems, Severity.NOTE)) and not verbose:
        counts.append(f"{format_count(notes, 'note')} (to read: --verbose)")
    print_message(f"{path}: {', '.join(counts)}")


def _count(problems: Sequence[Problem], severity: Severity) -> int:
    return sum(problem.severity is severity for problem in problems)
