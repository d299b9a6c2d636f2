"""Run imagegen's scripts on simulated machines, with the real code of `imagegen.on_member`.

That code keeps all its functions. Only what it imports from the standard library is replaced:
paths lead to the machine's disk, and programs, connections and the clock are the simulation's.
"""

import io
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from imagegen.on_member.scripts import (
    apply,
    member_list,
    preflight,
    report,
    restore,
    script,
    ssh_key_change,
    upgrade,
)
from tests.harness.simulation.etcd import Killed, Server
from tests.harness.simulation.logins import Logins
from tests.harness.simulation.machine import EndlessWait, SimulatedMachine
from tests.harness.simulation.member_network import Connection, TlsContext
from tests.harness.simulation.openssl import run_openssl

#: Each command by the name of its function, with the argument that its script accepts.
_COMMANDS = {
    "apply": (apply.apply, "restart"),
    "change_ssh_keys": (ssh_key_change.change_ssh_keys, ""),
    "check_restart": (preflight.check_restart, ""),
    "report_state": (report.report_state, ""),
    "restore_in_place": (restore.restore_in_place, ""),
    "update_member_list": (member_list.update_member_list, ""),
    "upgrade": (upgrade.upgrade, "back"),
}
_MODULES = [
    module for name, module in sys.modules.items() if name.startswith("imagegen.on_member.")
]


def run_script(
    machine: SimulatedMachine,
    path: Path,
    *arguments: str,
    environment: Mapping[str, str] = {},
    steps: int | None = None,
) -> subprocess.CompletedProcess[str]:
    """Copy a script's folder to a machine, and run the script there.

    With ``steps``, kill it after this many of its renames and calls of systemctl.
    """
    text, folder = path.read_text(), machine.server.locate("/run/imagegen")
    config = _move_paths(
        json.loads(text.partition("<<'END'\n")[2].partition("\nEND\n")[0]), machine
    )
    command, option = _COMMANDS[re.findall(r"sys\.exit\(run_script\((\w+)", text)[-1]]
    if release := config.get("install", {}).get("version"):
        machine.download(release)
    shutil.rmtree(folder, ignore_errors=True)
    shutil.copytree(path.parent, folder)
    (folder / "config.json").write_text(json.dumps(config))
    process, out, err = _Process(machine, environment, steps), io.StringIO(), io.StringIO()
    with process.replace_library() as patch, redirect_stdout(out), redirect_stderr(err):
        patch.setattr(sys, "argv", ["-", str(folder), *arguments])
        patch.setattr(script, "CONFIG_DESCRIPTOR", os.open(folder / "config.json", os.O_RDONLY))
        try:
            status = script.run_script(command, option)
        except Killed:
            status = -signal.SIGKILL
    shutil.rmtree(folder)
    outputs = (stream.getvalue().replace(str(machine.server.disk), "") for stream in (out, err))
    return subprocess.CompletedProcess((path, *arguments), status, *outputs)


def call_on[T](machine: SimulatedMachine, function: Callable[..., T], *arguments: object) -> T:
    """Call a function of the members' programs, as systemd would on a machine."""
    with _Process(machine, {}, None).replace_library():
        return function(*arguments)


def _move_paths(value: Any, machine: SimulatedMachine) -> Any:
    """Return a configuration whose paths are on the machine's disk."""
    if isinstance(value, dict):
        return {
            _move_paths(key, machine): item if key == "content" else _move_paths(item, machine)
            for key, item in value.items()
        }
    if isinstance(value, list):
        return [_move_paths(item, machine) for item in value]
    if isinstance(value, str) and value.startswith("/"):
        return str(machine.server.locate(value))
    return value


class _Replacement:
    """A module or a class with some other attributes."""

    def __init__(self, original: object, **attributes: object) -> None:
        self._original = original
        vars(self).update(attributes)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._original, name)


class _Paths(_Replacement):
    """Replaces the class Path, and creates paths on the disk of a server."""

    def __init__(self, server: Server) -> None:
        super().__init__(Path)
        self._server = server

    def __call__(self, *parts: str | Path) -> Path:
        self._latest = self._server.locate(Path(*parts))
        return self._latest

    def find_owner(self, _uid: int) -> SimpleNamespace:
        """Return the owner of the latest path. Really, the test's user owns all files."""
        is_key = "/etc/etcd/" in str(self._latest) and "key" in self._latest.name
        return SimpleNamespace(pw_name="etcd" if is_key else "root")


