"""Connect to a member's peer port, with the certificate of a member."""

from contextlib import suppress
from dataclasses import replace

from imagegen.client.client import Caller
from imagegen.client.direct import find_source_address, parse_endpoint
from imagegen.cluster.cluster import Member
from imagegen.pki import pem
from imagegen.pki.model import Role
from imagegen.session.expected import ExpectedCluster
from imagegen.store.generation import name_member_pair
from imagegen.store.links import locate_files


def create_peer_caller(expected: ExpectedCluster, member: Member, caller: Caller) -> Caller | None:
    """Return a caller for a member's peer port; None if the store has no key for it.

    At that port, etcd requires the client's IP address in its certificate (checkCertSAN). So
    it answers only on the machine of a member, or through SSH. For other clients it closes
    the connection, but they still see its certificate.
    """
    pki, name = expected.stored.pki, member.name
    source = find_source_address(parse_endpoint(member.peer_url))
    for other, credentials in pki.members.items():
        with suppress(ValueError):  # the certificate is damaged
            certificate = pem.parse_certificates(credentials.peer.certificate_pem)[0]
            name = other if source in pem.get_sans(certificate) else name
    if name not in pki.members:
        return None
    pair = name_member_pair(name, pki.get_role_at(Role.PEER))
    folder = locate_files(expected.store_path)
    ca = folder / pem.name_certificate_file(pki.peer_ca.name)
    file = folder / pem.name_certificate_file(pair)
    key = folder / pem.name_key_file(pair)
    return replace(caller, ca=ca, certificate=file, key=key)
