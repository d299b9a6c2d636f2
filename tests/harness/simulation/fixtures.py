"""A pytest plugin that provides a simulated cluster whose members can run scripts."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.harness.simulation.calendar import Calendar
from tests.harness.simulation.cluster import SimulatedCluster
from tests.harness.simulation.etcd import is_trusted
from tests.health.builders import SPEC
from tests.helpers.releases import install_section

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


@pytest.fixture(scope="session")
def _authenticated(tmp_path_factory: pytest.TempPathFactory) -> SimulatedCluster:
    folder, built = tmp_path_factory.mktemp("authenticated"), datetime.now(UTC) - timedelta(days=1)
    clients = "clients: [{name: app, access: root}, {name: web, password: true}]\n"
    spec = f"{SPEC}{install_section('3.6.18')}\nauthentication: true\n{clients}"
    cluster = SimulatedCluster(folder, spec, now=built, version="3.6.18").install_seeds()
    cluster.etcd.put(10)
    cluster.imagegen("auth", "apply", "cluster.yaml", "--yes")
    return cluster


@pytest.fixture
def authenticated(_authenticated: SimulatedCluster, tmp_path: Path) -> SimulatedCluster:
    """Return such members with authentication. "app" has the role root, and "web" a password."""
    return _authenticated.copy_to(tmp_path / "authenticated")


@pytest.fixture
def calendar(monkeypatch: pytest.MonkeyPatch) -> Iterator[Calendar]:
    yield Calendar(monkeypatch)
    is_trusted.cache_clear()
