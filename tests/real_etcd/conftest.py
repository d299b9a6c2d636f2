"""Provide the archives of etcd's releases, and the operator of a move."""

from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path

import pytest

from tests.helpers.releases import real_archive
from tests.real_etcd.old_cluster import Move, open_move
from tests.real_etcd.upgrade import Releases


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory) -> Releases:
    return cache(partial(real_archive, tmp_path_factory.mktemp("releases")))


@pytest.fixture
def move(etcd: str, tmp_path: Path) -> Iterator[Move]:
    """Return the machine of an operator who follows docs/adopt.md."""
    with open_move(etcd, tmp_path) as opened:
        yield opened
