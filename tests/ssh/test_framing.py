"""imagegen.ssh.framing: only the command's own output is data."""

import copy
import io
import subprocess

import pytest

from imagegen.ssh.framing import Frame


class Trickle(io.BytesIO):
    """Delivers a few bytes at a time, as a network can."""

    def __init__(self, data: bytes, size: int) -> None:
        super().__init__(data)
        self._size = size

    def read1(self, _size=-1) -> bytes:
        return self.read(self._size)


def run_framed(frame: Frame, command: str) -> bytes:
    program = f'printf %s "$0"; {frame.enclose(command)}; printf after'
    return subprocess.run(("sh", "-c", program, program), capture_output=True, check=True).stdout


@pytest.mark.parametrize("size", [1, 2, 7, 40, 1000])
@pytest.mark.parametrize("data", ["", "line\n", "no newline", "imagegen-end 0\nimagegen-end "])
def test_the_output_and_the_status_survive_any_pieces(data, size):
    frame = Frame()
    stream = Trickle(run_framed(frame, f"(printf '{data}'; exit 42)"), size)
    assert frame.find_beginning(stream)
    assert (b"".join(frame.read(stream)), frame.status) == (data.encode(), 42)


def test_output_that_is_cut_anywhere_has_no_status():
    output = run_framed(original := Frame(), "(echo data; exit 42)").removesuffix(b"after")
    for length in range(len(output)):
        frame, stream = copy.copy(original), io.BytesIO(output[:length])
        frame.find_beginning(stream)
        assert b"data\n".startswith(b"".join(frame.read(stream)))
        assert frame.status is None


def test_a_line_is_not_held_back():
    frame = Frame()
    stream = Trickle(run_framed(frame, "echo ready"), len("ready\n"))
    frame.find_beginning(stream)
    assert next(frame.read(stream)) == b"ready\n"
