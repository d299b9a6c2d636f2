"""Create clusters with any layout and algorithm, and check their credentials."""

from datetime import timedelta
from functools import cache, partial
from unittest.mock import patch

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from imagegen.cluster.cluster import Cluster
from imagegen.pki.issue import IssuedPki, issue_pki
from imagegen.pki.model import Credential, Pki
from imagegen.pki.pem import (
    KEY_MAKERS,
    get_key_algorithm,
    parse_certificates,
    parse_private_key,
)
from tests.conftest import NOW, make_cluster
from tests.pki.keys import rsa_key

ALGORITHMS = tuple(KEY_MAKERS)
#: Cached, because parsing RSA keys is slow and most tests use the same one.
_parse_key = cache(parse_private_key)


SERVER_AND_CLIENT = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH}


SPEC = """
cluster: icc-etcd
pki: {{layout: {layout}, algorithm: {algorithm}, ca_days: {ca_days}, leaf_days: {leaf_days}}}
members:
  - {{name: etcd-1, address: {first}, extra_addresses: [{extra}], dns_names: [{dns}]}}
  - {{name: etcd-2, address: 10.240.0.12, peer_address: 10.250.0.12}}
  - {{name: etcd-3, address: "fd00::13"}}
clients: [{clients}]
"""


def create_cluster(
    layout: str = "separate",
    algorithm: str = "ecdsa-p256",
    *,
    first: str = "10.240.0.11",
    extra: str = "",
    dns: str = "",
    ca_days: int = 3650,
    leaf_days: int = 1095,
    clients: str = "{name: kube-apiserver}, {name: backup, common_name: Back Up, days: 90}",
) -> Cluster:
    return make_cluster(
        SPEC.format(
            layout=layout,
            algorithm=algorithm,
            first=first,
            extra=extra,
            dns=dns,
            ca_days=ca_days,
            leaf_days=leaf_days,
            clients=clients,
        )
    )


def issue(cluster: Cluster, stored: Pki | None = None, **options: object) -> IssuedPki:
    return issue_pki(cluster, stored=stored, **{"now": NOW, **options})  # type: ignore[arg-type]


def list_credentials(pki: Pki) -> list[Credential]:
    members = [c for m in pki.members.values() for c in (m.server, m.peer)]
    return [*members, *filter(None, [pki.client]), *pki.clients.values()]


def parse(pem: str) -> x509.Certificate:
    return parse_certificates(pem)[0]


def get_extension(certificate: x509.Certificate, kind: type) -> x509.Extension:
    return certificate.extensions.get_extension_for_class(kind)


def assert_valid_leaf(
    credential: Credential, ca_pem: str, usages: set[x509.ObjectIdentifier]
) -> None:
    """Check that a certificate is valid under the CA, for exactly these usages and with its key."""
    leaf, ca = parse(credential.certificate_pem), parse(ca_pem)
    leaf.verify_directly_issued_by(ca)
    key = _parse_key(credential.key_pem)
    assert credential.key_pem.startswith("-----BEGIN PRIVATE KEY-----")
    assert key.public_key() == leaf.public_key()
    assert set(get_extension(leaf, x509.ExtendedKeyUsage).value) == usages
    constraints = get_extension(leaf, x509.BasicConstraints)
    assert constraints.critical
    assert not constraints.value.ca
    usage = get_extension(leaf, x509.KeyUsage)
    assert usage.critical
    assert usage.value.digital_signature
    assert usage.value.key_encipherment == get_key_algorithm(key.public_key()).startswith("rsa")
    assert not usage.value.key_cert_sign
    identifier = get_extension(ca, x509.SubjectKeyIdentifier).value.digest
    assert get_extension(leaf, x509.AuthorityKeyIdentifier).value.key_identifier == identifier
    assert get_extension(leaf, x509.SubjectKeyIdentifier)
    assert ca.not_valid_before_utc <= leaf.not_valid_before_utc <= NOW - timedelta(hours=1)
    assert leaf.not_valid_after_utc <= ca.not_valid_after_utc
    assert 0 < leaf.serial_number < 2**159


@cache
def issue_once(layout: str, algorithm: str) -> tuple[Cluster, Pki]:
    """Issue a PKI only once. All its RSA keys are the same test key."""
    cluster = create_cluster(layout, algorithm, clients="")
    kind, _, bits = algorithm.partition("-")
    key_makers = {algorithm: partial(rsa_key, int(bits))} if kind == "rsa" else {}
    with patch.dict(KEY_MAKERS, key_makers):
        return cluster, issue(cluster).pki
