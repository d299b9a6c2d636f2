"""`status` tries each member with a revoked certificate."""

from unittest.mock import Mock

import pytest

from imagegen.live.errors import RefusedError, UnreachableError
from imagegen.live.revocation_check import accepts_certificate
from imagegen.pki.model import Role
from tests.harness.simulation.operator import REVOKE, SSH, STATUS


def test_members_accept_a_revoked_certificate_until_their_scripts_have_run(simulated):
    simulated.imagegen(*REVOKE)
    assert "accepts revoked certificates" in simulated.try_imagegen(*STATUS).stdout
    simulated.imagegen(*REVOKE, *SSH)
    assert "CRL" not in simulated.imagegen(*STATUS)


def test_a_busy_member_is_asked_again_and_a_refused_request_has_passed_tls():
    late = UnreachableError("no answer", where="a")
    late.__cause__ = TimeoutError()
    caller = Mock(fetch=Mock(side_effect=[late, RefusedError("no", where="a"), late, late]))
    assert accepts_certificate(caller, "a", Role.PEER, attempts=2)
    with pytest.raises(UnreachableError):
        accepts_certificate(caller, "a", Role.PEER, attempts=2)
