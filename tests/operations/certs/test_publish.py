"""Test `imagegen certs renew --publish`; tests/real_etcd/test_published.py fetches the files."""

import os
import shutil
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from imagegen.base.timestamps import format_timestamp
from imagegen.pki.pem import parse_certificates
from tests.conftest import EXAMPLES, NOW
from tests.helpers.command import KEY, Run

PEER = Path("www/small/members/small-1/peer.pem")


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "cluster.yaml").write_text((EXAMPLES / "smallest.yaml").read_text())
    assert Run("build", "cluster.yaml", "--now", format_timestamp(NOW), cwd=tmp_path).status == 0
    return tmp_path


def publish(folder: Path, directory: str = "www", *options: str, now: datetime = NOW) -> Run:
    options = (*options, "--now", format_timestamp(now))
    return Run("certs", "renew", "cluster.yaml", "--publish", directory, *options, cwd=folder)


def test_a_run_is_silent_until_a_certificate_is_due(folder):
    """Renew within 60 days before the expiry date, and never publish a key."""
    assert publish(folder).status == 0
    expiry = parse_certificates((folder / PEER).read_text())[0].not_valid_after_utc
    for days, is_due in ((61, False), (59, True), (59, False)):
        before = (folder / PEER).read_text()
        run = publish(folder, now=expiry - timedelta(days=days))
        assert run.status == 0
        assert bool(run.out + run.err) == is_due
        assert ((folder / PEER).read_text() != before) == is_due
    published = [path for path in (folder / "www").rglob("*") if path.is_file()]
    assert len(published) == 7
    for path in published:
        assert KEY not in path.read_text()
        assert path.stat().st_mode & 0o777 == 0o644


@pytest.mark.sampled(6)
@pytest.mark.parametrize(
    "directory",
    [
        *("pki", "pki/small/www", ".", "out", "out/small", "link", "copy", "copy/client"),
        *(
            "out/small/client",
            "out/small/members/small-1",
            "out/small/renew",
            "out/small/monitoring",
        ),
    ],
)
def test_private_keys_cannot_be_served(folder, directory):
    """Refuse a directory in the store, or one that contains keys, before anything changes."""
    (folder / "link").symlink_to("pki")
    shutil.copytree(folder / "out/small/client", folder / "copy/client")
    run = publish(folder, directory, "--before", "4000")
    assert run.status == 1
    assert "private keys" in run.err
    assert len(list((folder / "pki/small/generations").iterdir())) == 1


def test_a_folder_of_its_own_in_the_output_can_be_published(folder):
    assert publish(folder, "out/small/published").status == 0


def test_the_web_server_can_read_everything_whatever_the_umask(folder):
    def list_modes():
        return {path.stat().st_mode & 0o777 for path in (folder / "srv", *folder.glob("srv/**/*"))}

    umask = os.umask(0o077)
    try:
        assert publish(folder, "srv/www").status == 0
    finally:
        os.umask(umask)
    assert list_modes() == {0o755, 0o644}

    # As an earlier version has left them.
    for path in ("", "members", "members/small-1", "members/small-1/peer.pem"):
        (folder / "srv/www/small" / path).chmod(0o600 if path.endswith(".pem") else 0o700)
    assert publish(folder, "srv/www").out == ""
    assert list_modes() == {0o755, 0o644}
