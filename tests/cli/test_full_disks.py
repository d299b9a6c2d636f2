"""What a command says if a disk becomes full."""

import errno
import os

import pytest

from imagegen.base import files
from imagegen.on_member.common.files import write_file
from imagegen.store import generation
from tests.harness.simulation.operator import RENEW


def fail(*_, **__):
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def test_a_member_names_the_full_directory(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OSError, match=f"No space left on device: '{tmp_path}'"):
        write_file(tmp_path / "server.pem", "")


@pytest.mark.parametrize(
    ("module", "function", "is_saved"),
    [(generation, "write_new_file", False), (files, "replace_file", True)],
)
def test_the_store_says_whether_it_has_the_new_keys(
    simulated, monkeypatch, module, function, is_saved
):
    key = simulated.pki / "made/members/a/server-key.pem"
    before = key.read_text()
    monkeypatch.setattr(module, function, fail)
    output = simulated.imagegen(*RENEW, "--new-keys", status=1)
    assert (key.read_text() != before) == is_saved
    assert ("The change was saved" in output, "was not changed" in output) == (
        is_saved,
        not is_saved,
    )
