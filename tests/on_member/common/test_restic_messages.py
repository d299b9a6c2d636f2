"""Read restic's messages; tests/real_etcd/test_backups_to_s3.py gets them from real programs."""

import pytest

from imagegen.on_member.common.restic_messages import MISSING_REPOSITORY, hide_secrets


@pytest.mark.parametrize(
    ("message", "is_missing"),
    [
        ("Stat: The specified key does not exist.", True),
        ("Stat: The specified bucket does not exist", True),
        ("<config/> does not exist", True),
        ("Lstat: file does not exist", True),
        ("stat /mnt/backups/config: no such file or directory", True),
        ("The AWS Access Key Id you provided does not exist in our records.", False),
        ("The specified access key does not exist", False),
        ("unable to read root certificate: open /ca.pem: no such file or directory", False),
        ("[Errno 2] No such file or directory: 'restic'", False),
        ("x509: certificate signed by unknown authority", False),
    ],
)
def test_only_a_message_about_the_repository_shows_that_it_is_missing(message, is_missing):
    assert bool(MISSING_REPOSITORY.search(message)) is is_missing


@pytest.mark.parametrize(
    "message",
    [
        'Head "https://etcd:staple@host/config": cause',
        'parse "https://etcd:a staple@b@host/": cause',
        'parse "https://etcd:staple/x@host/": invalid port ":staple" after host: cause',
        "host rejects battery-staple: cause",
    ],
)
def test_secrets_are_hidden_but_not_the_cause(message):
    hidden = hide_secrets(message, {"AWS_SECRET_ACCESS_KEY": "battery-staple", "OS_PASSWORD": ""})
    assert "staple" not in hidden
    assert "host" in hidden
    assert hidden.endswith(": cause")
