"""The problems of one seed. They never quote a secret."""

from copy import copy
from enum import StrEnum
from functools import partialmethod
from typing import Any

import yaml

from imagegen.base.problems import Problem, Severity
from imagegen.inspection.seed.limited_yaml import format_scalar
from imagegen.specification.distributions import get_cloud_init_version
from imagegen.specification.yaml_nodes import format_position

#: Maximum number of problems of one seed.
PROBLEM_LIMIT = 200
_TEXT_LIMIT = 200

Mark = yaml.Mark | None


class SeedOutcome(StrEnum):
    """How much cloud-init uses of a seed, a document or a part of a document."""

    USED = "used"
    IN_PART = "used in part"
    DROPPED = "dropped"
    UNKNOWN = "not known"


def combine_outcomes(outcomes: set[SeedOutcome]) -> SeedOutcome:
    """Combine the outcomes of a document's parts into one outcome for the document."""
    if len(outcomes) < 2:
        return next(iter(outcomes), SeedOutcome.USED)
    return SeedOutcome.IN_PART if SeedOutcome.DROPPED in outcomes else SeedOutcome.UNKNOWN


class Findings:
    """The problems of a seed in the order of their discovery, and the resulting outcomes.

    Each instance reports on one document or part, or on the seed itself if ``name`` is empty.
    """

    def __init__(self, source: str, *, document: str = "", distribution: str | None = None) -> None:
        self._source = source
        #: The oldest version of cloud-init that may read the seed.
        self.cloud_init = get_cloud_init_version(distribution)
        #: The name of the document, if ``source`` is a single document.
        self._document = document
        self.name = ""
        self.problems: list[Problem] = []
        self._outcomes: dict[str, SeedOutcome] = {}

    def at(self, name: str) -> Findings:
        """Return the findings for a document or part, which also belong to the seed."""
        findings = copy(self)
        findings.name = name
        return findings

    @property
    def outcome(self) -> SeedOutcome:
        """Return the outcome of the document, part or seed."""
        return self._outcomes.get(self.name, SeedOutcome.USED)

    def add(self, severity: Severity, what: str, hint: str, mark: Mark = None) -> None:
        """Report a problem. After an error, cloud-init ignores the document, part or seed.

        A warning is for what cloud-init accepts, but the user probably did not intend; a note for
        what is a problem only for unusual images.
        """
        if severity is Severity.ERROR:
            self._outcomes[self.name] = SeedOutcome.DROPPED
        # A malicious document can have a fault in every other byte.
        if len(self.problems) < PROBLEM_LIMIT:
            where = f"/{self.name}" if self.name else ""
            if self._document and self.name.startswith(self._document):
                where = self.name.removeprefix(self._document)
            where = self._source + where
            if mark:
                where = format_position(mark, where)
            self.problems.append(Problem(where=where, what=what, hint=hint, severity=severity))

    add_error = partialmethod(add, Severity.ERROR)
    add_warning = partialmethod(add, Severity.WARNING)

    def add_seed_error(self, what: str, hint: str, mark: Mark = None) -> None:
        """Report why cloud-init ignores the whole seed because of this document."""
        self._outcomes[""] = SeedOutcome.DROPPED
        self.add_error(f"{what}: cloud-init ignores the whole seed", hint, mark)

    def add_unknown(self, what: str, hint: str, mark: Mark = None, *, seed: bool = False) -> None:
        """Report why the outcome of the document, or of the whole seed, is unknown."""
        self._outcomes.setdefault("" if seed else self.name, SeedOutcome.UNKNOWN)
        self.add_warning(what, hint, mark)


def sanitize_text(value: Any) -> str:
    """Make a value from a seed safe for a terminal: short, printable and on one line."""
    text = format_scalar(value)
    text = text if len(text) <= _TEXT_LIMIT else f"{text[:_TEXT_LIMIT]}..."
    return "".join(char if char.isprintable() else repr(char)[1:-1] for char in text)
