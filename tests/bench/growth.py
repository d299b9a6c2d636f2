"""Measure how a build grows with each list in a spec: ``python -m tests.bench.growth [LIST...]``.

Each list is built with N and with ten times N entries, which is near the limits of a spec. The
figures are processor time and peak memory beyond those of a spec without the list, so a build that
grows in proportion needs about ten times as much.
"""

import json
import os
import sys
import tempfile
import traceback
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import imagegen

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f"
FIRST = IPv4Address("10.1.0.1")
ROUNDS = 2

#: For each list: N, its path in the spec, and a function that returns an entry.
LISTS: Mapping[str, tuple[int, str, Callable[[int], Any]]] = {
    "files": (500, "extra_user_data.write_files", lambda n: {"path": f"/a/{n}", "content": "a"}),
    "file bytes": (
        10,
        "extra_user_data.write_files",
        lambda n: {"path": f"/a/{n}", "content": "a line\n" * 2000},
    ),
    "commands": (1500, "extra_user_data.runcmd", lambda n: f"echo 'a' > /a/{n}"),
    "packages": (1500, "install.extra_packages", lambda n: f"package-{n}"),
    "users": (
        250,
        "users",
        lambda n: {"name": f"u{n}", "groups": [f"g{n}"], "ssh_authorized_keys": [KEY]},
    ),
    "ssh keys": (1500, "ssh_authorized_keys", lambda n: f"{KEY} {n}"),
    "hosts": (400, "hosts", lambda n: {"address": str(FIRST + n), "names": [f"h{n}"]}),
    "routes": (500, "network.routes", lambda n: {"to": f"{FIRST + n}/32", "via": "10.0.0.254"}),
    "clients": (50, "clients", lambda n: {"name": f"client-{n}"}),
}


def compose_spec(path: str = "", entries: object = None) -> dict[str, Any]:
    """Return the spec of three members, with a list at a path."""
    spec: dict[str, Any] = {
        "cluster": "c",
        "members": [{"name": f"m{n}", "address": f"10.0.0.{n}"} for n in (1, 2, 3)],
        "network": {"prefix": 24, "dns": ["10.0.0.254"]},
    }
    section, _, key = path.rpartition(".")
    if key:
        (spec.setdefault(section, {}) if section else spec)[key] = entries
    return spec


def build(text: str) -> None:
    """Build a spec in a temporary directory."""
    now = datetime.now(UTC)
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "c.yaml")
        path.write_text(text)
        options = imagegen.Options(now=now, output=Path(folder, "out"), pki=Path(folder, "pki"))
        imagegen.build_cluster(imagegen.load_spec(path, now=now), options)


def measure(spec: Mapping[str, Any]) -> tuple[float, float]:
    """Return the least processor time in seconds and peak memory in MiB of several builds."""
    text, usages = json.dumps(spec), []
    for _ in range(ROUNDS):
        if not (child := os.fork()):
            try:
                build(text)
            except BaseException:
                traceback.print_exc()
                os._exit(1)
            os._exit(0)
        _, status, usage = os.wait4(child, 0)
        if status:
            sys.exit("a build failed")
        usages.append((usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024))
    return min(seconds for seconds, _ in usages), min(mib for _, mib in usages)


def main() -> None:
    """Print a table with a row for each list."""
    build(json.dumps(compose_spec()))  # imports all modules before the forks
    print("| list | N | s for N | s for 10 N | ratio | MiB for N | MiB for 10 N |")
    print("|---|---|---|---|---|---|---|")
    for name in sys.argv[1:] or LISTS:
        count, path, create = LISTS[name]
        base_seconds, base_mib = measure(compose_spec())
        costs = [measure(compose_spec(path, [*map(create, range(n))])) for n in (count, 10 * count)]
        small, large = (seconds - base_seconds for seconds, _ in costs)
        memory = " | ".join(f"{mib - base_mib:.0f}" for _, mib in costs)
        times = f"{small:.2f} | {large:.2f} | {large / max(small, 0.001):.0f}"
        print(f"| {name} | {count} | {times} | {memory} |", flush=True)


if __name__ == "__main__":
    main()
