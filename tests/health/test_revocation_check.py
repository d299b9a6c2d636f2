"""`status` tries each member with a revoked certificate."""

from dataclasses import replace
from datetime import timedelta
from unittest.mock import Mock

import pytest
from cryptography import x509

from imagegen.client.errors import RefusedError, UnreachableError
from imagegen.health import revocation_check
from imagegen.health.revocation_check import accepts_certificate
from imagegen.pki.model import Role
from imagegen.session.session import Session
from tests.harness.simulation.operator import REVOKE, SSH, STATUS, read_pki
from tests.health.builders import answering


def test_members_accept_a_revoked_certificate_until_their_scripts_have_run(simulated):
    simulated.imagegen(*REVOKE)
    assert "accepts revoked certificates" in simulated.imagegen(*STATUS, status=1)
    simulated.imagegen(*REVOKE, *SSH)
    assert "CRL" not in simulated.imagegen(*STATUS)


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
