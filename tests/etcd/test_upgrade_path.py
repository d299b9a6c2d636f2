"""imagegen.etcd.upgrade_path: the releases to install on the way to another one."""

import pytest

from imagegen.etcd.upgrade_path import find_missing_steps, plan_upgrade_path
from imagegen.etcd.versions import BEFORE_LEAVING, Version, is_corrupting


@pytest.mark.parametrize(
    ("running", "wanted", "minors"),
    [
        ("3.4.23", "3.7.3", [5, 6, 7]),
        ("3.4.23", "3.5.35", [5]),
        ("3.5.16", "3.6.16", [5, 6]),
        ("3.5.35 3.4.23", "3.6.16", [5, 6]),
        ("3.5.35 3.6.16", "3.6.16", [6]),
        ("3.6.10", "3.7.3", [6, 7]),
        ("3.6.11", "3.7.3", [7]),
        ("3.5.35", "3.5.16", [5]),
        ("3.6.16", "3.5.35", [5]),
    ],
)
def test_upgrades_take_one_minor_version_at_a_time(running, wanted, minors):
    """Stop only at releases that can be upgraded further and that do not corrupt data."""
    path = plan_upgrade_path(Version.parse(wanted), map(Version.parse, running.split()))
    assert [step.release.minor for step in path] == minors
    assert str(path[-1]) == wanted
    for step in path[:-1]:
        assert step.release >= BEFORE_LEAVING[step.release.minor]
        assert not is_corrupting(step.release)
        assert f"upgrade_3_{step.release.minor + 1}" in step.source


@pytest.mark.parametrize(
    ("running", "releases", "missing"),
    [
        ("3.4.23", "3.5.36 3.6.17 3.7.4", []),
        ("3.4.23", "3.5.36 3.7.4", [6]),
        ("3.4.23", "3.6.17 3.7.4", [5]),
        ("3.4.23", "3.5.16 3.6.17", [5]),  # 3.5.16 cannot be upgraded to 3.6
        ("3.7.4 3.6.17 3.6.17", "3.6.17 3.7.4", []),
        ("3.5.36", "3.7.4", [6]),
    ],
)
def test_missing_steps(running, releases, missing):
    versions = [Version.parse(release) for release in releases.split()]
    steps = find_missing_steps(versions, map(Version.parse, running.split()))
    assert [step.release.minor for step in steps] == missing
