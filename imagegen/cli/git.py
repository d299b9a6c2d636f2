"""Keep private keys out of the operator's git repository."""

import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from imagegen.base.paths import exists
from imagegen.base.problems import Problem, create_warning
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.specification.local_files import list_secret_files

NOT_IGNORED = "is inside a git work tree and is not ignored by git"


def would_git_add(file: Path) -> bool:
    """Tell whether a file, which need not exist, is in a git work tree and not ignored."""
    return _ask_git(file, "check-ignore", "--quiet") == 1  # 0 is ignored, and 128 not a work tree


def warn_of_unignored_secrets(specs: Sequence[LoadedSpec], options: Options) -> Iterator[Problem]:
    """Warn of secrets that `git add --all` would add. A tracked store is its team's choice."""
    folders = [options.output]
    if _ask_git(options.pki, "ls-files", "--error-unmatch") != 0:
        folders.append(options.pki)
    for folder in folders:
        # imagegen gives a new folder its own .gitignore. A rule for `out/` matches only below it.
        if os.path.isdir(folder) and would_git_add(folder / "key"):  # noqa: PTH112 - as below
            hint = (
                f"add `{folder.name}/` to .gitignore, because the directory will contain private"
                " keys"
            )
            if folder == options.pki:
                hint += ". If your team shares the store through git, `git add` it instead"
            yield create_warning(str(folder), NOT_IGNORED, hint)
    files = (item.path.parent / name for item in specs for name in list_secret_files(item.spec))
    for file in dict.fromkeys(files):
        if os.path.exists(file) and would_git_add(file):  # noqa: PTH110 - Path raises if denied
            hint = f"add `{file.name}` to .gitignore, because it contains a secret"
            yield create_warning(str(file), NOT_IGNORED, hint)


def _ask_git(file: Path, *arguments: str) -> int | None:
    """Return the exit status of a git command for a file; None without git or a repository."""
    # git requires the path without symbolic links. realpath does not fail on a loop of links.
    path = Path(os.path.realpath(file))
    folders = [folder for folder in path.parents if os.access(f"{folder}/", os.X_OK)]
    has_repository = "GIT_DIR" in os.environ or any(exists(f / ".git") for f in folders)
    git = shutil.which("git")
    if not (git and has_repository):
        return None
    command = (git, *arguments, str(path))
    result = subprocess.run(command, cwd=folders[0], capture_output=True, check=False)  # noqa: S603
    return result.returncode
