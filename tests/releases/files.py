"""Read and store the files of releases, each content only once.

A release has a folder in tests/fixtures, with the files that have a new content. Its
``repeated.json`` names all others, each with the path of the first copy.
"""

import json
from collections.abc import Mapping
from functools import cache
from pathlib import Path

TABLE = Path(__file__).with_name("commits.json")
#: The commit of each version, the oldest first.
COMMITS: dict[str, str] = json.loads(TABLE.read_text())
FIXTURES = TABLE.parents[1] / "fixtures"
_REPEATED = "repeated.json"


def list_versions(since: str = "0.1.0") -> list[str]:
    """Return a release and all later ones."""
    versions = list(COMMITS)
    return versions[versions.index(since) :]


def read_tree(folder: Path) -> dict[str, bytes]:
    """Return the files that are in a folder, by their relative paths."""
    files = (path for path in sorted(folder.rglob("*")) if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


def write_tree(folder: Path, files: Mapping[str, bytes]) -> Path:
    """Write files into a folder, and return that folder."""
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
    return folder


@cache
def read_release(folder: Path, below: str = "") -> Mapping[str, bytes]:
    """Return all files of a release's folder, or those ``below`` a path that ends with a slash."""
    files = read_tree(folder)
    for name, original in json.loads(files.pop(_REPEATED)).items():
        files[name] = (folder.parent / original).read_bytes()
    return {n.removeprefix(below): files[n] for n in sorted(files) if n.startswith(below)}


def store_release(folder: Path, files: Mapping[str, bytes]) -> None:
    """Create a release's folder, without the contents that a folder beside it has."""
    originals = {
        content: f"{index.parent.name}/{name}"
        for index in folder.parent.glob(f"*/{_REPEATED}")
        for name, content in read_tree(index.parent).items()
        if name != _REPEATED
    }
    new, repeated = {}, {}
    for name, content in files.items():
        if content in originals:
            repeated[name] = originals[content]
        else:
            new[name], originals[content] = content, f"{folder.name}/{name}"
    write_tree(folder, new | {_REPEATED: f"{json.dumps(repeated, indent=1)}\n".encode()})
