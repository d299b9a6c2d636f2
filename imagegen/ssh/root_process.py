"""Run one shell program as root over SSH, and read only that program's output."""

import os
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import suppress
from io import BufferedReader
from typing import Self, cast

from imagegen.ssh.framing import Frame
from imagegen.ssh.processes import stop_process
from imagegen.ssh.ssh_connection import SshConnection
from imagegen.ssh.sudo import compose_root_command

#: sudo with `log_output` drops the output that it has not passed on when its program ends. So the
#: program waits until imagegen has read everything, and closes the input.
_AWAIT_RECEIPT = "timeout 10 cat >/dev/null || :"


class RootProcess:
    """A running program. The frame is inside sudo, whose warnings are the login's output too.

    The program's errors are part of its output, unless it ``sends_file``. Such a program does not
    get any input.
    """

    def __init__(
        self,
        connection: SshConnection,
        program: str,
        password: bytes | None,
        *,
        sends_file: bool = False,
    ) -> None:
        self._frame = Frame()
        if sends_file:
            self._script = f"{self._frame.enclose(f'( {program})')}; {_AWAIT_RECEIPT}"
        else:
            self._script = self._frame.enclose(f"( {program}\n) 2>&1")
        command, first_input = compose_root_command(self._script, password)
        # A pipe would block the login once it is full.
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - `stop` closes it
        self._ssh = subprocess.Popen(
            (*connection.compose_command(), command),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
        )
        assert self._ssh.stdin  # tells mypy that this is a pipe
        self._input, self._output = self._ssh.stdin, cast(BufferedReader, self._ssh.stdout)
        self.has_started = False
        self.send(first_input)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def is_running(self) -> bool:
        """Tell whether ssh has not exited."""
        return self._ssh.poll() is None

    @property
    def status(self) -> int | None:
        """Return the program's exit status; None unless all of its output has arrived."""
        return self._frame.status

    def send(self, data: bytes) -> bool:
        """Write a few bytes to the program's input, and tell whether that is still open."""
        with suppress(OSError, ValueError):
            os.write(self._input.fileno(), data)
            return True
        return False

    def send_all(self, pieces: Iterable[bytes]) -> None:
        """Write the rest of the program's input, and close it."""
        with suppress(BrokenPipeError), self._input:
            self._input.writelines(pieces)

    def await_start(self) -> None:
        """Wait until the login has started the program, or has ended."""
        self.has_started = self._frame.find_beginning(self._output)

    def read(self) -> Iterator[bytes]:
        """Yield the program's output in pieces. Call :meth:`await_start` first."""
        return self._frame.read(self._output)

    def read_lines(self) -> Iterator[str]:
        """Yield the lines of the program's output, without control characters."""
        rest = b""
        for piece in self.read():
            *lines, rest = (rest + piece).split(b"\n")
            yield from map(_decode_line, lines)
        if rest:
            yield _decode_line(rest)

    def finish(self) -> int:
        """Let the login end, and return the exit status of ssh."""
        self._input.close()
        self._output.read()
        return self._ssh.wait()

    def read_errors(self) -> str:
        """Return what ssh, sudo and the login have written to standard error."""
        self._errors.seek(0)
        return self._decode_message(self._errors.read())

    def read_preamble(self) -> str:
        """Return the login's standard output. If a login alters the marks, this contains data."""
        return self._decode_message(self._frame.preamble)

    def _decode_message(self, message: bytes) -> str:
        # A refusal of sudo can quote the script.
        return message.decode(errors="replace").replace(self._script, "...")

    def stop(self) -> None:
        """End ssh, if it is still running."""
        stop_process(self._ssh)
        self._errors.close()


def _decode_line(line: bytes) -> str:
    return "".join(filter(str.isprintable, line.decode(errors="replace")))
