"""imagegen.session.manifest: only a damaged manifest is to be deleted."""

import json
from pathlib import Path

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.session.manifest import HINT, read_manifest


def make_symlink_loop(path: Path) -> None:
    path.symlink_to(path)


@pytest.mark.parametrize(
    ("make", "hint"),
    [
        (Path.mkdir, ""),
        (make_symlink_loop, ""),
        (lambda path: path.write_text("{,}"), HINT),
        (lambda path: path.write_bytes(b"\xff}"), HINT),
        (lambda path: path.write_text("{}"), HINT),
    ],
    ids=["directory", "symlink loop", "JSON", "text", "shape"],
)
def test_the_hint_to_delete_a_manifest(make, hint, tmp_path):
    """A manifest that cannot be read may still be valid."""
    make(tmp_path / "manifest.json")
    with pytest.raises(ImagegenError) as caught:
        read_manifest(tmp_path)
    assert caught.value.problems[0].hint == hint


@pytest.mark.parametrize(
    "change",
    [
        {"files": {"/etc/passwd": {"sha256": "a"}}},
        {"files": {"../other/key": {"sha256": "a"}}},
        {"files": {"a": {}}},
        {"files": []},
        {"members": None},
        {"members": [{"name": "a", "files": {}}]},
    ],
    ids=str,
)
def test_a_build_does_not_rely_on_a_strange_manifest(change, tmp_path):
    valid = {"cluster": "c", "cluster_id": "1", "token": "t", "members": []}
    path = tmp_path / "manifest.json"
    path.write_text(json.dumps(valid))
    assert read_manifest(tmp_path) == valid
    path.write_text(json.dumps(valid | change))
    with pytest.raises(ImagegenError):
        read_manifest(tmp_path)
    path.write_text(json.dumps(valid)[:9])
    assert read_manifest(tmp_path) is None
