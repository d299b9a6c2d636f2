"""All commands agree whether a store is old."""

import pytest

from tests.harness.simulation.operator import APPLY, QUOTA, SSH
from tests.helpers.command import append


@pytest.mark.slow
def test_a_job_that_applied_the_same_spec_does_not_make_the_store_old(authenticated, tmp_path):
    append(authenticated.path, QUOTA)
    authenticated.share_with(tmp_path / "job").imagegen(*APPLY, *SSH)
    for command in ("status", "diff", "auth rotate cluster.yaml web", "apply --yes"):
        assert "out of date" not in authenticated.imagegen(*command.split(), "--ssh"), command
