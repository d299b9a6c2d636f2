"""imagegen.etcd.advisories: the table, and the reports about a release."""

from datetime import UTC, datetime, time, timedelta

import pytest

from imagegen.base.problems import Problem, Severity
from imagegen.etcd.advisories import (
    ADVISORIES,
    AS_OF,
    CRL_IGNORED,
    END_OF_SUPPORT,
    STALE_AFTER,
    Advisory,
    check_release,
    find_fixed_release,
    list_missing_fixes,
    unsupported_since,
)
from imagegen.etcd.variables import SETTINGS
from imagegen.etcd.versions import Version, is_corrupting

#: A day on which the table is up to date and only etcd 3.4 is unsupported.
NOW = datetime.combine(AS_OF, time(12), UTC)
FIXES = [(advisory, first) for advisory in ADVISORIES for first in advisory.fixed_releases.since]


def check(text: str, **options: object) -> list[Problem]:
    """Check a release on that day."""
    return list(check_release(Version.parse(text), **{"now": NOW, **options}))


def list_names(text: str, *settings: str) -> set[str]:
    return {advisory.name for advisory in list_missing_fixes(Version.parse(text), settings)}


# --- the table ------------------------------------------------------------------------


def test_every_advisory_has_a_unique_name_and_a_source():
    assert len({advisory.name for advisory in ADVISORIES}) == len(ADVISORIES)
    for advisory in ADVISORIES:
        assert advisory.source.startswith("github.com/etcd-io/etcd/"), advisory
        assert advisory.effect, advisory
        assert not advisory.effect.endswith("."), advisory
        assert not advisory.setting or advisory.setting in SETTINGS, advisory


@pytest.mark.parametrize("advisory", ADVISORIES, ids=lambda advisory: advisory.name)
def test_fixed_releases_cover_consecutive_minor_versions(advisory):
    """If 3.5 and 3.7 have a fix, 3.6 must have it as well."""
    minors = [first.minor for first in advisory.fixed_releases.since]
    assert minors == list(range(minors[0], minors[-1] + 1))
    assert advisory.fixed_releases.until is None


@pytest.mark.parametrize(
    ("advisory", "first"), FIXES, ids=[f"{advisory.name} {first}" for advisory, first in FIXES]
)
def test_only_releases_before_the_fix_are_affected(advisory: Advisory, first: Version):
    settings = {advisory.setting}
    assert not advisory.affects(first, settings)
    assert not advisory.affects(first._replace(patch=first.patch + 1), settings)
    if first.patch:
        assert advisory.affects(first._replace(patch=first.patch - 1), settings)


def test_a_minor_version_without_a_backport_stays_affected():
    """Support for 3.4 ended before the fixes of July 2026; 3.8 has them from the start."""
    assert {"CVE-2026-73500", "CVE-2026-73499"} <= list_names("3.4.45")
    assert "CVE-2026-44283" not in list_names("3.4.45")
    assert list_names("3.8.0", CRL_IGNORED.setting) == set()


def test_alarms_that_switch_off_permission_checks():
    """Only 3.4 and 3.5 are affected: the first 3.6 checks permissions before it applies."""
    affected = [
        text
        for text in ("3.4.45", "3.5.35", "3.5.36", "3.6.0", "3.7.0")
        if "etcd-io/etcd#22386" in list_names(text)
    ]
    assert affected == ["3.4.45", "3.5.35"]


def test_some_advisories_apply_only_with_a_setting():
    assert CRL_IGNORED.name not in list_names("3.5.16")
    assert CRL_IGNORED.name in list_names("3.5.16", CRL_IGNORED.setting)
    assert CRL_IGNORED.name in list_names("3.4.45", CRL_IGNORED.setting)


def test_the_table_excludes_releases_that_must_not_run():
    """The releases that corrupt data are rejected elsewhere."""
    for advisory in ADVISORIES:
        assert not any(is_corrupting(first) for first in advisory.fixed_releases.since)
        assert "13766" not in advisory.name


@pytest.mark.parametrize(
    ("version", "fixed"),
    [
        ("3.4.23", "3.5.37"),
        ("3.5.16", "3.5.37"),
        ("3.5.37", "3.5.37"),
        ("3.6.0", "3.6.18"),
        ("3.7.0", "3.7.5"),
        ("3.8.2", "3.8.2"),
    ],
)
def test_the_first_release_with_all_fixes(version, fixed):
    """Use the next minor version if the fixes were not backported."""
    assert str(find_fixed_release(ADVISORIES, Version.parse(version))) == fixed


def test_support_ends_at_midnight():
    """A minor version without an announced date is supported."""
    for minor, end in END_OF_SUPPORT.items():
        version = Version(3, minor, 99)
        midnight = datetime.combine(end, time(), UTC)
        assert unsupported_since(version, midnight) == end
        assert unsupported_since(version, midnight - timedelta(seconds=1)) is None
    assert unsupported_since(Version(3, 7, 0), NOW) is None


# --- the reports ----------------------------------------------------------------------


def test_one_warning_lists_all_missing_fixes():
    """Name each advisory and each effect once, and one release that has all fixes."""
    [problem] = check("3.5.16", where="c.yaml: install.release.version")
    assert problem.severity is Severity.WARNING
    assert problem.where == "c.yaml: install.release.version"
    assert problem.hint == "use 3.5.37 or newer"
    for advisory in ADVISORIES:
        assert problem.what.count(advisory.name) == (advisory is not CRL_IGNORED)
        assert problem.what.count(advisory.effect) == (advisory is not CRL_IGNORED)


def test_releases_with_all_fixes_have_no_warnings():
    for text in ("3.5.37", "3.6.18", "3.7.5", "3.8.0"):
        assert check(text) == []


@pytest.mark.parametrize("version", ["3.5.36", "3.6.17", "3.7.4"])
def test_the_newest_advisories_are_warnings(version):
    [note] = check(version)
    assert note.severity is Severity.WARNING
    assert "power cut" in note.what
    assert ("can read all keys" in note.what) == (version != "3.7.4")


def test_ended_support_is_a_separate_warning():
    [lacks, ended] = check("3.4.45")
    assert "3.5.37" in lacks.what
    assert ended.severity is Severity.WARNING
    assert "2026-06-01" in ended.what
    assert "3.5" in ended.hint


def test_a_package_gets_one_note():
    """Distributions backport fixes, so the note links to the package's tracker."""
    [note] = check("3.4.23", tracker="https://tracker.example.org")
    assert note.severity is Severity.NOTE
    assert "2026-06-01" in note.what
    assert "3.4.23" in note.what
    assert all(advisory.name in note.what for advisory in list_missing_fixes(Version(3, 4, 23)))
    assert "https://tracker.example.org" in note.hint
    assert check("3.5.37", tracker="https://tracker.example.org") == []


def test_an_outdated_table_is_reported_as_a_note():
    """Report it after 180 days, whichever release was checked."""
    for text, options in (("3.5.37", {}), ("3.5.37", {"tracker": "t"})):
        assert check(text, now=NOW + STALE_AFTER, **options) == []
        [note] = check(text, now=NOW + STALE_AFTER + timedelta(days=1), **options)
        assert note.severity is Severity.NOTE
        assert str(AS_OF) in note.what
        assert "181 days" in note.what
        assert "etcd/security/advisories" in note.hint
