"""Run the platforms' clients without a network."""

import os
import subprocess
import sys
from pathlib import Path

from tests.conftest import ROOT, require_namespace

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
