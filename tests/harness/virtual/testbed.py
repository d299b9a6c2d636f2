"""Provide an image, a LAN with a package source, and a folder for builds."""

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from tests.harness.virtual.cluster import Figures, Software, VirtualCluster
from tests.harness.virtual.container import INTERFACE, Container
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
    """The environment of a scenario."""

    __test__ = False  # pytest collects classes with such a name

    image: Image
    network: Network
    source: WebServer
    work: Path
    has_vms: bool = False
    """Whether its clusters get virtual machines instead of containers."""
    found: set[Software] = field(default_factory=set)
    """What members have run."""
    first_boots: list[Figures] = field(default_factory=list)
    """The measurements for the report."""

    def example(self, members: int, **changes: object) -> dict[str, Any]:
        """Return the example's spec for these machines. Containers lack fixed MAC addresses."""
        spec = example(members, **changes)
        if not self.has_vms:
            for member in spec["members"]:
                del member["mac"]
                member["interface"] = INTERFACE
        return spec

    def build(self, name: str, spec: dict[str, Any], *flags: str) -> Path:
        """Build a spec like a user would; builds with the same name have the same keys."""
        folder = self.work / name
        folder.mkdir(exist_ok=True)
        # JSON is valid YAML, and its strings are unambiguous.
        (folder / "spec.yaml").write_text(json.dumps(spec))
        imagegen("build", "spec.yaml", "--force", *flags, cwd=folder)
        return folder / "out" / str(spec["cluster"])

    def cluster(self, output: Path, *, no_power_cut: str = "") -> VirtualCluster:
        """Create machines for the members of an output directory."""
        return VirtualCluster(self, output, no_power_cut)

    def container(
        self,
        documents: Path,
        files: Mapping[str, str] = {},
        original: Container | Path | None = None,
        data_disk: bool | Path = False,
    ) -> Container:
        """Create a container whose root disk has the seed in a member's folder.

        The disk is the image with additional ``files``, or a copy of the ``original``'s, which may
        be a saved disk. The data disk is blank, or a saved one.
        """
        machine = Container(self.work / "containers" / documents.name, self.image, self.network)
        if original:
            machine.load_disk(original)
        machine.add_files(files)
        machine.add_seed(documents)
        if isinstance(data_disk, Path):
            machine.attach_data_disk(data_disk)
        elif data_disk:
            machine.attach_blank_disk()
        return machine


@contextmanager
def open_testbed(image: Image, *, has_vms: bool) -> Iterator[Testbed]:
    """Yield a new network with the image's package source."""
    # The paths of pytest's folders are too long for sockets, and closed to other users.
    with tempfile.TemporaryDirectory(prefix="imagegen-boot-") as folder:
        work = Path(folder)
        with (
            Network(work) as network,
            WebServer(network, image.packages, work / "packages.log") as source,
        ):
            yield Testbed(image, network, source, work, has_vms)
