"""imagegen.output.new_store: a first build warns only if there are signs of an earlier one."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from imagegen.base.problems import Problem, Severity
from imagegen.output.build import build_cluster
from imagegen.output.load import load_spec
from imagegen.output.new_store import report_new_store
from imagegen.output.options import Options
from imagegen.store.store import Store
from tests.conftest import NOW, require_program
from tests.helpers.command import spec_of


@pytest.fixture
def spec(tmp_path: Path) -> Path:
    (path := tmp_path / "c.yaml").write_text(spec_of("c"))
    return path


def report(spec: Path, **settings: bool) -> Problem:
    options = Options(now=NOW, pki=spec.parent / "pki", output=spec.parent / "out", **settings)
    [problem] = report_new_store(load_spec(spec, now=NOW), Store(options.pki, "c"), options)
    return problem


def test_a_first_build_names_the_store(spec):
    (spec.parent / "keys/another").mkdir(parents=True)
    (spec.parent / "keys/another/cluster.json").touch()
    note = report(spec)
    assert note.severity is Severity.NOTE
    assert note.summary == f"created {spec.parent}/pki/c, which holds this cluster's keys"
    assert report(spec, dry_run=True).summary.startswith("would create ")


@pytest.mark.parametrize("beside", ["pki", "output"])
def test_a_build_in_other_directories_is_a_sign(beside, spec):
    places = {"pki": spec.parent / "far/away/keys", "output": spec.parent / "far/away/seeds"}
    places[beside] = spec.parent / "earlier"
    build_cluster(load_spec(spec, now=NOW), Options(now=NOW, **places))
    warning = report(spec)
    assert warning.severity is Severity.WARNING
    assert "earlier/c " in warning.what
    assert "--pki DIR" in warning.hint
    assert report(spec, new_cluster=True).severity is Severity.NOTE


def test_an_adopted_spec_is_a_sign(spec):
    spec.write_text(f"# Written by `imagegen adopt`.\n{spec.read_text()}")
    assert "running cluster" in report(spec).what


def test_a_committed_spec_is_a_sign(spec):
    """A fresh clone has the spec, but not the store that git ignores."""
    git = (require_program("git"), "-c", "user.name=a", "-c", "user.email=a@example.org")
    for command in (("init", "-q"), ("add", "c.yaml"), ("commit", "-qm", "Add the spec")):
        assert report(spec).severity is Severity.NOTE
        subprocess.run((*git, *command), cwd=spec.parent, check=True)
    assert "another checkout" in report(spec).what
