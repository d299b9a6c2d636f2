"""Keep private keys out of the operator's git repository."""

import os
import shutil
import subprocess
from pathlib import Path

NOT_IGNORED = "is inside a git work tree and is not ignored by git"


def would_git_add(file: Path) -> bool:
    """Tell whether a file, which need not exist, is in a git work tree and not ignored."""
    # git requires the path without symbolic links. realpath does not fail on a loop of links.
    path = Path(os.path.realpath(file))
    folders = [folder for folder in path.parents if os.access(f"{folder}/", os.X_OK)]
    has_repository = "GIT_DIR" in os.environ or any((f / ".git").exists() for f in folders)
    git = shutil.which("git")
    if not (git and has_repository):
        return False
    command = (git, "check-ignore", "--quiet", str(path))
    result = subprocess.run(command, cwd=folders[0], capture_output=True, check=False)  # noqa: S603
    return result.returncode == 1  # 1 means not ignored, 0 ignored, and 128 not a work tree
