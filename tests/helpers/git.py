"""Keep a spec and its store in git, as a team does."""

import subprocess
from pathlib import Path

import pytest

from tests.conftest import ROOT, require_program
from tests.docs.pages import list_blocks, read_section
from tests.releases.files import COMMITS


def git(folder, *arguments: str) -> str:
    settings = ("-c", "user.name=A", "-c", "user.email=a@example.org")
    command = (require_program("git"), "-C", folder, *settings, *arguments)
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def read_gitignore() -> str:
    return dict(list_blocks(read_section("store", "A team with git")))["gitignore"]


def let_git_see_store(folder: Path) -> None:
    """Follow "A team with git" in the manual."""
    (folder / "pki/.gitignore").unlink(missing_ok=True)
    (folder / ".gitignore").write_text(read_gitignore())


def commit_and_clone(folder: Path, clone: Path) -> Path:
    """Commit the spec and the store, and return a colleague's checkout."""
    let_git_see_store(folder)
    git(folder, "init")
    git(folder, "add", "--all")
    git(folder, "commit", "--message=Add the cluster")
    git(folder, "clone", ".", str(clone))
    subprocess.run(("chmod", "-R", "go=", clone / "pki"), check=True)
    return clone


def export(version: str, folder: Path) -> Path:
    """Return a new directory with the source of a release, or of a commit."""
    commit = COMMITS.get(version, version)
    (source := folder / "source").mkdir()
    command = f"{require_program('git')} archive {commit} | tar -x -C {source}"
    if subprocess.run(("sh", "-c", command), cwd=ROOT, check=False).returncode:
        pytest.skip(f"this checkout does not have commit {commit}")
    return source
