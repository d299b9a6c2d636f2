"""What a caller of the library gets from a build."""

import shutil
from dataclasses import replace

from imagegen.base.problems import Severity
from imagegen.builder.build import open_for_build, plan_build
from imagegen.builder.seeds import build_seeds
from imagegen.documents.contents import Sources
from imagegen.documents.member_files import render_member_files
from imagegen.documents.templates import Templates
from imagegen.inspection.output_directory import check_output
from imagegen.session.load import load_spec
from imagegen.session.options import Start
from imagegen.session.snapshot import read_snapshot
from tests.conftest import NOW
from tests.helpers.database import make_snapshot
from tests.helpers.workspace import SPEC, Workspace


def test_results_can_be_logged_without_their_secrets(tmp_path):
    workspace = Workspace(tmp_path)
    workspace.spec.write_text(SPEC + "backup: {repository: /mnt/backup, password_file: password}")
    (tmp_path / "password").write_text("the password of the repository")
    options = replace(workspace.options, targets=("nocloud-iso", "generic"))
    with open_for_build(load_spec(workspace.spec, now=NOW), options) as session:
        plan = plan_build(session)
    pki = replace(plan.prepared.pki, token_key="PRIVATE KEY", passwords={"a": "the password of a"})
    documents = [package.documents for package in plan.packaged.packages]
    cluster, written = plan.prepared.cluster, {"key": b"PRIVATE KEY"}
    sources = Sources(
        cluster=cluster, member=cluster.members[0], pki=pki, templates=Templates(), written=written
    )
    text = repr(
        (
            plan,
            pki,
            documents,
            sources,
            render_member_files(sources),
            build_seeds(workspace.spec, workspace.options),
        )
    )
    assert [secret for secret in ("PRIVATE KEY", "the password of") if secret in text] == []


def test_the_disk_with_a_snapshot_stays_until_the_cluster_is_replaced(tmp_path):
    workspace, disk = Workspace(tmp_path), tmp_path / "out/c/snapshot.iso"
    workspace.spec.write_text(SPEC)
    (tmp_path / "saved.db").write_bytes(make_snapshot("key"))
    start = Start(snapshot=read_snapshot(tmp_path / "saved.db"), bump_revision=0)
    workspace.build(new_cluster=True, start=start)
    workspace.build(force=True)
    assert disk.exists()
    workspace.build(new_cluster=True, force=True)
    assert not disk.exists()


def test_check_accepts_the_deletions_that_end_a_restore(tmp_path):
    def list_severities():
        problems = check_output(output, now=NOW)
        return [problem.severity for problem in problems if "snapshot.iso" in str(problem)]

    workspace, output = Workspace(tmp_path), tmp_path / "out/c"
    workspace.spec.write_text(SPEC)
    (tmp_path / "saved.db").write_bytes(make_snapshot("key"))
    workspace.build(new_cluster=True, start=Start(snapshot=read_snapshot(tmp_path / "saved.db")))
    assert list_severities() == []
    (output / "snapshot.iso").unlink()
    shutil.rmtree(output / "members")
    assert list_severities() == [Severity.NOTE]
    workspace.build()
    assert list_severities() == [Severity.NOTE]
