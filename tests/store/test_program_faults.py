"""Test imagegen.store.migration: the warning about programs of earlier versions."""

from pathlib import Path

import pytest

from imagegen.health.report import create_report
from imagegen.session.session import Session
from imagegen.specification.read import parse_spec
from imagegen.store.store import Store
from tests.fixtures.older import CLUSTER, NOW, VERSIONS, put_in_place
from tests.helpers.command import Run

FAULTY_VERSIONS = VERSIONS[: VERSIONS.index("0.3.0")]
WARNING = "cannot check which version the members have"
SECTIONS = {
    "backup: {repository: /backups, password_file: password}\n": "user backup can become root",
    "renewal: {url: 'https://www.example.org'}\n": "never renews",
}


def build(folder: Path) -> str:
    run = Run("build", "cluster.yaml", "--force", "--now", NOW, cwd=folder)
    assert run.status == 0, run.err
    return run.out + run.err


def list_status_warnings(folder: Path) -> list[str]:
    """Return the members that `imagegen status` warns about, even if none of them answers."""
    spec, _ = parse_spec((folder / "cluster.yaml").read_text(), source="cluster.yaml")
    expected = Session.from_spec(spec, folder / "pki").expected
    report = create_report(expected, (), at=expected.record.created)
    return [finding.where for finding in report.findings if finding.kind == "member-programs"]


def add_section(folder: Path, section: str) -> None:
    (folder / "password").write_text("correct horse\n")
    with (folder / "cluster.yaml").open("a") as spec:
        spec.write(section)


@pytest.mark.slow
@pytest.mark.parametrize("section", SECTIONS, ids=["backup", "renewal"])
@pytest.mark.parametrize("version", FAULTY_VERSIONS)
def test_an_older_store_warns_until_each_member_has_an_apply(version, section, tmp_path):
    put_in_place(version, "separate", tmp_path)
    assert "user etcd can become root" in build(tmp_path)
    assert list_status_warnings(tmp_path) == ["a, b, c"]
    add_section(tmp_path, section)
    output = build(tmp_path)
    assert WARNING in output
    assert SECTIONS[section] in output
    assert list_status_warnings(tmp_path) == ["a, b, c"]
    assert Run("apply", "cluster.yaml", "--member", "b", "--now", NOW, cwd=tmp_path).status == 0
    assert list_status_warnings(tmp_path) == ["a, c"]
    assert Run("apply", "cluster.yaml", "--now", NOW, cwd=tmp_path).status == 0
    assert WARNING not in build(tmp_path)
    assert list_status_warnings(tmp_path) == []


def test_writing_scripts_does_not_show_that_a_cluster_has_run(tmp_path):
    put_in_place(FAULTY_VERSIONS[-1], "lab", tmp_path)
    assert Run("apply", "cluster.yaml", "--now", NOW, cwd=tmp_path).status == 0
    record = Store(tmp_path / "pki", CLUSTER).load_existing().record
    assert not record.has_run


def test_a_new_store_needs_no_apply(tmp_path):
    add_section(
        tmp_path, "cluster: c\nmembers: [{name: a, address: 192.0.2.1}]\n" + "".join(SECTIONS)
    )
    assert WARNING not in build(tmp_path)
    assert Run("apply", "cluster.yaml", "--now", NOW, cwd=tmp_path).status == 0
    assert Store(tmp_path / "pki", "c").load_existing().record.events == ()
