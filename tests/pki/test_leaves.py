"""imagegen.pki.leaves: names and addresses in leaf certificates."""

import pytest

from imagegen.pki.model import Credential
from imagegen.pki.pem import (
    describe_certificate,
)
from tests.pki.clusters import (
    create_cluster,
    issue,
)


@pytest.mark.parametrize("layout", ["separate", "lab"])
def test_certificates_have_the_names_and_addresses_of_their_member(layout):
    """They are exactly those that clients connect to and that the member connects from."""
    cluster = create_cluster(layout, extra="192.0.2.7", dns="etcd.example.org")
    pki = issue(cluster).pki

    def sans(credential: Credential) -> set[str]:
        return set(describe_certificate(credential.certificate_pem).sans)

    for member in cluster.members:
        server = {*member.server_names, *map(str, member.server_addresses)}
        peer = {*member.peer_names, *map(str, member.peer_addresses)}
        if layout == "lab":
            server = peer = server | peer
        assert sans(pki.members[member.name].server) == server
        assert sans(pki.members[member.name].peer) == peer
    first = sans(pki.members["etcd-1"].server)
    assert {"10.240.0.11", "192.0.2.7", "etcd.example.org", "127.0.0.1", "::1"} <= first
    assert "10.250.0.12" in sans(pki.members["etcd-2"].peer)


def test_common_names_distinguish_members_from_clients():
    """With one CA, members share a common name. With two, each member has its own."""
    lab, separate = issue(create_cluster("lab")).pki, issue(create_cluster("separate")).pki
    names = {describe_certificate(m.peer.certificate_pem).common_name for m in lab.members.values()}
    assert names == {"icc-etcd"} == {lab.peer_common_name}
    assert separate.peer_common_name is None
    for name, member in separate.members.items():
        assert describe_certificate(member.server.certificate_pem).common_name == name
    for pki in (lab, separate):
        clients = {
            name: describe_certificate(c.certificate_pem).common_name
            for name, c in pki.clients.items()
        }
        assert clients == {"kube-apiserver": "kube-apiserver", "backup": "Back Up"}
        assert describe_certificate(pki.client.certificate_pem).common_name == "client"
