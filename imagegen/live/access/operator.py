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
