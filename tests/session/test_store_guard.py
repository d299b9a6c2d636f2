"""imagegen.session.store_guard: an output and its cluster belong to exactly one store."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from imagegen.base.problems import Problem, Severity
from imagegen.base.timestamps import parse_timestamp
from imagegen.builder.build import build_cluster
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.session.store_guard import report_new_store
from imagegen.store.store import Store
from tests.conftest import EXAMPLES, require_program
from tests.fixtures.older import CLUSTER, NOW, VERSIONS, put_in_place
from tests.helpers.command import Run, edit, spec_of, tree

SPEC = "smallest.yaml"
BUILD = ("build", SPEC)
TIME = parse_timestamp(NOW)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    shutil.copy(EXAMPLES / SPEC, tmp_path)
    return tmp_path


@pytest.fixture
def built(folder: Path) -> Path:
    run = Run(*BUILD, cwd=folder)
    assert run.status == 0, run.err
    return folder


def run_refused(folder: Path, *arguments: str) -> str:
    """Run a command that must fail without changing a file, and return its messages."""
    before = {path: path.lstat().st_mtime_ns for path in folder.rglob("*")}
    run = Run(*arguments, cwd=folder)
    assert run.status == 1, run.out
    assert {path: path.lstat().st_mtime_ns for path in folder.rglob("*")} == before
    return run.err


@pytest.mark.parametrize("flags", [(), ("--force",), ("--reissue",)])
def test_a_lost_store_is_not_replaced(built, flags):
    """The client key in the output may be the last one that the running cluster accepts."""
    shutil.rmtree(built / "pki")
    stderr = run_refused(built, *BUILD, *flags)
    assert "error: out/small: " in stderr
    assert "pki/small" in stderr
    assert "imagegen store restore" in stderr
    (built / "out/small/manifest.json").unlink()
    assert "imagegen store restore" in run_refused(built, *BUILD, *flags)


def test_a_build_elsewhere_finds_the_store_beside_the_spec(built, tmp_path_factory):
    elsewhere = tmp_path_factory.mktemp("elsewhere")
    build = ("build", built / SPEC)
    stderr = run_refused(elsewhere, *build)
    [pki] = re.findall("--pki (.+)", stderr)
    assert Path(pki) == built / "pki"
    assert Run(*build, "--pki", pki, cwd=elsewhere).status == 0


def test_another_store_stops_a_build_and_a_comparison(built, tmp_path_factory):
    """Two checkouts can have two stores with different CAs. Members trust only one of them."""
    other = tmp_path_factory.mktemp("other")
    shutil.copy(built / SPEC, other)
    assert Run(*BUILD, cwd=other).status == 0
    pki = str(other / "pki")
    store_id = json.loads((built / "pki/small/cluster.json").read_text())["store_id"]
    for command in (*((*BUILD, "--force", *more) for more in ((), ("--member", "small-1"))),
                    ("diff", SPEC)):  # fmt: skip
        stderr = run_refused(built, *command, "--pki", pki)
        assert "out/small: " in stderr
        assert store_id in stderr
    (built / "out/small/manifest.json").unlink()
    assert "out/small: " in run_refused(built, *BUILD, "--force", "--pki", pki)
    assert Run(*BUILD, "--force", cwd=built).status == 0


def test_another_layout_needs_a_new_cluster(built):
    (built / SPEC).write_text((built / SPEC).read_text() + "pki: {layout: lab}\n")
    assert "--new-cluster" in run_refused(built, *BUILD)
    run = Run(*BUILD, "--new-cluster", "--offline", cwd=built)
    assert run.status == 0, run.err


@pytest.mark.slow
def test_a_new_cluster_keeps_its_store(built):
    """Builds before and after --new-cluster can share an output directory."""
    assert Run(*BUILD, "--new-cluster", "--offline", "--force", cwd=built).status == 0
    old = built / "old"
    (built / "out").rename(old)
    assert Run(*BUILD, "--new-cluster", "--offline", cwd=built).status == 0
    assert Run(*BUILD, "-o", str(old), "--force", cwd=built).status == 0


def test_a_store_is_made_by_a_build_of_the_whole_cluster(folder):
    """Building single members in two empty directories would create two CAs."""
    stderr = run_refused(folder, *BUILD, "--member", "small-1")
    assert "pki/small: " in stderr
    assert "--pki" in stderr
    run = Run(*BUILD, cwd=folder)
    assert run.status == 0
    assert run.err.startswith("note: created pki/small, ")
    again = Run(*BUILD, "--member", "small-1", "--existing-store", cwd=folder)
    assert again.status == 0
    assert "created pki/small" not in again.err


def test_commands_that_only_read_create_no_store(folder):
    """Commands that only read fail without a store, and so does a build with --existing-store."""
    for command in (
        (*BUILD, "--existing-store"),
        ("render", SPEC, "--member", "small-1"),
        ("diff", SPEC),
    ):
        assert "error: pki/small: " in run_refused(folder, *command)
    assert Run("check", SPEC, cwd=folder).status == 0
    assert tree(folder).keys() == {SPEC}


def test_render_does_not_sign_certificates(built):
    """Members would trust a certificate that the store does not know."""
    edit(built / SPEC, "192.0.2.11}", "192.0.2.11, dns_names: [a.example]}")
    assert "certs renew" in run_refused(built, "render", SPEC, "--member", "small-1")
    for path in (built / "pki").glob("small/generations/1/members/small-2/*"):
        path.unlink()
    (built / "pki/small/generations/1/members/small-2").rmdir()
    edit(built / SPEC, ", dns_names: [a.example]}", "}")
    stderr = run_refused(built, "render", SPEC, "--member", "small-1")
    assert "small-2: " in stderr
    assert "imagegen build" in stderr


@pytest.mark.sampled(1)
@pytest.mark.parametrize("layout", ["separate", "lab", "shared"])
def test_outputs_without_a_store_id(layout, tmp_path):
    """Version 0.1.0 did not record the store ID. Its outputs are matched by instance-id."""
    older = put_in_place(VERSIONS[0], layout, tmp_path)
    assert "store_id" not in older.manifest
    target = "nocloud-dir" if layout == "lab" else "nocloud-iso"
    build = ("build", "cluster.yaml", "--now", NOW, "--target", target, "--force")
    run = Run(*build, cwd=tmp_path)
    assert run.status == 0, run.err
    (tmp_path / "kept").mkdir()
    (tmp_path / "pki").rename(tmp_path / "kept/pki")
    assert "imagegen store restore" in run_refused(tmp_path, *build)
    (older.output / "manifest.json").write_text(json.dumps(older.manifest))
    assert Run(*build, "-o", "new", cwd=tmp_path).status == 0
    assert f"out/{CLUSTER}: " in run_refused(tmp_path, *build)
    assert (tmp_path / "kept/pki" / CLUSTER).is_dir()


@pytest.fixture
def spec(tmp_path: Path) -> Path:
    (path := tmp_path / "c.yaml").write_text(spec_of("c"))
    return path


def report(spec: Path, **settings: bool) -> Problem:
    options = Options(now=TIME, pki=spec.parent / "pki", output=spec.parent / "out", **settings)
    [problem] = report_new_store(load_spec(spec, now=TIME), Store(options.pki, "c"), options)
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
    build_cluster(load_spec(spec, now=TIME), Options(now=TIME, **places))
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
