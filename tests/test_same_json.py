"""Each documented Python function returns the document that its command prints with --json."""

import json
from datetime import UTC, datetime
from functools import partial
from unittest.mock import ANY

import pytest

import imagegen
from tests.harness.simulation.operator import QUOTA, add_backups
from tests.helpers.command import append
from tests.helpers.releases import install_section


def run_for_json(cluster, *command: str) -> object:
    return json.loads(cluster.try_imagegen(*command, "--json").stdout)


def normalize(cluster, document: object) -> object:
    """Make paths relative, as they are for the command."""
    return json.loads(json.dumps(document).replace(f"{cluster.folder}/", ""))


def test_compare(simulated):
    append(simulated.path, QUOTA)
    document = imagegen.compare(simulated.loaded, simulated.options).to_json()
    assert document["changes"]
    assert normalize(simulated, document) == run_for_json(simulated, "diff", "cluster.yaml")


@pytest.mark.parametrize("name", ["plan_upgrade", "upgrade"])
def test_upgrade(simulated, name):
    append(simulated.path, install_section("3.5.37"))
    plan = getattr(imagegen, name)(simulated.loaded, simulated.options, who=simulated.who)
    printed = run_for_json(simulated, "upgrade", "cluster.yaml")
    assert normalize(simulated, plan.to_json()) == printed


def test_inspect_seed(simulated):
    path = "out/made/members/a/seed.iso"
    report = imagegen.inspect_seed((simulated.folder / path).read_bytes(), source=path)
    assert normalize(simulated, report.to_json()) == run_for_json(simulated, "inspect", path)


def test_status(simulated, monkeypatch):
    add_backups(simulated)
    monkeypatch.setattr("imagegen.operations.data.backup.list_backups", lambda *_, **__: [])
    simulated.imagegen("status", "cluster.yaml")  # the next checks show what this one has saved
    spec, clock = simulated.loaded.spec, partial(datetime.now, UTC)
    report = imagegen.status(
        spec, simulated.pki, clock=clock, who=simulated.who, output=simulated.output
    )
    assert "backup" in {finding.kind for finding in report.findings}
    printed = run_for_json(simulated, "status", "cluster.yaml")
    assert normalize(simulated, report.to_json()) == printed | {"at": ANY}
