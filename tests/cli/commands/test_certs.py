"""`imagegen certs` does not save certificates that would stop a cluster."""

from datetime import timedelta

import pytest

from imagegen.base.problems import Problem
from tests.helpers.command import tree


def test_no_certificate_is_signed_by_a_ca_that_has_expired(simulated):
    later = (simulated.now + timedelta(days=4000)).isoformat()
    before = tree(simulated.pki)
    renew = ("certs", "renew", "cluster.yaml", "--member", "a", "--now", later)
    assert "Renew all certificates together" in simulated.imagegen(*renew, status=1)
    assert tree(simulated.pki) == before


@pytest.mark.parametrize("command", ["renew", "rotate-ca --next --offline"])
def test_a_certificate_that_etcd_would_reject_is_not_saved(simulated, monkeypatch, command):
    simulated.imagegen("certs", "rotate-ca", "cluster.yaml", "--peer")
    faults = [Problem(where="a", what="etcd would reject it")]
    monkeypatch.setattr(
        "imagegen.operations.certs.certificates.check_credential", lambda *_, **__: faults
    )
    before = tree(simulated.pki)
    output = simulated.imagegen("certs", *command.split(), "cluster.yaml", status=1)
    assert "etcd would reject it" in output
    assert tree(simulated.pki) == before
