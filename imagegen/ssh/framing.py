"""Tell the output of a remote command from what the login prints around it.

A shell's startup files, sudo and a forced command can print anything to both streams, before and
after the command. So each command prints a mark before and after its output, and only the bytes in
between are data.
"""

import secrets
from collections.abc import Iterator
from io import BufferedIOBase

_PIECE_SIZE = 2**20


class Frame:
    """The marks around the standard output of one command. They are random, so no data has them."""

    def __init__(self) -> None:
        self._token = secrets.token_hex(12)
        #: What the login has printed before the command.
        self.preamble = b""
        #: The command's exit status, once all of its output has been read.
        self.status: int | None = None

    def enclose(self, command: str) -> str:
        """Return a shell program that runs one command between the marks."""
        # sudo or a login may print the program itself. With the quotes, that text is not a mark.
        begin, end = (f'echo imagegen-{name} "{self._token}"' for name in ("begin", "end"))
        return f"{begin}; {command}; {end} $?"

    def find_beginning(self, stream: BufferedIOBase) -> bool:
        """Skip the login's output, and tell whether the command has started."""
        mark = f"imagegen-begin {self._token}".encode()
        for line in stream:
            if mark in line:
                return True
            self.preamble += line
        return False

    def read(self, stream: BufferedIOBase) -> Iterator[bytes]:
        """Yield the command's output as it arrives. Call :meth:`find_beginning` first."""
        mark = f"imagegen-end {self._token} ".encode()
        held = b""
        while piece := stream.read1(_PIECE_SIZE):
            output, has_ended, rest = (held + piece).partition(mark)
            if has_ended:
                yield output
                self.status = _read_status(rest, stream)
                return
            output, held = _split_before_partial_mark(output, mark)
            yield output


def _split_before_partial_mark(data: bytes, mark: bytes) -> tuple[bytes, bytes]:
    """Separate the end of the data if the next bytes could complete it to a mark."""
    for length in range(len(mark) - 1, 0, -1):
        if data.endswith(mark[:length]):
            return data[:-length], data[-length:]
    return data, b""


def _read_status(rest: bytes, stream: BufferedIOBase) -> int | None:
    """Return the number after the last mark; None if its line is incomplete."""
    if b"\n" not in rest:
        rest += stream.readline()
    number, is_complete, _ = rest.partition(b"\n")
    return int(number) if is_complete and number.strip().isdigit() else None
