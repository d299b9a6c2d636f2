"""Run a command on a pseudo-terminal, and read what a person would see on the screen."""

import fcntl
import os
import pty
import select
import subprocess
import sys
import termios
import time
from pathlib import Path
from typing import Self

import pyte

from tests.conftest import ROOT

COLUMNS, LINES = 200, 200
PATIENCE = 120
#: Seconds in which a progress display, which is drawn four times a second, would erase a question.
REDRAW = 0.6


class Terminal:
    """A shell command with a terminal of its own, in which ``imagegen`` is this checkout's."""

    def __init__(self, command: str, cwd: Path) -> None:
        self._leader, follower = pty.openpty()
        termios.tcsetwinsize(follower, (LINES, COLUMNS))
        self._screen = pyte.Screen(COLUMNS, LINES)
        self._stream = pyte.ByteStream(self._screen)
        variables = {"TERM": "xterm", "COLUMNS": str(COLUMNS), "PYTHONPATH": str(ROOT)}
        self._process = subprocess.Popen(
            ("sh", "-c", f'imagegen() {{ "$0" -m imagegen "$@"; }}; {command}', sys.executable),
            cwd=cwd, env=os.environ | variables, stdin=follower, stdout=follower, stderr=follower,
            start_new_session=True, preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
        )  # fmt: skip
        os.close(follower)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._leader)  # this hangs up
        self._process.wait(PATIENCE)

    @property
    def text(self) -> str:
        return "\n".join(map(str.rstrip, self._screen.display)).rstrip()

    @property
    def _cursor_line(self) -> str:
        return self._screen.display[self._screen.cursor.y]

    def _read(self, seconds: float) -> bool:
        """Show the output of some seconds. Return False if the command has ended."""
        deadline = time.monotonic() + seconds
        while select.select([self._leader], [], [], max(0, deadline - time.monotonic()))[0]:
            try:
                data = os.read(self._leader, 65536)
            except OSError:
                data = b""
            if not data:
                return False
            self._stream.feed(data)
        return True

    def answer(self, question: str, typed: str) -> str:
        """Wait for a question, check that it stays at the cursor, and type a line.

        Return the screen as it was before the answer.
        """
        deadline = time.monotonic() + PATIENCE
        while True:
            assert self._read(0.1), self.text
            assert time.monotonic() < deadline, self.text
            if question in self._cursor_line:
                break
        self._read(REDRAW)
        assert question in self._cursor_line, self.text
        shown = self.text
        os.write(self._leader, f"{typed}\n".encode())
        select.select([self._leader], [], [], PATIENCE)  # the cursor leaves the question
        return shown

    def finish(self, status: int = 0) -> str:
        """Wait for the end of the command, which must not ask again. Return the screen."""
        assert not self._read(PATIENCE), self.text
        assert self._process.wait(PATIENCE) == status, self.text
        return self.text
