"""A revocation concerns the key, also in a store that learns of it late."""

import json
import re
from unittest.mock import Mock

import pytest
from cryptography import x509

from imagegen.pki.model import Role
from imagegen.pki.sign import update_crls
from imagegen.store.store import Store
from tests.harness.simulation.operator import (
    APPLY,
    BUILD,
    CATCH_UP,
    DIFF,
    RENEW,
    REVOKE,
    SSH,
    add_backups,
    is_accepted,
    read_certificate,
    read_pki,
    refuse,
    run_printed,
)
from tests.helpers.command import Run
from tests.helpers.kinds import list_kinds
from tests.helpers.own_certificates import name_files
from tests.real_etcd.brought import CLIENT, SERVER, BroughtCa


@pytest.fixture
def old(simulated, tmp_path):
    return simulated.share_with(tmp_path / "old")


@pytest.mark.parametrize("option", ["--serial", "--certificate"])
def test_all_certificates_for_a_key_are_revoked(simulated, old, option):
    old.imagegen(*RENEW, "--client", "app")
    values = {
        "--serial": f"{read_certificate(read_pki(simulated).clients['app']).serial_number:x}",
        "--certificate": str(old.pki / "made/clients/app.pem"),
    }
    simulated.imagegen(*RENEW, "--client", "app")
    sibling, revoke = read_pki(simulated).clients["app"], (*REVOKE[:3], option, values[option])
    run_printed(simulated, refuse(simulated, *revoke), "certs renew")  # it would lock out "app"
    simulated.imagegen(*revoke)
    pki = read_pki(simulated)
    assert read_certificate(sibling).serial_number in pki.revoked
    assert read_certificate(pki.clients["app"]).serial_number not in pki.revoked


@pytest.mark.parametrize("command", [RENEW, (*BUILD, "--reissue")])
def test_a_key_that_an_earlier_version_has_revoked_in_part_is_not_signed_again(
    simulated, calendar, command
):
    first, store = read_pki(simulated).clients["app"], Store(simulated.pki, "made")
    simulated.imagegen(*RENEW, "--client", "app")
    revoked = {Role.SERVER: {read_certificate(first).serial_number: simulated.now}}
    with store.lock():
        pki = update_crls(read_pki(simulated), revoked, cluster="made", now=simulated.now)
        store.save(simulated.record, pki)
    calendar.skip(days=1200)
    simulated.imagegen(*command)
    assert read_pki(simulated).clients["app"].key_pem != first.key_pem


def test_the_hint_of_a_refused_revocation_spares_the_replacement(simulated):
    stolen = read_pki(simulated).clients["app"]
    simulated.imagegen(*REVOKE)
    simulated.imagegen(*BUILD)
    simulated.imagegen(*RENEW, "--member", "c", *SSH)
    run_printed(simulated, simulated.run_script("c", "revoke").stderr, "certs revoke")
    simulated.run_scripts("revoke")
    assert is_accepted(simulated, read_pki(simulated).clients["app"])
    assert not is_accepted(simulated, stolen)


def test_an_old_copy_does_not_renew_a_revoked_client(simulated, old):
    simulated.imagegen(*REVOKE, *SSH)
    refuse(old, *RENEW, "--client", "app", *SSH, kind="old-store")


def test_catch_up_revokes_what_the_old_copy_has_signed_for_a_revoked_key(simulated, old):
    simulated.imagegen(*REVOKE, *SSH)
    old.imagegen(*RENEW, "--client", "app")
    stolen = read_pki(old).clients["app"]
    old.imagegen(*CATCH_UP)
    old.imagegen(*APPLY, *SSH)
    assert read_pki(old).clients["app"].key_pem != stolen.key_pem
    assert not is_accepted(old, stolen)


@pytest.mark.slow
def test_catch_up_takes_revocations_before_a_step_of_a_rotation(simulated, tmp_path):
    rotate = ("certs", "rotate-ca", "cluster.yaml", "--client", *SSH)
    simulated.imagegen(*rotate)
    old = simulated.share_with(tmp_path / "old")
    stolen = read_pki(old).clients["app"].key_pem
    simulated.imagegen(*REVOKE, *SSH)
    simulated.imagegen(*rotate, "--next")
    old.imagegen(*CATCH_UP)
    assert read_pki(old).clients["app"].key_pem != stolen


