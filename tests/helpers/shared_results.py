"""A pytest plugin with which all processes of a run shorten each program only once.

Most commands run in forks, whose caches end with them. tests/documents/ tests the functions.
"""

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from imagegen.documents import program


def _share(function: Callable[[str], str], folder: Path) -> Callable[[str], str]:
    def call(source: str) -> str:
        path = folder / f"{function.__name__}-{hashlib.sha256(source.encode()).hexdigest()}"
        with suppress(OSError):
            return path.read_text(encoding="utf-8")
        result, new = function(source), path.with_suffix(f".{os.getpid()}")
        with suppress(OSError):  # the command may run as another user
            new.write_text(result, encoding="utf-8")
            new.rename(path)
        return result

    return call


@pytest.fixture(scope="session", autouse=True)
def _share_short_programs(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    folder = tmp_path_factory.getbasetemp()
    if "PYTEST_XDIST_WORKER" in os.environ:
        folder = folder.parent
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(program, "shorten", _share(program.shorten, folder))
        yield
