"""An unreadable path is not a missing one, on the operator's machine and on members."""

import re

import pytest

from imagegen.base import paths
from imagegen.on_member.common import data
from imagegen.on_member.common import paths as member_paths
from tests.conftest import MODULE_PATHS, ROOT

QUESTIONS = {
    "exists": paths.exists,
    "is_dir": paths.is_dir,
    "is_file": paths.is_file,
    "is_symlink": paths.is_symlink,
    "list_matching": lambda path: paths.list_matching(path, "*"),
    "exists on a member": member_paths.exists,
    "has_data": lambda path: data.has_data({"data_dir": str(path), "wal_dir": ""}),
    "has_lost_wal": lambda path: data.has_lost_wal({"data_dir": str(path), "wal_dir": ""}),
}


@pytest.mark.parametrize("ask", QUESTIONS.values(), ids=list(QUESTIONS))
def test_only_a_missing_path_is_missing(ask, tmp_path):
    (tmp_path / "file").touch()
    assert not ask(tmp_path / "missing")
    assert not ask(tmp_path / "file/below")
    with pytest.raises(OSError, match="too long"):  # unlike a denied access, root gets this error
        ask(tmp_path / ("a" * 300))


def test_no_module_uses_the_methods_that_hide_errors():
    uses = []
    for path in MODULE_PATHS:
        names = ["exists"]
        if not path.is_relative_to(ROOT / "imagegen/on_member"):
            names += ["is_dir", "is_file", "is_symlink"]
        text = path.read_text()
        uses += [
            f"{path}: {name}" for name in names if re.search(rf"\.{name}\(\)|\(Path\.{name},", text)
        ]
    assert uses == []
