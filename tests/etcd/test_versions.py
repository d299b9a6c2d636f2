"""imagegen.etcd.versions: which releases are safe to run, and which upgrades are possible."""

import pytest

from imagegen.etcd.versions import (
    Version,
    check_upgrade_step,
    count_voters_needed_to_add,
    is_corrupting,
    parse_release,
)


@pytest.mark.parametrize(
    ("running", "new", "words"),
    [
        ("3.4.23", "3.5.16", None),
        ("3.5.16", "3.5.30", None),
        ("3.5.30", "3.5.16", None),
        ("3.5.32", "3.6.1", None),
        ("3.6.11", "3.7.0", None),
        ("3.4.23", "3.6.11", "more than one minor"),
        ("3.5.31", "3.6.11", "3.5.32"),
        ("3.6.10", "3.7.1", "3.6.11"),
        ("3.5.16", "3.4.45", "minor version downgrade"),
        ("3.4.23", "3.5.2", "corrupts data"),
        ("3.5.1", "3.5.16", "3.5.1, which corrupts"),
    ],
)
def test_upgrade_steps(running, new, words):
    """Check the rules of etcd.io's upgrade guides for 3.6 and 3.7.

    Upgrades move one minor version at a time, and never to a release that corrupts data.
    """
    problems = list(check_upgrade_step({"a": Version.parse(running)}, Version.parse(new)))
    assert bool(problems) is bool(words)
    if words:
        assert any(words in message for message, _ in problems)
        assert all(hint for _, hint in problems)


def test_one_old_member_prevents_the_upgrade():
    running = {"a": Version(3, 5, 33), "b": Version(3, 5, 16)}
    [(message, hint)] = check_upgrade_step(running, Version(3, 6, 12))
    assert message.startswith("b ")
    assert "3.5.32" in hint


def test_releases_that_corrupt_data_are_rejected():
    """Reject exactly 3.5.0 to 3.5.2. A branch without a patch level is accepted."""
    assert [patch for patch in range(6) if is_corrupting(Version(3, 5, patch))] == [0, 1, 2]
    assert parse_release("3.5") == (3, 5, 0)
    assert parse_release("3.5.3") == (3, 5, 3)
    for text in ("3.5.0", "3.5.2", "3.5.1+ds-1"):
        with pytest.raises(ValueError, match="corrupt"):
            parse_release(text)


@pytest.mark.parametrize(
    ("version", "needed"),
    [
        ("3.4.45", [1, 2, 3, 4, 5]),
        ("3.5.29", [1, 2, 3, 4, 5]),
        ("3.5.30", [1, 2, 3, 3, 4]),
        ("3.6.10", [1, 2, 3, 4, 5]),
        ("3.6.11", [1, 2, 3, 3, 4]),
        ("3.7.0", [1, 2, 3, 3, 4]),
    ],
)
def test_voters_needed_to_add_a_member(version, needed):
    """Check clusters of one to five voters.

    Before the fix all voters must run; since then, a quorum that counts the new member.
    """
    assert [
        count_voters_needed_to_add(Version.parse(version), voters) for voters in range(1, 6)
    ] == needed
