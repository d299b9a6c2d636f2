"""A command that cannot write its scripts leaves the store as it is."""

import pytest

from tests.conftest import NOW
from tests.harness.simulation.cluster import SimulatedCluster
from tests.helpers.command import Run, tree


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "command", ["renew", "revoke --client client", "rotate-ca --peer --offline"]
)
def test_the_store_does_not_change(command, tmp_path):
    built = SimulatedCluster(tmp_path)
    (tmp_path / "file").touch()
    before = tree(built.pki)
    options = ("--directory", "file/scripts", "--now", NOW.isoformat())
    result = Run("certs", *command.split(), built.path, *options, cwd=tmp_path)
    assert (result.status, "file" in result.err) == (1, True), result.err
    assert tree(built.pki) == before
