"""Run the platforms' clients and QEMU without a network."""

import os
import subprocess
import sys
from pathlib import Path

from tests.conftest import ROOT, require_namespace, require_program

NAMESPACE = ("--map-root-user", "--net")


def run_isolated(folder: Path, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a command in a network namespace of its own."""
    require_namespace(*NAMESPACE)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin:/sbin"
    environment = {"PATH": path, "PYTHONPATH": str(ROOT), "HOME": str(folder), **variables}
    return subprocess.run(
        ("unshare", *NAMESPACE, *command), cwd=folder, env=environment,
        stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=900,
    )  # fmt: skip


def isolate_with_route(*command: str | Path) -> tuple[str | Path, ...]:
    """Wrap a command in a network namespace with a default route, which multicast needs."""
    require_namespace(*NAMESPACE)
    require_program("ip")
    add_route = 'ip link set lo up && ip route add default dev lo && exec "$@"'
    return ("unshare", *NAMESPACE, "sh", "-c", add_route, "sh", *command)


def interrupt_after_first_line(command: str) -> str:
    """Return a line for bash that kills a command as soon as it has printed something."""
    return f"read -r _ < <(exec {command}); kill -KILL $!"
