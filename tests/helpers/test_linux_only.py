"""The list of tests that need Linux is complete and up to date, and other systems skip them."""

import re
import sys
from unittest.mock import Mock

import pytest

from tests.conftest import ROOT
from tests.helpers import linux_only
from tests.helpers.linux_only import LINUX_ONLY, find_linux_need

NEEDS_LINUX = re.compile(r"\b127\.99\.|Path\(f?[\"']/proc|/proc/self|/dev/full|\bGuestRoot\(")


def test_tests_that_use_linux_are_listed():
    """A use outside of a test, such as in a fixture, counts for the whole file."""
    unlisted = []
    for path in (ROOT / "tests").rglob("test_*.py"):
        for block in re.split(r"\n\n\n", path.read_text(encoding="utf-8")):
            test = re.search(r"^def (test_\w+)", block, re.MULTILINE)
            test_id = f"{path.relative_to(ROOT)}::{test[1] if test else ''}"
            if NEEDS_LINUX.search(block) and not find_linux_need(test_id):
                unlisted.append(test_id)
    assert unlisted == ["tests/helpers/test_linux_only.py::"]


def test_listed_tests_exist():
    for test_id in (test_id for ids in LINUX_ONLY.values() for test_id in ids):
        path, _, name = test_id.partition("::")
        assert (ROOT / path).exists()
        assert not name or f"def {name}(" in (ROOT / path).read_text(encoding="utf-8")


@pytest.mark.parametrize(("platform", "skips"), [("linux", [0, 0]), ("darwin", [1, 0])])
def test_only_other_systems_skip_them(platform, skips, monkeypatch):
    items = [Mock(nodeid=f"tests/{name}/test_a.py::test_b") for name in ("first_boot", "pki")]
    monkeypatch.setattr(sys, "platform", platform)
    linux_only.pytest_collection_modifyitems(items)
    assert [item.add_marker.call_count for item in items] == skips
