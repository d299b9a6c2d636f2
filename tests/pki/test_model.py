"""imagegen.pki.model: properties of a PKI."""

from dataclasses import replace

import pytest

from imagegen.pki.leaves import plan_member_leaves
from imagegen.pki.model import CLIENT_CA, ONE_CA, PEER_CA, Role
from tests.pki.clusters import create_cluster, issue


@pytest.mark.parametrize("layout", ["separate", "lab"])
def test_the_layout_determines_the_number_of_cas(layout):
    """The result must be the same for CAs without their keys."""
    cluster = create_cluster(layout)
    pki = issue(cluster).pki
    without_keys = replace(
        pki, ca=replace(pki.ca, key_pem=None), peer_ca=replace(pki.peer_ca, key_pem=None)
    )
    for variant in (pki, without_keys):
        assert variant.has_one_ca == cluster.one_credential == (layout == "lab")
        names = [ONE_CA] if layout == "lab" else [CLIENT_CA, PEER_CA]
        assert [authority.name for authority in variant.authorities] == names


@pytest.mark.parametrize("layout", ["separate", "lab"])
def test_roles_match_the_leaves_of_a_member(layout):
    cluster = create_cluster(layout)
    pki = issue(cluster).pki
    leaves = plan_member_leaves(cluster, cluster.members[0])
    assert pki.roles == tuple(leaf.role for leaf in leaves)
    assert {pki.get_role_at(Role.SERVER), pki.get_role_at(Role.PEER)} == set(pki.roles)
    member = pki.members["etcd-1"]
    assert member.get_credential(pki.get_role_at(Role.SERVER)) == member.server
    assert member.get_credential(pki.get_role_at(Role.PEER)) == member.peer
    assert pki.get_authority_of(pki.get_role_at(Role.PEER)) == pki.peer_ca
    assert pki.get_authority_of(Role.CLIENT) == pki.ca
