"""Plan changes of etcd's users without a cluster. Real etcd has the other tests."""

import re
from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from imagegen.base.problems import ImagegenError
from imagegen.builder.build import build_cluster
from imagegen.client import messages
from imagegen.operations import authentication
from imagegen.operations.authentication import (
    AccessState,
    EtcdUser,
    _check_operator,
    _check_versions,
    _find_locked_out,
    disable_authentication,
    encode_prefix,
    list_users,
    plan_changes,
    rotate_password,
)
from imagegen.pki.pem import get_common_name, parse_certificates
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.session.session import Session
from imagegen.store.record import ClientAdopted
from imagegen.store.store import Store
from tests.conftest import NOW
from tests.health import builders
from tests.helpers.command import edit

SPEC = """
cluster: demo
distribution: debian-13
install: {mode: release, release: {version: 3.7.4, sha256: {amd64: "%s"}}}
members: [{name: a, address: 192.0.2.1}]
authentication: true
clients:
""" % ("0" * 64)
EMPTY = AccessState(is_enabled=False, users={}, roles={})
ROOT = EtcdUser(name="root", is_root=True)


def build(folder: Path, clients: str) -> Store:
    """Build a cluster with these clients, and return its store."""
    path = folder / "cluster.yaml"
    path.write_text(SPEC + clients)
    options = Options(now=NOW, output=folder / "out", pki=folder / "pki", force=True, reissue=True)
    build_cluster(load_spec(path, now=NOW), options)
    return Store(options.pki, "demo")


@pytest.mark.parametrize(
    ("prefix", "end"),
    [("", (b"\0", b"\0")), ("/a/", (b"/a/", b"/a0")), ("é", (b"\xc3\xa9", b"\xc3\xaa"))],
)
def test_a_prefix_becomes_a_range_of_keys(prefix: str, end: tuple[bytes, bytes]) -> None:
    assert encode_prefix(prefix) == end


def test_permissions_are_granted_before_others_are_revoked_and_authentication_is_last() -> None:
    old, new = encode_prefix("/old/"), encode_prefix("/new/")
    state = AccessState(
        is_enabled=False, users={"app": {"app", "root"}}, roles={"app": {old: 2}, "root": {}}
    )
    changes = list(plan_changes([ROOT, EtcdUser(name="app", permissions={new: 0})], state))
    assert [change.call for change in changes] == [
        messages.USER_ADD,
        messages.USER_GRANT_ROLE,
        messages.ROLE_GRANT,
        messages.USER_REVOKE_ROLE,
        messages.ROLE_REVOKE,
        messages.AUTH_ENABLE,
    ]


def test_an_empty_cluster_gets_each_role_and_user_once() -> None:
    users = [ROOT, EtcdUser(name="client", is_root=True), EtcdUser(name="app")]
    changes = [change.description for change in plan_changes(users, EMPTY)]
    assert changes == [
        "create role root",
        "create user root",
        "grant role root to user root",
        "create user client",
        "grant role root to user client",
        "create user app",
        "enable authentication",
    ]


def test_passwords_are_not_in_the_text_of_a_change() -> None:
    user = EtcdUser(name="app", password="hidden")
    assert "hidden" not in repr([user, *plan_changes([user], EMPTY)])


def test_clients_with_one_common_name_share_a_user(tmp_path: Path) -> None:
    store = build(
        tmp_path,
        "- {name: a1, common_name: app, grants: [{prefix: /1/, access: readwrite}]}\n"
        "- {name: a2, common_name: app, password: true,\n"
        "   grants: [{prefix: /1/, access: read}, {prefix: /2/, access: read}]}\n",
    )
    spec = load_spec(tmp_path / "cluster.yaml", now=NOW).spec
    users = list_users(spec, store.load_existing().pki)
    assert users.keys() == {"root", "client", "app"}
    assert users["client"].is_root
    assert users["app"].permissions == {encode_prefix("/1/"): 2, encode_prefix("/2/"): 0}
    assert (tmp_path / "out/demo/client/a2-password").read_text().strip() == users["app"].password


