"""`status --fail-on` turns chosen warnings into an exit status."""

import json

from tests.harness.simulation.operator import STATUS, add_backups
from tests.helpers.kinds import list_kinds


def test_only_kinds_that_can_be_warnings_can_be_named(simulated):
    simulated.imagegen(*STATUS, "--fail-on", "clock-skew,old-store,slow-disk")
    for kind in ("link", "ca-rotation"):
        assert f"'{kind}'" in simulated.imagegen(*STATUS, "--fail-on", kind, status=2)


def test_only_the_named_warnings_fail(simulated):
    simulated.imagegen(*STATUS, "--ssh", "--fail-on", "backup,disk-full")
    simulated["b"].server.free_space = 1 << 20
    simulated.imagegen(*STATUS, "--ssh")
    simulated.imagegen(*STATUS, "--ssh", "--fail-on", "backup")
    simulated.imagegen(*STATUS, "--ssh", "--fail-on", "disk-full", "--fail-on", "lag", status=1)
    done = simulated.try_imagegen(*STATUS, "--ssh", "--json", "--fail-on", "backup,disk-full")
    assert (done.returncode, json.loads(done.stdout)["healthy"]) == (1, True)


def test_a_misspelt_kind_is_wrong_usage(simulated):
    assert "'backups'" in simulated.imagegen(*STATUS, "--fail-on", "lag,backups", status=2)


def test_what_was_not_checked_does_not_pass(simulated, monkeypatch):
    assert "fail-on" in list_kinds(simulated.imagegen(*STATUS, "--fail-on", "disk-full", status=1))
    add_backups(simulated)
    monkeypatch.setenv("PATH", "")  # without restic
    simulated.imagegen(*STATUS, "--fail-on", "lag")
    simulated.imagegen(*STATUS, "--fail-on", "backup", status=1)
