"""A run that a member has missed continues without repeating its work."""

from tests.harness.simulation.operator import (
    APPLY,
    BUILD,
    RENEW,
    REVOKE,
    SSH,
    is_accepted,
    read_pki,
)
from tests.helpers.kinds import list_kinds


def interrupt(cluster, *command):
    cluster.power_off("c")
    cluster.imagegen(*command, *SSH, status=1)
    cluster.power_on("c")


def test_a_renewal_does_not_replace_its_new_keys_again(simulated):
    interrupt(simulated, *RENEW, "--new-keys")
    pki = read_pki(simulated)
    simulated.imagegen(*RENEW, "--new-keys", *SSH)
    assert read_pki(simulated) == pki
    key = simulated["c"].server.locate("/etc/etcd/peer-key.pem")
    assert key.read_text() == pki.members["c"].peer.key_pem


def test_a_revocation_spares_the_clients_new_certificate(simulated):
    interrupt(simulated, *REVOKE)
    simulated.imagegen(*BUILD)
    assert list_kinds(simulated.imagegen(*REVOKE, *SSH)).count("newer-certificate") == 1
    assert is_accepted(simulated, read_pki(simulated).clients["app"])


def test_a_restart_is_not_repeated(simulated):
    simulated["c"].server.lacks = frozenset({"openssl"})
    simulated.imagegen(*APPLY, "--restart", *SSH, status=1)
    assert simulated["b"].server.starts == 1
    simulated["c"].server.lacks = frozenset()
    simulated.imagegen(*APPLY, "--restart", *SSH)
    assert [server.starts for server in simulated.etcd.servers] == [1, 1, 1]
