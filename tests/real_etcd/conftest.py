"""Provide the archives of etcd's releases."""

from __future__ import annotations

from functools import cache, partial

import pytest

from tests.helpers.releases import real_archive
from tests.real_etcd.upgrade import Releases


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory) -> Releases:
    return cache(partial(real_archive, tmp_path_factory.mktemp("releases")))
