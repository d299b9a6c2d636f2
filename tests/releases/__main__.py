"""Record a commit as a release, so that all later versions are tested against it."""

import argparse
import json
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from imagegen.documents.released_templates import DIGESTS_FILE, compute_digest
from tests.conftest import ROOT
from tests.helpers.git import export, git
from tests.releases.files import (
    COMMITS,
    COMPATIBILITY,
    FIXTURES,
    TABLE,
    read_templates,
    read_tree,
    store_release,
)

#: Each script runs the release's own code, and describes it for the folder that the script is in.
SCRIPTS = (FIXTURES / "make.py", COMPATIBILITY / "record.py")


def record_files(version: str, commit: str) -> None:
    with TemporaryDirectory() as work:
        source = export(commit, Path(work))
        results = {script: Path(work, script.stem, version) for script in SCRIPTS}
        for script, result in results.items():
            subprocess.run((sys.executable, script, source, result), check=True)
        for script, result in results.items():
            store_release(script.parent / version, read_tree(result))


def add_template_digests(version: str) -> None:
    digests = json.loads(DIGESTS_FILE.read_text())
    for name, text in read_templates(version).items():
        digests[name] = list(dict.fromkeys((*digests.get(name, ()), compute_digest(text))))
    DIGESTS_FILE.write_text(json.dumps(digests, indent=1, sort_keys=True) + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version")
    parser.add_argument("--commit", default="HEAD")
    arguments = parser.parse_args()
    if arguments.version in COMMITS:
        parser.error(f"{arguments.version} is already recorded, and a release does not change")
    commit = git(ROOT, "rev-parse", "--verify", f"{arguments.commit}^{{commit}}").strip()
    record_files(arguments.version, commit)
    add_template_digests(arguments.version)
    TABLE.write_text(json.dumps(COMMITS | {arguments.version: commit}, indent=1) + "\n")


if __name__ == "__main__":
    main()
