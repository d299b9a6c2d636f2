"""Problems that a user can fix, and the exceptions that carry them.

Every problem names its place, what is wrong and how to fix it (see
CONTRIBUTING.md, "Errors"). Library code raises; only ``imagegen.cli.entry`` prints.
"""

import copyreg
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from enum import StrEnum
from pathlib import Path

from imagegen.base.values import frozen

#: The beginning of a message about an entry of a list, such as "members[0].mac: ".
_LIST_ENTRY = re.compile(r"^(\w+\[\d+\]\S*): ")


class Severity(StrEnum):
    """How serious a problem is: an error stops the work, a warning needs attention, a note is
    only information. ``--strict`` turns warnings into errors, but not notes.
    """

    ERROR = "error"
    WARNING = "warning"
    NOTE = "note"


@frozen
class Problem:
    """A problem as it is reported to the user.

    ``where`` is a place the user can open: ``cluster.yaml:14:14``, a path, or
    a setting's name. Neither ``where`` nor ``what`` may contain a secret.
    ``kind`` names the problem for scripts and tests, and stays when the text is reworded.
    ``excerpt`` shows the place: a line of the file, and a caret below it.
    ``summary`` is one line about a note that every build of the spec would repeat.
    ``blocks_seeds`` marks a warning that is an error for new seeds; see :func:`judge_for_seeds`.
    With ``spares_data``, that does not concern the seeds of a running or a restored cluster.
    ``is_uncertain`` marks a warning that is a note in ``check``.
    """

    where: str
    what: str
    hint: str = ""
    severity: Severity = Severity.ERROR
    excerpt: str = ""
    summary: str = ""
    blocks_seeds: bool = False
    spares_data: bool = False
    kind: str = ""
    is_uncertain: bool = False

    def to_json(self) -> dict[str, str]:
        """Return the problem as a JSON object for scripts."""
        place = {"severity": str(self.severity), "where": self.where}
        problem = place | {"what": self.what, "hint": self.hint}
        if self.kind:
            return {"kind": self.kind} | problem
        return problem

    def __str__(self) -> str:
        kind = f"[{self.kind}]" if self.kind else ""
        place = f"{self.where}: " if self.where else ""
        excerpt = f"\n{self.excerpt}" if self.excerpt else ""
        hint = f"\nhint: {self.hint}" if self.hint else ""
        return f"{self.severity}{kind}: {place}{self.what}{excerpt}{hint}"


def create_warning(where: str, what: str, hint: str = "", *, kind: str = "") -> Problem:
    """Create a problem that needs attention but does not stop the work."""
    return Problem(where=where, what=what, hint=hint, severity=Severity.WARNING, kind=kind)


def create_uncertain_warning(where: str, what: str, hint: str = "", *, kind: str = "") -> Problem:
    """Create a warning that ``check`` reports as a note.

    Use this only if imagegen cannot know whether the spec is wrong, or if a site may want it so.
    """
    return replace(create_warning(where, what, hint, kind=kind), is_uncertain=True)


def create_note(
    where: str, what: str, hint: str = "", *, summary: str = "", kind: str = ""
) -> Problem:
    """Create a problem that is only information."""
    return Problem(
        where=where, what=what, hint=hint, severity=Severity.NOTE, summary=summary, kind=kind
    )


def judge_for_seeds(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Return the problems as ``check`` and builds report them: those that block seeds are errors.

    A cluster may be running with a spec that only a newer check rejects. Such a problem is a
    warning everywhere else, so that an update of imagegen does not stop renewals or backups.
    """
    return tuple(
        replace(problem, severity=Severity.ERROR) if problem.blocks_seeds else problem
        for problem in problems
    )


def judge_for_check(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Return the problems as ``check`` reports them: uncertain warnings are notes."""
    return tuple(
        replace(problem, severity=Severity.NOTE) if problem.is_uncertain else problem
        for problem in problems
    )


def select_warnings(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Return the errors and warnings. Notes do not need attention."""
    return tuple(problem for problem in problems if problem.severity is not Severity.NOTE)


def merge_repeated(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Return one problem, with all places, for those that differ only in their place."""
    groups: dict[Problem, list[Problem]] = {}
    for problem in problems:
        what = _LIST_ENTRY.sub("", problem.what)
        groups.setdefault(replace(problem, where="", what=what, excerpt=""), []).append(problem)
    return tuple(_merge(group, shared.what) for shared, group in groups.items())


def _merge(group: list[Problem], what: str) -> Problem:
    if entries := [entry for item in group for entry in _LIST_ENTRY.findall(item.what)]:
        return replace(group[0], what=f"{', '.join(dict.fromkeys(entries))}: {what}")
    return replace(group[0], where=", ".join(dict.fromkeys(item.where for item in group)))


@frozen
class ResultWithProblems:
    """The result of a function that succeeded, with its warnings and notes in ``problems``."""

    problems: tuple[Problem, ...]

    @property
    def warnings(self) -> tuple[Problem, ...]:
        """Return the problems that need attention."""
        return select_warnings(self.problems)


class ImagegenError(Exception):
    """An expected problem. The command line prints it and exits with status 1."""

    def __init__(self, what: str, *, hint: str = "", where: str = "", kind: str = "") -> None:
        super().__init__(what)
        self.problems: tuple[Problem, ...] = (
            Problem(where=where, what=what, hint=hint, kind=kind),
        )

    def __str__(self) -> str:
        return "\n".join(map(str, self.problems))

    def __reduce__(self) -> tuple[object, ...]:
        # Errors of worker processes arrive pickled. Subclasses have different __init__
        # arguments, so the error is restored without calling __init__.
        return (copyreg.__newobj__, (type(self), *self.args), vars(self))  # type: ignore[attr-defined]


@contextmanager
def explain_os_errors(path: Path, action: str = "cannot read", hint: str = "") -> Iterator[None]:
    """Convert errors of the operating system to an ImagegenError."""
    try:
        yield
    except OSError as error:
        reason, where = error.strerror or type(error).__name__, str(error.filename or path)
        raise ImagegenError(f"{action}: {reason}", where=where, hint=hint) from None


class ProblemsError(ImagegenError):
    """Several problems that were found in one pass and are raised together."""

    def __init__(self, problems: Iterable[Problem]) -> None:
        collected = tuple(problems)
        super().__init__("; ".join(problem.what for problem in collected))
        self.problems = collected


def raise_errors(problems: Iterable[Problem]) -> None:
    """Raise :class:`ProblemsError` with all problems if at least one of them is an error."""
    collected = tuple(problems)
    if any(problem.severity is Severity.ERROR for problem in collected):
        raise ProblemsError(collected)


def soften_errors(problems: Iterable[Problem]) -> Iterator[Problem]:
    """Yield the problems, with a warning in place of each error."""
    for problem in problems:
        if problem.severity is Severity.ERROR:
            yield replace(problem, severity=Severity.WARNING)
        else:
            yield problem