def test_a_client_without_a_user_is_named_until_its_certificate_expires(tmp_path: Path) -> None:
    build(tmp_path, "- {name: kept}\n- {name: old, common_name: other}\n")
    store = build(tmp_path, "- {name: kept, common_name: changed}\n")
    spec, pki = load_spec(tmp_path / "cluster.yaml", now=NOW).spec, store.load_existing().pki
    users = list_users(spec, pki)
    problems = {p.where: p.hint for p in _find_locked_out(store, pki, spec, users, NOW)}
    assert problems.keys() == {"client kept", "client old"}
    assert "{name: old, common_name: other}" in problems["client old"]
    assert problems["client kept"].startswith("if the client no longer uses this certificate")
    assert "imagegen certs revoke" in problems["client kept"]
    later = NOW + timedelta(days=4000)
    assert not list(_find_locked_out(store, pki, spec, users, later))


def test_a_damaged_certificate_does_not_lock_anyone_out(tmp_path: Path) -> None:
    store = build(tmp_path, "- {name: app}\n")
    spec, pki = load_spec(tmp_path / "cluster.yaml", now=NOW).spec, store.load_existing().pki
    (store.path / "members/a/server.pem").write_text("damaged")
    assert not list(_find_locked_out(store, pki, spec, list_users(spec, pki), NOW))


def test_a_client_with_a_password_has_no_common_name(tmp_path: Path) -> None:
    """Otherwise etcd's JSON gateway would reject it. An earlier certificate causes a warning."""
    build(tmp_path, "- {name: patroni}\n")
    store = build(tmp_path, "- {name: patroni, for: patroni}\n")
    spec, pki = load_spec(tmp_path / "cluster.yaml", now=NOW).spec, store.load_existing().pki
    [certificate] = parse_certificates(pki.clients["patroni"].certificate_pem)
    assert not get_common_name(certificate)
    [warning] = _find_locked_out(store, pki, spec, list_users(spec, pki), NOW)
    assert (warning.where, warning.severity) == ("client patroni", "warning")


def test_a_removed_client_with_a_password_is_named(tmp_path: Path) -> None:
    """Its certificate has no common name, so etcd would reject it without a password."""
    build(tmp_path, "- {name: old, password: true}\n")
    store = build(tmp_path, "- {name: kept}\n")
    spec, pki = load_spec(tmp_path / "cluster.yaml", now=NOW).spec, store.load_existing().pki
    [problem] = _find_locked_out(store, pki, spec, list_users(spec, pki), NOW)
    assert (problem.where, problem.severity) == ("client old", "error")
    assert "{name: old, password: true}" in problem.hint


def test_a_new_password_is_in_the_files_before_etcd_requires_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    build(tmp_path, "- {name: app, password: true}\n")
    file, sent = tmp_path / "out/demo/client/app-password", []

    class Etcd:
        def call(self, call: object, request: Any) -> Any:
            if call is messages.USER_LIST:
                return messages.NameList(names=("app",))
            sent.append(request.password)
            assert file.read_bytes().strip() == request.password
            return None

    monkeypatch.setattr(authentication, "check_store", lambda *_: None)
    monkeypatch.setattr(authentication, "_connect", lambda *_: nullcontext(Etcd()))
    loaded = load_spec(tmp_path / "cluster.yaml", now=NOW)
    options = Options(now=NOW, output=tmp_path / "out", pki=tmp_path / "pki")
    assert file in rotate_password(loaded, options, "app")
    assert len(sent) == 1


def test_the_operator_keeps_the_role_root() -> None:
    state = AccessState(is_enabled=True, users={"admin": {"root"}, "app": {"root"}}, roles={})
    users = {"app": EtcdUser(name="app")}
    assert not list(_check_operator("admin", users, state))
    assert list(_check_operator("app", users, state))
    assert list(_check_operator("missing", users, state))


