"""Choose the backup to restore; tests/real_etcd/test_backup.py makes and restores backups."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.day2.backup import Backup, choose_backup
from tests.conftest import NOW


def _make_backup(backup_id: str, hours: int, cluster_id: str = "a") -> Backup:
    return Backup(
        id=backup_id,
        path="/etcd.db",
        created=NOW + timedelta(hours=hours),
        cluster_id=cluster_id,
        member="m",
        revisions="1-1",
        size=1,
        keys=None,
    )


def test_the_default_is_the_newest_backup_with_a_right_clock() -> None:
    backups = [_make_backup("old", -2), _make_backup("new", -1), _make_backup("future", 1)]
    assert choose_backup(backups, now=NOW, cluster_id="a").id == "new"
    assert choose_backup(backups, now=NOW, backup_id="future").id == "future"


def test_the_default_needs_a_known_cluster() -> None:
    backups = [_make_backup("one", -2), _make_backup("other", -1, cluster_id="b")]
    assert choose_backup(backups, now=NOW, cluster_id="a").id == "one"
    with pytest.raises(ImagegenError, match="several clusters"):
        choose_backup(backups, now=NOW)


def test_the_default_is_the_backup_that_was_made_last() -> None:
    """A clock was three weeks ahead, and that date has come now."""
    misdated = replace(_make_backup("misdated", 0), number=1)
    last = replace(_make_backup("last", -1), number=250)
    assert choose_backup([last, misdated], now=NOW, cluster_id="a").id == "last"
