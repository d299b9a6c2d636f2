"""Measure how commands grow with their input: ``python -m tests.bench.commands [INPUT...]``.

Each command runs in its own process, with N and with ten times N of one input. The figures are
processor time and peak memory. They include the start of Python, which hides small costs. So also
try larger inputs after a change, with ``--times 10 clients``.
"""

import argparse
import base64
import json
import os
import random
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from imagegen.store.store import Store

from .__main__ import ENVIRONMENT, IMAGEGEN
from .growth import compose_spec

#: Stands for a program that calls this function.
BUILD_SEEDS = "build_seeds"
_PROGRAM = "import imagegen; imagegen.build_seeds('c.yaml')"


class Input(NamedTuple):
    """Something that users have more or less of."""

    count: int
    #: Writes the specs for a number into a folder.
    create: Callable[[Path, int], None]
    #: They follow a build, and each starts with its own copy of the folder.
    commands: tuple[str, ...]


def _write_spec(folder: Path, path: str = "", entries: object = None, **settings: Any) -> None:
    spec = compose_spec(path, entries) | {"ssh": {"user": "debian"}} | settings
    (folder / f"{spec['cluster']}.yaml").write_text(json.dumps(spec))


def _list_members(count: int, network: int = 0) -> list[dict[str, str]]:
    return [{"name": f"m{n}", "address": f"10.0.{network}.{n + 1}"} for n in range(count)]


def _create_members(folder: Path, count: int) -> None:
    _write_spec(folder, "members", _list_members(count))


def _create_clients(folder: Path, count: int) -> None:
    _write_spec(folder, "clients", [{"name": f"c{n}"} for n in range(count)])


def _create_revocations(folder: Path, count: int) -> None:
    _create_clients(folder, count + 1)
    _run(folder, "build c.yaml")
    _create_clients(folder, 1)
    _run(
        folder, f"certs revoke c.yaml --yes {' '.join(f'--client c{n + 1}' for n in range(count))}"
    )


def _create_generations(folder: Path, count: int) -> None:
    _create_clients(folder, 1)
    _run(folder, "build c.yaml")
    store = Store(folder / "pki", "c")
    with store.lock():
        stored = store.load_existing()
        for _ in range(count - 1):
            store.replace(stored.record, stored.pki)
    _run(folder, "store backup saved.tar.gz")


def _create_base64(folder: Path, kilobytes: int) -> None:
    content = base64.b64encode(random.Random(1).randbytes(750 * kilobytes)).decode()
    site = {
        "runcmd": ["ufw allow 2379,2380/tcp", "ufw enable"],
        "write_files": [{"path": "/opt/a", "encoding": "b64", "content": f"/ufw/AAA{content}"}],
    }
    (folder / "site.yaml").write_text(json.dumps(site))
    _write_spec(folder, "extra_user_data", ["site.yaml"])


def _create_script(folder: Path, lines: int) -> None:
    commands = "".join(f"test -d /srv/{n} || mkdir '/srv/{n}'\n" for n in range(lines))
    (folder / "site.sh").write_text(f"#!/bin/sh\n{commands}")
    _write_spec(folder, "extra_user_data", ["site.sh"])


def _create_rules(folder: Path, count: int) -> None:
    sources = (f"10.{n // 250}.{n % 250}.0/24" for n in range(count))
    rules = [f"ufw allow proto tcp from {source} to any port 2379,2380" for source in sources]
    _write_spec(folder, "extra_user_data.runcmd", [*rules, "ufw enable"])


def _create_clusters(folder: Path, count: int) -> None:
    for n in range(count):
        _write_spec(folder, "members", _list_members(3, n), cluster=f"c{n or ''}")


_BUILD, _REVOKE = (
    "build c*.yaml --output new --pki new-pki",
    "certs revoke c.yaml --client c0 --yes",
)
INPUTS = {
    "members": Input(5, _create_members, (_BUILD, "check out", "apply c.yaml", BUILD_SEEDS)),
    "clients": Input(30, _create_clients, (_BUILD, _REVOKE, "certs list c.yaml --within 2000")),
    "revocations": Input(100, _create_revocations, (_REVOKE, "build c.yaml --target ec2 --force")),
    "generations": Input(
        20,
        _create_generations,
        (
            *("store history c.yaml", "certs renew c.yaml", "store backup new.tar.gz"),
            "store restore saved.tar.gz --pki new-pki",
        ),
    ),
    "KB of base64": Input(100, _create_base64, (_BUILD, "inspect out/c/members/m1/seed.iso")),
    "lines of a script": Input(300, _create_script, (_BUILD,)),
    "ufw rules": Input(30, _create_rules, ("check c.yaml",)),
    "clusters": Input(4, _create_clusters, (_BUILD, "check *.yaml")),
}


def _run(folder: Path, command: str) -> tuple[float, float]:
    """Return the processor time in seconds, and the peak memory in MiB."""
    words = (sys.executable, "-c", _PROGRAM) if command == BUILD_SEEDS else IMAGEGEN
    script = f"exec {shlex.join(words)} {command}"
    with tempfile.TemporaryFile("w+") as log:
        shell = subprocess.Popen(
            ("sh", "-c", script), cwd=folder, env=ENVIRONMENT, stdout=log, stderr=log
        )
        _, status, usage = os.wait4(shell.pid, 0)
        shell.returncode = os.waitstatus_to_exitcode(status)
        if shell.returncode and "--within" not in command:  # expiring certificates give status 1
            log.seek(0)
            sys.exit(f"{command}: {log.read()}")
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024


def measure(kind: Input, count: int) -> list[tuple[float, float]]:
    """Return the cost of each command with this much of an input: the better of two runs."""
    with tempfile.TemporaryDirectory() as top:
        (original := Path(top, "original")).mkdir()
        kind.create(original, count)
        _run(original, "build c*.yaml --force")

        def run_in_copy(command: str) -> tuple[float, float]:
            with tempfile.TemporaryDirectory(dir=top) as copy:
                shutil.copytree(original, copy, symlinks=True, dirs_exist_ok=True)
                return _run(Path(copy), command)

        return [min(run_in_copy(command), run_in_copy(command)) for command in kind.commands]


def main() -> None:
    """Print a table with a row for each input and command."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.commands")
    parser.add_argument("inputs", nargs="*", choices=INPUTS, metavar="INPUT")
    parser.add_argument("--times", type=int, default=1, help="multiply each N by this")
    arguments = parser.parse_args()
    print("| input | N | command | s for N | s for 10 N | MiB for 10 N |")
    print("|---|---|---|---|---|---|")
    for name in arguments.inputs or INPUTS:
        kind = INPUTS[name]
        count = kind.count * arguments.times
        costs = (measure(kind, count), measure(kind, 10 * count))
        for command, (small, _), (large, mib) in zip(kind.commands, *costs, strict=True):
            words = " ".join(word for word in command.split()[:2] if "." not in word)
            figures = f"{small:.1f} | {large:.1f} | {mib:.0f}"
            print(f"| {name} | {count} | `{words}` | {figures} |", flush=True)


if __name__ == "__main__":
    main()
