"""Provide an image, a LAN with a package source, and a folder for builds."""

import json
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from tests.harness.virtual.cluster import Software, VirtualCluster
from tests.harness.virtual.host import BootError
from tests.harness.virtual.image import Image
from tests.harness.virtual.network import Network, WebServer

EXAMPLE = Path(__file__).parents[3] / "examples/icc-etcd.yaml"


def example(members: int, **changes: object) -> dict[str, Any]:
    """Return the example's spec with some of its members and with changed settings."""
    spec: dict[str, Any] = yaml.safe_load(EXAMPLE.read_text())
    spec["members"] = spec["members"][:members]
    return spec | changes


def imagegen(*argv: str, cwd: Path | None = None) -> None:
    """Run imagegen."""
    command = (sys.executable, "-m", "imagegen", *argv)
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=180)
    if done.returncode:
        raise BootError(f"imagegen {' '.join(argv)}: exit {done.returncode}\n{done.stderr}")


@dataclass(frozen=True)
class Testbed:
    """The environment of a trial."""

    image: Image
    network: Network
    source: WebServer
    work: Path
    found: set[Software] = field(default_factory=set)
    """What members have run, since whoever reports it last looked."""

    def build(self, name: str, spec: dict[str, Any], *flags: str) -> Path:
        """Build a spec like a user would; builds with the same name have the same keys."""
        folder = self.work / name
        folder.mkdir(exist_ok=True)
        # JSON is valid YAML, and its strings are unambiguous.
        (folder / "spec.yaml").write_text(json.dumps(spec))
        imagegen("build", "spec.yaml", "--force", *flags, cwd=folder)
        return folder / "out" / str(spec["cluster"])

    def cluster(self, output: Path) -> VirtualCluster:
        """Create machines for the members of an output directory."""
        taken = len(list(self.work.glob("machines-*")))
        directory = self.work / f"machines-{output.parent.parent.name}-{taken}"
        return VirtualCluster(output, self.image, self.network, directory, self.found)
