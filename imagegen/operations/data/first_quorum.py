"""Take the steps that a restored cluster needs as soon as it has a quorum."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Protocol

from imagegen.base.problems import ImagegenError, Problem
from imagegen.rollout.plan import RunWatch
from imagegen.rollout.runner import Rollout

#: Seconds for a majority to form the new cluster, before the remaining members are restored.
QUORUM_WAIT = 60


class QuorumStep(Protocol):
    """A correction of the restored data. It can be repeated."""

    def take(self) -> Iterable[Problem]:
        """Take the step, and return what the operator must still do. An error leaves it due."""

    def describe_failure(self, cause: Problem) -> Problem:
        """Return the error for a step that could not be taken."""


class FirstQuorum(RunWatch):
    """Takes its steps once a majority has the snapshot, because the others may be lost."""

    def __init__(self, rollout: Rollout, steps: Iterable[QuorumStep]) -> None:
        self._rollout, self._due = rollout, list(steps)
        self._restored: set[str] = set()
        self._problems: list[Problem] = []

    @property
    def has_majority(self) -> bool:
        """Tell whether enough members have the snapshot to serve it."""
        return 2 * len(self._restored) > len(self._rollout.hosts)

    def end_turn(self, name: str, remaining: Sequence[str]) -> None:  # noqa: ARG002 - inherited
        """Wait for the quorum, and take the steps. `finish` repeats those that fail."""
        self._restored.add(name)
        if self._due and self.has_majority:
            with suppress(ImagegenError):
                self._rollout.wait_until_healthy(name, QUORUM_WAIT)
                self._take_steps()

    def finish(self) -> list[Problem]:
        """Take the steps that are still due, and return the problems of all."""
        failures = self._take_steps()
        return [*self._problems, *failures]

    def _take_steps(self) -> list[Problem]:
        """Return the errors of the steps that stay due. One does not stop the others."""
        failures = []
        for step in tuple(self._due):
            try:
                self._problems += step.take()
            except ImagegenError as error:
                failures.append(step.describe_failure(error.problems[0]))
            else:
                self._due.remove(step)
        return failures
