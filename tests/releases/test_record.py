"""`make record-release` records only the commit that was meant."""

import pytest

from tests.helpers.git import git
from tests.releases.__main__ import find_commit


@pytest.fixture
def repository(tmp_path):
    (tmp_path / "imagegen").mkdir()
    (tmp_path / "imagegen/_version.py").write_text('__version__ = "1.0.0"\n')
    for command in ("init", "add --all", "commit --message=Release"):
        git(tmp_path, *command.split())
    return tmp_path


def test_the_version_must_be_that_of_the_commit(repository):
    assert find_commit(repository, "HEAD", "1.0.0+a") == git(repository, "rev-parse", "@").strip()
    for version in ("", "v1.0.0", "1.1.0"):
        with pytest.raises(SystemExit, match=r"pass VERSION=1\.0\.0"):
            find_commit(repository, "HEAD", version)


def test_an_unknown_commit_is_named(repository):
    with pytest.raises(SystemExit, match="cannot read the commit nope"):
        find_commit(repository, "nope", "1.0.0")


def test_changes_are_not_left_out_silently(repository):
    (repository / "imagegen/_version.py").write_text("")
    with pytest.raises(SystemExit, match="commit them first"):
        find_commit(repository, "HEAD", "1.0.0")
