"""What a caller of the library gets from a build."""

from dataclasses import replace

from imagegen.inputs.load import load_spec
from imagegen.output.build import open_for_build, plan_build
from imagegen.output.seeds import build_seeds
from tests.conftest import NOW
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
    text = repr((plan, pki, documents, build_seeds(workspace.spec, workspace.options)))
    assert [secret for secret in ("PRIVATE KEY", "the password of") if secret in text] == []
