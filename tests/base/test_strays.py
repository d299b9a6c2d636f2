"""The names of the files that desktops, editors and file servers leave."""

import pytest

from imagegen.base.strays import Stray, recognize_stray
from tests.helpers.strays import COPIES, METADATA


@pytest.mark.parametrize("form", METADATA)
def test_metadata_is_not_a_copy(form):
    assert recognize_stray(form.format("user-data")) == Stray(is_copy=False)


@pytest.mark.parametrize("form", COPIES)
def test_a_copy_names_its_original(form):
    original = "a-key.pem" if "{}" in form else ""
    assert recognize_stray(form.format("a-key.pem")) == Stray(is_copy=True, original=original)


@pytest.mark.parametrize("name", ["user-data", "save", "a.pem", ".lock", ".gitignore", "~", "1"])
def test_other_files_are_not_stray(name):
    assert recognize_stray(name) is None
