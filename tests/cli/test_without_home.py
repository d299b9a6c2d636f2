"""A user does not need a home directory."""

import pwd

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.lab.debian_image import get_image_path
from tests.helpers.command import Run


@pytest.fixture(autouse=True)
def unknown_user(monkeypatch):
    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)


def test_init_warns_of_the_missing_key(tmp_path):
    run = Run("init", "--cluster", "c", cwd=tmp_path)
    assert run.status == 0, run.err
    assert "does not contain an SSH key" in run.err


def test_the_lab_asks_for_a_cache():
    with pytest.raises(ImagegenError, match="home directory"):
        get_image_path("trixie")