def test_an_unsafe_release_is_an_error_only_before_authentication_is_enabled() -> None:
    [error] = _check_versions({"a": "3.6.13", "b": "3.6.18"}, is_enabled=False)
    [warning] = _check_versions({"a": "3.5.16"}, is_enabled=True)
    assert (error.where, error.severity, warning.severity) == ("a", "error", "warning")


@pytest.mark.parametrize(("is_enabled", "severity"), [(False, "error"), (True, "warning")])
def test_a_release_with_a_bypass_is_refused_only_at_the_start(is_enabled, severity) -> None:
    [problem] = _check_versions({"a": "3.6.17"}, is_enabled=is_enabled)
    assert (problem.severity, "3.6.18" in problem.hint) == (severity, True)


def test_authentication_is_not_enabled_if_that_locks_a_client_out(authenticated) -> None:
    edit(authenticated.path, ", {name: web, password: true}", "")
    assert "user delete web" in authenticated.imagegen("auth", "plan")
    authenticated.imagegen("auth", "disable")
    assert "client web" in authenticated.imagegen("auth", "apply", "--yes", status=1)
    assert not authenticated.etcd.users.is_enabled


def test_a_new_key_is_suggested_only_for_a_client_that_stays(tmp_path):
    build(tmp_path, "- {name: old}\n")
    store = build(tmp_path, "- {name: new}\n")
    spec, pki = load_spec(tmp_path / "cluster.yaml", now=NOW).spec, store.load_existing().pki
    [problem] = _find_locked_out(store, pki, spec, list_users(spec, pki), NOW)
    assert ("`{name: old}`" in problem.hint, "--new-keys" in problem.hint) == (True, False)


def test_only_a_ca_from_elsewhere_may_have_unknown_clients(monkeypatch):
    expected = builders.build_cluster(
        *(ClientAdopted(at=NOW, common_name=name) for name in ("root", "old"))
    )
    assert not list(authentication._warn_of_unknown_clients(expected, {}))
    monkeypatch.setattr(authentication, "_trusts_adopted_ca", lambda _: True)
    warnings = authentication._warn_of_unknown_clients(expected, {"root": ROOT})
    assert [warning.where for warning in warnings] == ["clients", "certificate old"]


def test_an_unknown_user_is_deleted_with_a_role_that_nobody_shares():
    users = {"-x": set(), "\x1b": set(), "a": {"a", "b"}, "b": {"b"}}
    commands = authentication._list_removals(users, replace(EMPTY, users=users))
    assert list(commands) == ["user delete a", "role delete a", "user delete b"]


def test_a_password_is_not_rotated_before_its_user_exists(authenticated):
    del authenticated.etcd.users.granted["web"]
    with pytest.raises(ImagegenError, match="does not have this user yet"):
        rotate_password(authenticated.loaded, authenticated.options, "web", who=authenticated.who)


def test_authentication_is_disabled_once(authenticated):
    session = Session(authenticated.loaded, authenticated.options)
    disable = partial(disable_authentication, session, authenticated.who)
    assert [disable(), disable()] == [True, False]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_enabled", [True, False])
def test_a_password_that_leaves_the_spec_is_ended(authenticated, is_enabled):
    users = authenticated.etcd.users
    password = users.passwords["web"]
    edit(authenticated.path, ", password: true", "")
    authenticated.imagegen("certs", "renew", "--client", "web", "--new-keys")
    if not is_enabled:
        authenticated.imagegen("auth", "disable")
        # Authentication would lock out the old certificate, which has no common name.
        serial = re.findall(r"--serial (\w+)", authenticated.imagegen("auth", "plan", status=1))
        authenticated.imagegen("certs", "revoke", "--serial", *serial, "--ssh", "--yes")
    authenticated.imagegen("auth", "plan", "--exit-code", status=2)
    output = authenticated.imagegen("auth", "apply", "--yes")
    assert users.passwords["web"] != password
    assert is_enabled or output.rindex("end the password") < output.rindex("enable authentication")
    authenticated.imagegen("auth", "plan", "--exit-code")
