"""The one owner of the terminal. Displays that redraw themselves give way to every question."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import typer
from rich.live import Live

from imagegen.base.problems import Problem
from imagegen.cli.display.output import print_problems
from imagegen.cli.display.terminal import escape_controls


class Screen:
    """The operator's terminal, if there is one."""

    def __init__(self) -> None:
        self._display: Live | None = None

    @contextmanager
    def show(self, display: Live) -> Iterator[Live]:
        """Show lines that are updated in place."""
        with display as self._display:
            try:
                yield display
            finally:
                self._display = None

    def can_answer(self) -> bool:
        """Tell whether a person can answer a question."""
        return sys.stdin.isatty()

    @contextmanager
    def lend_terminal(self) -> Iterator[None]:
        """Erase the display for a question, and draw it again below the answer."""
        sys.stdout.flush()
        if not (display := self._display):
            yield
            return
        content, was_transient = display.get_renderable(), display.transient
        # When a display starts again, rich erases as many lines as it had. So leave only one.
        display.update(" ")
        display.transient = True
        display.stop()
        try:
            yield
        finally:
            display.transient = was_transient
            display.update(content)
            display.start(refresh=True)

    def ask_secret(self, prompt: str) -> bytes | None:
        """Ask without showing the answer. Return None without a terminal."""
        if not self.can_answer():
            return None
        with self.lend_terminal():
            return os.fsencode(typer.prompt(escape_controls(prompt), hide_input=True, err=True))

    def warn(self, problem: Problem) -> None:
        """Print a problem above the display."""
        with self.lend_terminal():
            print_problems([problem])


SCREEN = Screen()