class _Process:
    """One run of a script: its view of the machine, and the steps until it is killed."""

    def __init__(
        self, machine: SimulatedMachine, environment: Mapping[str, str], steps: int | None
    ) -> None:
        self._machine, self._environment, self._steps = machine, dict(environment), steps
        #: Files that the script leaves open, such as locks. The kernel would close them.
        self._locks: list[int] = []

    @contextmanager
    def replace_library(self) -> Iterator[pytest.MonkeyPatch]:
        """Replace the imports of all modules, and their constant paths."""
        replacements, locate = self._create_replacements(), self._machine.server.locate
        with pytest.MonkeyPatch.context() as patch:
            for module in _MODULES:
                for name, value in tuple(vars(module).items()):
                    if name in replacements:
                        patch.setattr(module, name, replacements[name])
                    elif isinstance(value, Path):
                        patch.setattr(module, name, locate(value))
            # Only the check for root sees another user. Files still belong to the real one.
            patch.setattr(script, "os", _Replacement(replacements["os"], geteuid=lambda: 0))
            try:
                yield patch
            finally:
                for descriptor in self._locks:
                    os.close(descriptor)

    def _create_replacements(self) -> dict[str, Any]:
        etcd, server = self._machine.etcd, self._machine.server
        scratch = server.locate("/tmp")
        scratch.mkdir(exist_ok=True)
        paths = _Paths(server)
        return {
            "Path": paths,
            "TemporaryDirectory": partial(tempfile.TemporaryDirectory, dir=scratch),
            "HTTPSConnection": partial(Connection, etcd, server),
            "fcntl": SimpleNamespace(LOCK_EX=0, LOCK_NB=0, flock=self._lock),
            "os": _Replacement(
                os,
                environ=self._environment,
                uname=lambda: SimpleNamespace(nodename=server.name),
                statvfs=lambda _: SimpleNamespace(f_files=1 << 20, f_ffree=server.free_inodes),
                rename=partial(self._take_step, os.rename),
                **dict.fromkeys(("chown", "fchown", "fsync", "sync", "umask"), _ignore),
                **dict.fromkeys(("setegid", "seteuid", "setgroups"), _ignore),
            ),
            "pwd": SimpleNamespace(
                getpwall=lambda: list(Logins(server).read_accounts().values()),
                getpwnam=lambda name: Logins(server).read_accounts()[name],
                getpwuid=paths.find_owner,
            ),
            "shutil": _Replacement(
                shutil,
                copy=lambda source, target: shutil.copy(server.locate(source), target),
                which=lambda name, path="": (
                    None if path or name in server.lacks else f"/usr/bin/{name}"
                ),
                disk_usage=lambda _: SimpleNamespace(free=server.free_space),
            ),
            "signal": _Replacement(signal, signal=_ignore),
            "ssl": _Replacement(ssl, SSLContext=TlsContext),
            "subprocess": _Replacement(subprocess, run=self._run_program),
            "time": _Replacement(time, monotonic=lambda: etcd.time, sleep=etcd.pass_time),
        }

    def _lock(self, descriptor: int, _operation: int) -> None:
        self._locks.append(descriptor)

    def _take_step(self, step: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        if self._steps == 0:
            raise Killed
        if self._steps:
            self._steps -= 1
        result = step(*arguments, **options)
        self._machine.reconnect()
        return result

    def _run_program(
        self, command: Sequence[str], input: bytes = b"", timeout: float = 0, **_: object
    ) -> subprocess.CompletedProcess[Any]:
        if command[0] == "openssl":
            return subprocess.CompletedProcess(command, *run_openssl(input, *command[1:]))
        is_step = "systemctl" in " ".join(command) and "show" not in command
        run = partial(self._take_step, self._machine.run) if is_step else self._machine.run
        try:
            return subprocess.CompletedProcess(command, *run(*command))
        except EndlessWait:
            assert timeout, f"waits without end: {command}"
            raise subprocess.TimeoutExpired(command, timeout) from None


def _ignore(*_arguments: object, **_options: object) -> None:
    pass
