"""Run a script whose programs are functions of the test."""

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import chdir, suppress
from pathlib import Path

#: Gets a program's arguments, and returns its exit status and its output.
Program = Callable[..., tuple[int, str]]
_CLIENT = """
import json, os, socket, sys
with socket.socket(socket.AF_UNIX) as connection:
    os.chdir(os.path.dirname(sys.argv[1]))  # the path of a socket must be short
    connection.connect("socket")
    connection.sendall(json.dumps([os.path.basename(sys.argv[1]), *sys.argv[2:]]).encode() + b"\\n")
    status, output = json.load(connection.makefile())
print(output, end="")
sys.exit(status)
"""


class Kill(BaseException):
    """A program raises this to kill the script with all its processes."""


def run_with_programs(
    command: Sequence[str | Path], programs: Mapping[str, Program], folder: Path, **variables: str
) -> subprocess.CompletedProcess[str]:
    """Run a command in a folder, without a terminal. Its output includes its errors."""
    with (
        tempfile.TemporaryDirectory(dir=folder.parent) as name,
        socket.socket(socket.AF_UNIX) as server,
        tempfile.TemporaryFile("w+", dir=name) as log,
    ):
        _install(Path(name), programs, server)
        environment = os.environ | variables
        process = subprocess.Popen(
            command, cwd=folder, env=environment | {"PATH": f"{name}:{environment['PATH']}"},
            stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True,
        )  # fmt: skip
        try:
            while process.poll() is None:
                _answer(server, programs, process)
        finally:
            _kill(process)
        log.seek(0)
        return subprocess.CompletedProcess(command, process.wait(), log.read())


def _install(folder: Path, programs: Mapping[str, Program], server: socket.socket) -> None:
    (folder / "client.py").write_text(_CLIENT)
    for name in programs:
        (folder / name).write_text(
            f'#!/bin/sh\nexec "{sys.executable}" -IS "${{0%/*}}/client.py" "$0" "$@"\n'
        )
        (folder / name).chmod(0o755)
    with chdir(folder):
        server.bind("socket")
    server.listen()
    server.settimeout(0.05)


def _answer(server: socket.socket, programs: Mapping[str, Program], process) -> None:
    try:
        connection, _ = server.accept()
    except TimeoutError:
        return
    with connection, connection.makefile() as request:
        name, *arguments = json.loads(request.readline())
        try:
            connection.sendall(json.dumps(programs[name](*arguments)).encode())
        except Kill:
            _kill(process)  # before the script sees that the connection has ended


def _kill(process: subprocess.Popen) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
