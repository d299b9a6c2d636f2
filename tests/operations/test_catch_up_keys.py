"""Which certificates a store takes over from the members."""

import pytest

from imagegen.operations.catch_up.keys import ForeignLeaf, find_credential, take_over_leaf
from imagegen.pki.model import Role
from imagegen.pki.pem import parse_certificates
from tests.harness.simulation.operator import read_pki

PLACES = [(Role.SERVER, "a"), (Role.PEER, "a"), (Role.CLIENT, "client"), (Role.CLIENT, "app")]


@pytest.mark.parametrize("place", PLACES)
def test_a_certificate_replaces_only_that_of_its_role_and_owner(simulated, place):
    pki = read_pki(simulated)
    text = pki.members["b"].server.certificate_pem
    leaves = {
        (role, owner): ForeignLeaf(role=role, owner=owner, chain=parse_certificates(text))
        for role, owner in PLACES
    }
    new = take_over_leaf(pki, leaves[place], find_credential(pki, leaves[place]))
    assert [at for at, leaf in leaves.items() if leaf.has_key_of(find_credential(new, leaf))] == [
        place
    ]
