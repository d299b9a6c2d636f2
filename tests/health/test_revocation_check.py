"""`status` tries each member with a revoked certificate."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest.mock import Mock

import pytest
from cryptography import x509

from imagegen.client.errors import RefusedError, UnreachableError
from imagegen.etcd.advisories import CRL_IGNORED
from imagegen.health import revocation_check
from imagegen.health.revocation_check import accepts_certificate
from imagegen.pki.model import Role
from imagegen.session.session import Session
from tests.harness.simulation.operator import REVOKE, SSH, STATUS, read_certificate, read_pki
from tests.health.builders import answering
from tests.helpers.command import append


def test_members_accept_a_revoked_certificate_until_their_scripts_have_run(simulated):
    simulated.imagegen(*REVOKE)
    assert "accepts revoked certificates" in simulated.imagegen(*STATUS, status=1)
    simulated.imagegen(*REVOKE, *SSH)
    assert "CRL" not in simulated.imagegen(*STATUS)


def test_a_workstations_fast_clock_does_not_make_members_reject_the_probe(simulated):
    now = datetime.now(UTC)
    simulated.imagegen(*REVOKE, "--now", (now + timedelta(hours=3)).isoformat())
    assert read_certificate(read_pki(simulated).probe).not_valid_before_utc < now
    assert "accepts revoked certificates" in simulated.imagegen(*STATUS, status=1)


def test_the_rejection_of_a_probe_that_is_not_valid_proves_nothing(simulated, monkeypatch):
    simulated.imagegen(*REVOKE)
    monkeypatch.setattr(revocation_check, "accepts_certificate", Mock(return_value=False))
    expected = Session.from_spec(simulated.spec, simulated.pki).expected
    state = Mock(own_probes=[answering("a")])
    start = read_certificate(read_pki(simulated).probe).not_valid_before_utc
    check = partial(revocation_check.check_revocation_lists, expected, state, None)
    assert not list(check(now=start + timedelta(hours=1)))
    [unknown] = check(now=start - timedelta(hours=1))
    assert "cannot be tested" in unknown.what


def test_the_error_names_a_setting_with_which_etcd_ignores_the_crl(simulated):
    for server in simulated.etcd.servers:
        server.version = "3.5.16"
    append(
        simulated.path, f"etcd: {{settings: {{{CRL_IGNORED.setting}: 'https://0.0.0.0:2378'}}}}\n"
    )
    simulated.imagegen(*REVOKE)
    output = simulated.imagegen(*STATUS, status=1)
    assert f"ignores the CRL if {CRL_IGNORED.setting} is set" in output
    assert "out of date" not in output


def test_a_busy_member_is_asked_again_and_a_refused_request_has_passed_tls():
    late = UnreachableError("no answer", where="a")
    late.__cause__ = TimeoutError()
    caller = Mock(fetch=Mock(side_effect=[late, RefusedError("no", where="a"), late, late]))
    assert accepts_certificate(caller, "a", Role.PEER, attempts=2)
    with pytest.raises(UnreachableError):
        accepts_certificate(caller, "a", Role.PEER, attempts=2)


def test_an_expiring_crl_and_one_that_cannot_be_checked_are_reported(simulated, monkeypatch):
    simulated.imagegen(*REVOKE)
    pki, silence = read_pki(simulated), Mock(side_effect=UnreachableError("no answer", where="a"))
    expiry = x509.load_pem_x509_crl(pki.crl_pem.encode()).next_update_utc
    monkeypatch.setattr(revocation_check, "accepts_certificate", silence)
    expected = Session.from_spec(simulated.spec, simulated.pki).expected
    state = Mock(own_probes=[answering("a")])

    def check(pki, now):
        changed = replace(expected, stored=replace(expected.stored, pki=pki))
        return revocation_check.check_revocation_lists(changed, state, None, now=now)

    soon, silent = check(pki, now=expiry - timedelta(days=1))
    assert soon.what.startswith("expires on")
    assert silent.what == "did not answer, so its CRL was not checked"
    expired, old = check(replace(pki, probe=None), now=expiry + timedelta(days=1))
    assert expired.what.startswith("expired on")
    assert int(old.hint.partition("--serial ")[2], 16) in pki.revoked
