"""The person who runs a command, as far as connections need one."""

from contextlib import AbstractContextManager
from typing import Protocol

from imagegen.base.problems import Problem


class Operator(Protocol):
    """Reads warnings, and answers questions if there is a terminal."""

    def can_answer(self) -> bool:
        """Tell whether there is a terminal."""

    def lend_terminal(self) -> AbstractContextManager[None]:
        """Leave the terminal to another program, which asks a question."""

    def ask_secret(self, prompt: str) -> bytes | None:
        """Ask without showing the answer. Return None without a terminal."""

    def warn(self, problem: Problem) -> None:
        """Show a problem that does not stop the command."""


class MutingOperator:
    """Passes everything on to an operator, until it is muted."""

    def __init__(self, operator: Operator) -> None:
        self._operator = operator
        #: Whether questions remain unanswered, and warnings are left to the caller.
        self.is_muted = False

    def can_answer(self) -> bool:
        """Tell whether a question may be asked."""
        return not self.is_muted and self._operator.can_answer()

    def lend_terminal(self) -> AbstractContextManager[None]:
        """Leave the terminal to another program."""
        return self._operator.lend_terminal()

    def ask_secret(self, prompt: str) -> bytes | None:
        """Ask without showing the answer, if that is allowed."""
        return None if self.is_muted else self._operator.ask_secret(prompt)

    def warn(self, problem: Problem) -> None:
        """Show a problem, if that is allowed."""
        if not self.is_muted:
            self._operator.warn(problem)
