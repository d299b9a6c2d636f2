"""Test how images are created."""

from dataclasses import replace

from imagegen.lab.debian_image import DebianMirror
from tests.harness.virtual.architecture import ARCHITECTURES, ARM64
from tests.harness.virtual.image import RELEASES, TRIXIE

ARCHIVE, SECURITY = "http://mirror.test/debian/", "http://mirror.test/debian-security/"


def test_an_expired_package_index_is_accepted_like_on_the_host() -> None:
    """Accept an expired index of Debian testing, which a daily mirror may still serve."""
    still, moving = (
        DebianMirror(ARCHIVE, SECURITY, allows_expired_indexes=standing).list_sources("forky")
        for standing in (True, False)
    )
    assert still[0] == f"deb [check-valid-until=no] {ARCHIVE} forky main"
    assert moving == (f"deb {ARCHIVE} forky main", f"deb {SECURITY} forky-security main")


def test_an_image_is_of_one_architecture() -> None:
    """Check that images of each architecture have their own cache name and kernel."""
    arm = replace(TRIXIE, architecture=ARM64)
    assert "linux-image-cloud-arm64" in arm.packages
    assert "linux-image-cloud-arm64" not in TRIXIE.packages
    releases = [
        replace(release, architecture=architecture)
        for release in RELEASES.values()
        for architecture in ARCHITECTURES.values()
    ]
    assert len({release.name for release in releases}) == len(releases)
