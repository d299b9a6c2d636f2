"""How each kind of difference is shown, and what it means for running members."""

import pytest

from imagegen.builder.changes import (
    ChangeEffect,
    compare_client_files,
    compare_member,
    shorten_certificate,
)
from imagegen.documents import guest
from imagegen.session.seed_summary import summarize_seed
from imagegen.store.last_build import BuiltMember, Choices, LastBuild
from tests.pki.chains import ca_true, leaf, make

CA = make("ca", None, ca_true())


def summarize(path, content, **attributes):
    files = [{"path": path, "content": content, **attributes}] if content else []
    return summarize_seed({}, "", {"write_files": files})


@pytest.fixture
def compare(small_cluster):
    def compare(path, before, after, **attributes):
        last = LastBuild(
            members={"a": BuiltMember(choices=Choices(), seed=summarize(path, before))}
        )
        return list(compare_member(small_cluster, "a", last, summarize(path, after, **attributes)))

    return compare


@pytest.mark.parametrize(
    ("path", "before", "after", "what", "effect"),
    [
        (guest.ETCD_DEFAULTS, "ETCD_A=1", "ETCD_A=2", "ETCD_A", "RESTART"),
        (guest.ETCD_DEFAULTS, "ETCD_NAME=a", "ETCD_NAME=b", "ETCD_NAME", "REPLACE"),
        (guest.ETCD_DEFAULTS, "", "ETCD_A=2", None, "RESTART"),
        (guest.CONFIG, "damaged", '{"a": 1, "files": {}}', "first boot's a", "IGNORED"),
        (guest.CONFIG, '{"a": 1}', "", None, "IGNORED"),
        (guest.ETCD_DROPIN, "A=1", "A=2", None, "RESTART"),
        (guest.BACKUP_TIMER, "", "# new", None, "APPLY"),
        (guest.HOSTS, "::1 a", "::1 b", None, "IGNORED"),
        ("/etc/motd", "# a", "# b", None, "IGNORED"),
    ],
)
def test_the_effect_of_a_file(compare, path, before, after, what, effect):
    [change] = compare(path, before, after)
    assert (change.what, change.effect.name) == (what or path, effect)


@pytest.mark.parametrize("path", [guest.ETCD_DROPIN, guest.HOSTS, "/etc/etcdctl.env"])
def test_a_comment_is_no_change_but_a_mode_is(compare, path):
    assert not compare(path, "A=1\n", "# why\n\nA=1\n", permissions="0644")
    [change] = compare(path, "A=1\n", "A=1\n", permissions="0444")
    assert "0444" in change.after


def test_only_changed_lines_are_shown_and_at_most_forty(compare):
    [change] = compare("/etc/motd", "a\nb\n", "a\nc\n")
    assert change.after.splitlines() == ["@@ -2 +2 @@", "-b", "+c"]
    for count, last in ((39, "+a"), (42, "(3 more lines)")):
        [change] = compare("/etc/motd", "", "a\n" * count)
        assert change.after.splitlines()[-1] == last


def test_secrets_are_only_named(compare):
    [new], [other] = (compare("/key", before, leaf(CA).key_pem) for before in ("", CA.key_pem))
    assert (new.before, new.after, other.after) == ("", "a private key", "another private key")
    [change] = compare("/password", "old", "secret", permissions="0640")
    assert change.before == change.after == "(not shown)"


def test_certificates_are_compared_by_their_fields(compare, small_cluster):
    path = small_cluster.credential_paths.server
    old, new = (leaf(CA, names=["a", name]).pem for name in "bc")
    assert not compare(path, old, f"{old}\n")
    [change] = compare(path, old, new)
    assert change.effect is ChangeEffect.HANDSHAKE
    assert shorten_certificate(change).after == "new, with c, without b"
    for rest, shown in (
        ("", ""),
        (old[:99], "not a certificate"),
        (old[:99] + old[199:], "not a certificate"),
    ):
        [change] = compare(path, old, rest)
        assert shorten_certificate(change).after == shown


@pytest.mark.parametrize(
    ("built", "effect"), [("b", "FIRST_BOOT"), ("a", "UNKNOWN"), ("", "UNKNOWN")]
)
def test_a_member_without_a_last_seed(small_cluster, built, effect):
    last = LastBuild(members=dict.fromkeys(built, BuiltMember(choices=Choices())))
    [change] = compare_member(small_cluster, "a", last, summarize("/a", "a"))
    assert change.effect.name == effect


def test_only_a_removed_client_needs_a_revocation():
    old = dict.fromkeys(("client/a.pem", "client/b.pem", "client/patroni/client.pem"), "old")
    changes = compare_client_files(old, {"client/b.pem": "new"})
    assert [change.effect.name for change in changes] == ["LET_IN", "CALLER", "CALLER"]
