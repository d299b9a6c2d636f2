"""The revision with which a cluster starts from a snapshot."""

from dataclasses import replace

import pytest

from imagegen import ImagegenError, prepare
from imagegen.builder.start import choose_start
from imagegen.session.load import load_spec
from imagegen.session.session import Session
from tests.conftest import NOW
from tests.helpers.database import make_snapshot
from tests.helpers.workspace import SPEC, Workspace


@pytest.mark.parametrize(
    ("client", "debian", "option", "running", "bump", "rollback"),
    [
        ("kube-apiserver", 13, None, 0, 10**9, None),
        ("kube-apiserver", 13, None, 53, 10**9 + 50, None),
        ("kube-apiserver", 13, 50, 53, 50, None),
        ("kube-apiserver", 13, 49, 53, 49, "53 to 52"),
        ("kube-apiserver", 12, None, 53, 0, "53 to 3"),
        ("other", 13, None, 53, 10**9 + 50, None),
        ("other", 13, 0, 53, 0, None),
        ("other", 12, None, 53, 0, None),
    ],
)
def test_clients_must_not_see_a_lower_revision(
    tmp_path, client, debian, option, running, bump, rollback
):
    workspace, snapshot = Workspace(tmp_path), tmp_path / "snapshot.db"
    workspace.spec.write_text(f"{SPEC.replace('backup', client)}distribution: debian-{debian}")
    snapshot.write_bytes(make_snapshot("revision 2", "revision 3"))
    session = Session(load_spec(workspace.spec, now=NOW), workspace.options)
    chosen = choose_start(session, snapshot, option, running_revision=running)
    assert chosen.start.bump_revision == bump
    assert [rollback in problem.what for problem in chosen.problems] == ([True] if rollback else [])


def test_plain_members_cannot_be_prepared_for_a_snapshot(tmp_path):
    workspace, snapshot = Workspace(tmp_path), tmp_path / "snapshot.db"
    workspace.spec.write_text(f"{SPEC}first_boot: plain\n")
    snapshot.write_bytes(make_snapshot("revision 2"))
    loaded = load_spec(workspace.spec, now=NOW)
    start = choose_start(Session(loaded, workspace.options), snapshot, None).start
    with pytest.raises(ImagegenError, match="--from-snapshot"):
        prepare(loaded, replace(workspace.options, start=start, new_cluster=True, force=True))
