"""What a probe makes of failed and slow requests. test_probe.py has real etcd."""

from contextlib import nullcontext
from datetime import timedelta
from itertools import count
from unittest.mock import Mock

import pytest

from imagegen.client.errors import Cause, DeniedError, RefusedError, UnreachableError
from imagegen.health.probe import MemberProbe, probe_client_port, probe_members
from imagegen.session.session import Session
from tests.conftest import NOW
from tests.health.builders import build_status


@pytest.fixture
def etcd():
    return Mock(certificate=b"", fetch_status=lambda: build_status("a"))


def ask(etcd, times=None):
    caller = Mock(connect=lambda _: nullcontext(etcd))
    caller.clock.now.side_effect = times or count()
    return probe_client_port(caller, MemberProbe(name="a", client_url="https://a:2379"))


@pytest.mark.parametrize(
    ("error", "is_good", "is_bad"),
    [
        (DeniedError("permission denied", where="a"), True, False),
        *((RefusedError("later", where="a", code=code), False, True) for code in (4, 8, 14)),
        (RefusedError("another reason", where="a"), False, False),
        (UnreachableError("no answer", where="a", cause=Cause.SILENT), False, True),
        (UnreachableError("closed", where="a", cause=Cause.DISCONNECTED), False, False),
    ],
)
def test_only_some_failures_prove_that_there_is_no_quorum(etcd, error, is_good, is_bad):
    etcd.read_with_quorum.side_effect = etcd.list_members.side_effect = error
    probe = ask(etcd)
    assert (probe.quorum_read.is_good, probe.quorum_read.is_bad) == (is_good, is_bad)
    assert (probe.error, probe.member_list) == (None, None)
    assert probe.authentication_error is (error if is_good else None)


def test_one_slow_response_is_ignored(etcd):
    assert ask(etcd, [10, 11, 20, 29, 30, 33, 40, 42]).response_seconds == 3


def test_a_position_that_keeps_changing_is_unknown(etcd):
    assert ask(etcd).position.revision == 100
    etcd.fetch_status = Mock(side_effect=(build_status("a", revision=n) for n in count()))
    assert ask(etcd).position is None


def test_a_clock_is_compared_even_if_the_peer_port_rejects_this_machine(simulated):
    simulated["b"].server.clock = NOW + timedelta(hours=2)
    expected = Session.from_spec(simulated.spec, simulated.pki).expected
    probes = probe_members(expected, clock=lambda: NOW, who=simulated.who)
    assert [probe.clock_skew for probe in probes] == [None, timedelta(hours=2), None]