def test_catch_up_takes_over_the_revocations_of_peers(simulated, old):
    simulated.imagegen(*REVOKE[:3], "--serial", "1234", *SSH)
    old.imagegen(*CATCH_UP)
    assert 0x1234 in read_pki(old).get_revoked_at(Role.PEER)


@pytest.mark.slow
def test_catch_up_works_with_expired_cas(simulated, old, calendar):
    stolen = read_pki(old).clients["app"].key_pem
    simulated.imagegen(*REVOKE, *SSH)
    calendar.skip(days=4000)
    assert "imagegen certs renew" in refuse(old, *REVOKE)
    old.imagegen(*CATCH_UP)
    old.imagegen(*RENEW, *SSH)
    old.imagegen(*DIFF)
    assert read_pki(old).clients["app"].key_pem != stolen


@pytest.mark.slow
def test_a_member_is_revoked_with_the_certificates_that_catch_up_took_over(simulated, old):
    simulated.imagegen(*RENEW, "--new-keys", "--member", "a", *SSH)
    old.imagegen(*CATCH_UP)
    old.imagegen(*RENEW, "--before", "0", *SSH)
    old.imagegen(*REVOKE[:3], "--member", "a")
    lost = read_certificate(read_pki(simulated).members["a"].peer)
    assert lost.serial_number in read_pki(old).revoked


@pytest.mark.slow
def test_a_new_ca_ends_the_certificates_that_only_the_lost_copy_knew(simulated, old):
    """Follow docs/store.md."""
    simulated.imagegen(*RENEW, *SSH)
    lost = read_pki(simulated).clients["app"]
    old.imagegen(*CATCH_UP)
    assert "incomplete-revocation" in list_kinds(old.imagegen(*REVOKE, *SSH))
    assert is_accepted(old, lost)
    for options in ((), ("--next",), ("--next",)):
        old.imagegen("certs", "rotate-ca", "cluster.yaml", "--client", *SSH, *options)
    assert not is_accepted(old, lost)
    assert read_pki(old).clients["app"].key_pem != lost.key_pem


def test_the_secrets_that_a_stolen_member_shares_are_named(authenticated):
    add_backups(authenticated)
    renewal = authenticated.imagegen("certs", "renew", "--member", "b", "--new-keys")
    assert "token-key-kept" in list_kinds(renewal)
    authenticated.stop("b")
    output = authenticated.imagegen("certs", "revoke", "--member", "b", "--dry-run")
    assert re.findall(r"(\S+): all members share", output) == [
        "authentication",
        "backup.client",
        "backup",
    ]


def test_two_cas_may_use_the_same_serial_number(tmp_path, monkeypatch):
    monkeypatch.setattr(x509, "random_serial_number", Mock(side_effect=[8, 9, 1, 2, 1]))
    ca, peer_ca = BroughtCa(tmp_path), BroughtCa(tmp_path, "peer-ca")
    own = {"usages": (SERVER, CLIENT), "names": ["a"], "addresses": ["192.0.2.11", "127.0.0.1"]}
    ca.issue("app", usages=[CLIENT])
    ca.issue("server", **own)
    peer_ca.issue("peer", **own)
    monkeypatch.undo()
    members = {"a": {"server": name_files("server"), "peer": name_files("peer")}}
    imports = {"ca": name_files("ca"), "peer_ca": name_files("peer-ca"), "members": members}
    spec = {"cluster": "c", "members": [{"name": "a", "address": "192.0.2.11"}]}
    (tmp_path / "cluster.yaml").write_text(json.dumps(spec | {"pki": {"imports": imports}}))
    for command in ("build", "certs revoke --certificate app.pem --yes", "build --force"):
        run = Run(*command.split(), cwd=tmp_path)
        assert run.status == 0, run.err
    pki = Store(tmp_path / "pki", "c").load_existing().pki
    assert (1 in pki.get_revoked_at(Role.SERVER), 1 in pki.get_revoked_at(Role.PEER)) == (
        True,
        False,
    )
