"""Each kind of difference makes a comparison true, and so decides `diff --exit-code`."""

import pytest

from imagegen.builder.comparison import Comparison, compare_cluster
from imagegen.session.load import load_spec
from tests.conftest import NOW
from tests.helpers.workspace import CHANGED, SPEC, Workspace


@pytest.mark.parametrize("field", ["changes", "removed_members", "files", "obstacles"])
def test_one_difference_is_enough(field):
    same = dict.fromkeys(("changes", "removed_members", "removed_clients", "files"), ())
    assert not Comparison(**same)
    assert Comparison(**same | {field: ("a",)})


def test_a_removed_client_and_a_new_name(tmp_path):
    workspace = Workspace(tmp_path)
    workspace.spec.write_text(SPEC)
    workspace.build()
    assert not compare_cluster(load_spec(workspace.spec, now=NOW), workspace.options)
    workspace.spec.write_text(CHANGED.replace("{name: backup}", ""))
    comparison = compare_cluster(load_spec(workspace.spec, now=NOW), workspace.options)
    assert comparison.removed_clients == ("backup",)
    assert comparison.files.removed == ("client/backup-key.pem", "client/backup.pem")
    assert "HANDSHAKE" in [change.effect.name for change in comparison.changes]
