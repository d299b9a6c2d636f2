"""The commit that this imagegen was built from, for bug reports."""

import subprocess
from contextlib import suppress
from pathlib import Path

from imagegen.base.paths import exists

#: Wheels and sdists record the commit in this file (see .ci/hatch_build.py).
COMMIT_FILE = Path(__file__).parents[1] / "commit.txt"


def describe_commit() -> str:
    """Return the commit of the checkout, or the commit recorded in an installed package.

    ``-dirty`` follows it if files were changed. The text is empty if the commit is unknown.
    """
    root = COMMIT_FILE.parents[1]
    if exists(root / ".git"):
        git = ("git", "-C", str(root), "describe", "--always", "--dirty", "--exclude=*")
        with suppress(OSError):  # git may not be installed
            return subprocess.run(git, capture_output=True, text=True, check=False).stdout.strip()  # noqa: S603 # a fixed command
        return ""
    with suppress(OSError):
        return COMMIT_FILE.read_text(encoding="ascii").strip()
    return ""
