"""imagegen.store.renamed: a cluster whose name has changed in its spec."""

from pathlib import Path

import pytest

from tests.helpers.command import Run, tree

SPEC = "cluster: {}\nmembers: [{{name: {}, address: 127.99.8.1}}]\n"
EARLIER = ("--now", "2026-12-01T00:00:00Z")
LATER = ("--now", "2026-12-02T00:00:00Z")


@pytest.fixture
def renamed(tmp_path: Path) -> Path:
    """Return a directory with the store of `old`, and a spec that calls this cluster `new`."""
    (tmp_path / "c.yaml").write_text(SPEC.format("old", "old-1"))
    assert Run("build", "c.yaml", *EARLIER, cwd=tmp_path).status == 0
    (tmp_path / "c.yaml").write_text(SPEC.format("new", "new-1"))
    return tmp_path


@pytest.mark.parametrize(
    "command",
    [
        ("build", "c.yaml", *LATER),
        ("status", "c.yaml"),
        ("member", "replace", "c.yaml", "new-1"),
        ("snapshot", "save", "c.yaml", "saved.db"),
    ],
)
def test_commands_name_the_old_cluster(renamed: Path, command: tuple[str, ...]) -> None:
    before = tree(renamed)
    result = Run(*command, cwd=renamed)
    assert result.status == 1
    assert "Change the spec back to `cluster: old`" in result.err
    assert ("imagegen build" in result.err) is (command[0] == "build")
    assert tree(renamed) == before


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "options",
    [EARLIER, (*LATER, "--pki", "other"), (*LATER, "--new-cluster", "--offline")],
    ids=["same build", "other directory", "new cluster"],
)
def test_separate_clusters_can_have_the_same_addresses(renamed: Path, options: tuple) -> None:
    assert Run("build", "c.yaml", *options, cwd=renamed).status == 0


def test_a_cluster_that_still_has_its_own_spec_was_not_renamed(renamed: Path) -> None:
    (renamed / "old.yaml").write_text(SPEC.format("old", "old-1"))
    assert Run("build", "c.yaml", *LATER, cwd=renamed).status == 0


def test_files_beside_a_store_are_ignored(renamed: Path) -> None:
    (renamed / "pki/notes").write_text("")
    (renamed / "pki/old/current/cluster.json").write_text('{"https://127.99.8.1:2380"')
    assert Run("build", "c.yaml", *LATER, cwd=renamed).status == 0
