"""A built store with a simulated cluster."""

from __future__ import annotations

from pathlib import Path

from imagegen.output.build import build_cluster
from imagegen.output.load import load_spec
from imagegen.output.options import Options
from tests.conftest import NOW
from tests.live.builders import SPEC
from tests.live.simulated import Simulated, caller_for


class BuiltCluster:
    """The spec and the store of an operator, and the simulated cluster that was built there."""

    def __init__(self, folder: Path) -> None:
        self.path, self.pki = folder / "cluster.yaml", folder / "pki"
        self.path.write_text(SPEC)
        loaded = load_spec(self.path, now=NOW)
        built = build_cluster(loaded, Options(now=NOW, output=folder / "out", pki=self.pki))
        self.spec = loaded.spec
        self.cluster = Simulated(built.cluster)
        self.cluster.put(10)
        self.who = caller_for(self.cluster)
