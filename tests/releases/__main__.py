"""Record a commit as a release, so that all later versions are tested with its stores."""

import argparse
import json
import re
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from imagegen.documents.released_templates import DIGESTS_FILE, compute_digest
from tests.conftest import ROOT
from tests.helpers.git import export, git
from tests.releases.files import (
    COMMITS,
    FIXTURES,
    TABLE,
    read_tree,
    store_release,
)


def run_quietly(*command: str | Path) -> None:
    """Show the output only after a failure. The scripts also record errors, which look like one."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{done.stdout}{done.stderr}error: nothing was recorded")


def find_commit(repository: Path, revision: str, version: str) -> str:
    """Return the ID of a commit, which must have this version. "+LABEL" may follow the version."""
    try:
        commit = git(repository, "rev-parse", "--verify", f"{revision}^{{commit}}").strip()
        source = git(repository, "show", f"{commit}:imagegen/_version.py")
    except subprocess.CalledProcessError as error:
        sys.exit(f"error: cannot read the commit {revision}: {error.stderr.strip()}")
    [actual] = re.findall(r'__version__ = "(.+)"', source)
    if version.partition("+")[0] != actual:
        sys.exit(f"error: {revision} has version {actual}; pass VERSION={actual}")
    if revision == "HEAD" and git(repository, "status", "--porcelain", "--untracked-files=no"):
        sys.exit("error: your changes would not be recorded; commit them first")
    return commit


def record_files(version: str, commit: str) -> None:
    with TemporaryDirectory() as work:
        source, result = export(commit, Path(work)), Path(work, "make", version)
        run_quietly(sys.executable, FIXTURES / "make.py", source, result)
        store_release(FIXTURES / version, read_tree(result))
        add_template_digests(source)


def add_template_digests(source: Path) -> None:
    digests = json.loads(DIGESTS_FILE.read_text())
    for path in source.glob("cloud_init_templates/*.j2"):
        known = digests.get(path.name, ())
        digests[path.name] = list(dict.fromkeys((*known, compute_digest(path.read_text()))))
    DIGESTS_FILE.write_text(json.dumps(digests, indent=1, sort_keys=True) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version")
    parser.add_argument("--commit", default="HEAD")
    arguments = parser.parse_args()
    if arguments.version in COMMITS:
        parser.error(f"{arguments.version} is already recorded, and a release does not change")
    commit = find_commit(ROOT, arguments.commit, arguments.version)
    record_files(arguments.version, commit)
    TABLE.write_text(json.dumps(COMMITS | {arguments.version: commit}, indent=1) + "\n")
    print(f"recorded {commit[:8]} as {arguments.version}; commit all new and changed files")


if __name__ == "__main__":
    main()
