"""A pytest plugin that provides a simulated cluster whose members can run scripts."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.harness.simulation.cluster import SimulatedCluster
from tests.live.builders import SPEC

SETTINGS = "distribution: debian-13\nclients: [{name: app}]\n"


@pytest.fixture(scope="session")
def _simulated(tmp_path_factory: pytest.TempPathFactory) -> SimulatedCluster:
    folder, built = tmp_path_factory.mktemp("simulated"), datetime.now(UTC) - timedelta(days=1)
    cluster = SimulatedCluster(folder, SPEC + SETTINGS, now=built)
    cluster.etcd.put(10)
    return cluster.install_seeds()


@pytest.fixture
def simulated(_simulated: SimulatedCluster, tmp_path: Path) -> SimulatedCluster:
    """Return the healthy members a, b and c, built yesterday with the client "app". a leads."""
    return _simulated.copy_to(tmp_path / "simulated")
