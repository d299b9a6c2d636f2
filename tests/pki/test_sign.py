"""imagegen.pki.sign: decode signed certificates and CRLs, and verify them with openssl."""

import subprocess
from dataclasses import replace
from datetime import datetime, timedelta

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from imagegen.base.problems import ImagegenError
from imagegen.pki import pem
from imagegen.pki.model import CLIENT_CA, Credential, Leaf, Role
from imagegen.pki.pem import (
    describe_certificate,
    get_key_algorithm,
    parse_private_key,
    parse_revoked_serials,
)
from imagegen.pki.sign import (
    CA_BACKDATED,
    Signer,
    create_authority,
    create_ca_name,
    is_ca_name_of,
    sign_crl,
    sign_request,
    update_crls,
)
from tests.conftest import NOW, require_program
from tests.pki.chains import ca_true, key_usage
from tests.pki.clusters import (
    ALGORITHMS,
    SERVER_AND_CLIENT,
    assert_valid_leaf,
    create_cluster,
    get_extension,
    issue,
    issue_once,
    list_credentials,
    parse,
)


@pytest.mark.sampled(3)
@pytest.mark.parametrize("algorithm", ALGORITHMS)
@pytest.mark.parametrize("layout", ["separate", "lab"])
def test_every_credential_is_valid_for_its_role(layout, algorithm):
    """Members can act as client and server, clients only as client, each under its own CA."""
    cluster, pki = issue_once(layout, algorithm)
    for member in pki.members.values():
        assert_valid_leaf(member.server, pki.ca.certificate_pem, SERVER_AND_CLIENT)
        assert_valid_leaf(member.peer, pki.peer_ca.certificate_pem, SERVER_AND_CLIENT)
    for client in (pki.client, *pki.clients.values()):
        assert client is not None
        assert_valid_leaf(client, pki.ca.certificate_pem, {ExtendedKeyUsageOID.CLIENT_AUTH})
    for ca in (pki.ca, pki.peer_ca):
        certificate = parse(ca.certificate_pem)
        constraints = get_extension(certificate, x509.BasicConstraints)
        assert (constraints.critical, constraints.value.ca, constraints.value.path_length) == (
            True,
            True,
            0,
        )
        assert get_extension(certificate, x509.KeyUsage).value.key_cert_sign
        assert get_key_algorithm(certificate.public_key()) == algorithm
    serials = [parse(c.certificate_pem).serial_number for c in set(list_credentials(pki))]
    assert len(serials) == len(set(serials))
    keys = {c.key_pem for c in list_credentials(pki)}
    if not algorithm.startswith("rsa"):  # all RSA keys are the same test key
        assert len(keys) == 1 + len(cluster.members) * (2 if layout == "separate" else 1)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("algorithm", ALGORITHMS)
@pytest.mark.parametrize("layout", ["separate", "lab"])
def test_openssl_accepts_the_certificates(layout, algorithm, tmp_path):
    """Each is valid only for its purpose, its host and its CA."""
    openssl = require_program("openssl")
    cluster, pki = issue_once(layout, algorithm)

    def is_valid(ca: str, credential: Credential, *options: str) -> bool:
        (tmp_path / "ca.pem").write_text(ca)
        (tmp_path / "leaf.pem").write_text(credential.certificate_pem)
        command = [openssl, "verify", "-x509_strict", "-attime", str(int(NOW.timestamp()))]
        command += [*options, "-CAfile", "ca.pem", "leaf.pem"]
        return subprocess.run(command, cwd=tmp_path, capture_output=True).returncode == 0

    client_ca, peer_ca = pki.ca.certificate_pem, pki.peer_ca.certificate_pem
    for member in cluster.members:
        credentials = pki.members[member.name]
        for purpose in ("sslserver", "sslclient"):
            at = ("-purpose", purpose, "-verify_ip", str(member.client_address))
            assert is_valid(client_ca, credentials.server, *at)
            at = ("-purpose", purpose, "-verify_ip", str(member.peer_address))
            assert is_valid(peer_ca, credentials.peer, *at)
        assert is_valid(client_ca, credentials.server, "-verify_hostname", "localhost")
        assert not is_valid(client_ca, credentials.server, "-verify_ip", "192.0.2.1")
        if layout == "separate":
            assert not is_valid(client_ca, credentials.peer)
            assert not is_valid(peer_ca, credentials.server)
    assert pki.client is not None
    assert is_valid(client_ca, pki.client, "-purpose", "sslclient")
    assert not is_valid(client_ca, pki.client, "-purpose", "sslserver")


def test_lifetimes():
    """The spec sets them, also for single clients. No leaf expires after its CA."""
    pki = issue(create_cluster(ca_days=1000, leaf_days=1095)).pki
    ca_end = describe_certificate(pki.ca.certificate_pem).not_after
    assert ca_end == NOW + timedelta(days=1000)
    ends = {
        name: describe_certificate(c.certificate_pem).not_after for name, c in pki.clients.items()
    }
    assert ends == {"kube-apiserver": ca_end, "backup": NOW + timedelta(days=90)}
    assert describe_certificate(pki.members["etcd-1"].peer.certificate_pem).not_after == ca_end
    leaf = describe_certificate(
        issue(create_cluster()).pki.members["etcd-1"].server.certificate_pem
    )
    assert leaf.not_after == NOW + timedelta(days=1095)
    assert leaf.not_before == NOW - timedelta(hours=1)


@pytest.mark.slow
def test_the_passphrase_encrypts_ca_keys_and_is_only_needed_to_sign():
    cluster = create_cluster()
    stored = issue(cluster, passphrase=b"correct horse").pki
    for ca in (stored.ca, stored.peer_ca):
        assert "BEGIN ENCRYPTED PRIVATE KEY" in (ca.key_pem or "")
        assert parse_private_key(ca.key_pem or "", b"correct horse")
    assert "BEGIN PRIVATE KEY" in stored.members["etcd-1"].server.key_pem
    assert not issue(cluster, stored).notes
    grown = create_cluster(extra="10.0.0.9")
    with pytest.raises(ImagegenError, match="encrypted") as caught:
        issue(grown, stored, reissue=True)
    assert "IMAGEGEN_CA_PASSPHRASE" in str(caught.value)
    with pytest.raises(ImagegenError, match="with this passphrase") as caught:
        issue(grown, stored, reissue=True, passphrase=b"battery staple")
    assert "battery" not in str(caught.value)
    signed = issue(grown, stored, reissue=True, passphrase=b"correct horse")
    assert signed.pki.ca == stored.ca


def test_a_missing_or_wrong_ca_key_is_reported():
    cluster, grown = create_cluster(), create_cluster(extra="10.0.0.9")
    stored = issue(cluster).pki
    with pytest.raises(ImagegenError, match="the private key of client-ca is missing"):
        issue(grown, replace(stored, ca=replace(stored.ca, key_pem=None)), reissue=True)
    foreign = replace(stored.ca, key_pem=stored.peer_ca.key_pem)
    with pytest.raises(ImagegenError, match="does not belong to"):
        issue(grown, replace(stored, ca=foreign), reissue=True)


# --- CRLs -----------------------------------------------------------------------------


@pytest.mark.parametrize("algorithm", ["ecdsa-p384", "ed25519"])
def test_a_crl_lists_revoked_certificates_and_expires_with_the_ca(algorithm):
    """The CRL number is the number of entries, so a longer CRL is newer."""
    ca = issue_once("lab", algorithm)[1].ca
    revoked: dict[int, datetime] = {}
    for number, serial in enumerate((7, 2**150), 1):
        revoked[serial] = NOW - timedelta(days=number)
        text = sign_crl(ca, revoked, name="c:client-crl", now=NOW)
        crl = x509.load_pem_x509_crl(text.encode())
        certificate = parse(ca.certificate_pem)
        assert crl.is_signature_valid(certificate.public_key())
        assert crl.issuer == certificate.subject
        assert crl.last_update_utc == NOW
        assert crl.next_update_utc == certificate.not_valid_after_utc
        assert crl.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number == number
        assert parse_revoked_serials(text) == revoked


def test_a_crl_is_not_older_than_its_ca():
    """If the clock is behind, the CRL must still be valid."""
    ca = issue_once("lab", "ed25519")[1].ca
    begin = parse(ca.certificate_pem).not_valid_before_utc
    crl = x509.load_pem_x509_crl(
        sign_crl(ca, {}, name="c:client-crl", now=begin - timedelta(days=1)).encode()
    )
    assert crl.last_update_utc == begin


def test_a_crl_needs_the_key_of_the_ca():
    ca = replace(issue_once("lab", "ed25519")[1].ca, key_pem=None)
    with pytest.raises(ImagegenError, match="the private key of ca is missing"):
        sign_crl(ca, {}, name="c:client-crl", now=NOW)


def test_a_certificate_does_not_start_before_the_one_that_it_replaces():
    """The earlier one starts with its CA, which was only a minute old."""
    leaf = Leaf(owner="a", role=Role.CLIENT, common_name="a", days=1)
    key, certificate = pem.KEY_MAKERS["ecdsa-p256"](), None
    for created in (NOW + CA_BACKDATED - timedelta(minutes=1), NOW):
        ca = create_authority(CLIENT_CA, cluster="c", algorithm="ecdsa-p256", days=9, now=created)
        [certificate] = pem.parse_certificates(Signer(ca, None).sign(leaf, key, NOW, certificate))
        assert certificate.not_valid_before_utc == NOW - timedelta(minutes=1)


def list_critical(item):
    return {type(extension.value) for extension in item.extensions if extension.critical}


@pytest.mark.parametrize(
    ("algorithm", "digest"), [("ecdsa-p256", "sha256"), ("ecdsa-p384", "sha384")]
)
def test_only_what_every_reader_knows_is_critical(algorithm, digest):
    _, pki = issue_once("lab", algorithm)
    signer = Signer(pki.ca, None)
    request = x509.load_pem_x509_csr(sign_request(signer.certificate.subject, signer.key).encode())
    for item in (signer.certificate, request, parse(pki.members["etcd-1"].server.certificate_pem)):
        assert list_critical(item) == {x509.BasicConstraints, x509.KeyUsage}
        assert item.signature_hash_algorithm.name == digest
    for item in (signer.certificate, request):
        assert get_extension(item, x509.BasicConstraints).value == ca_true(0)
        assert get_extension(item, x509.KeyUsage).value == key_usage("key_cert_sign", "crl_sign")
    crl = sign_crl(pki.ca, {}, now=NOW, name="c")
    assert not list_critical(x509.load_pem_x509_crl(crl.encode()))


@pytest.mark.parametrize("number", [1, 2, 12])
def test_the_name_of_a_ca_shows_its_cluster_and_number(number):
    name = create_ca_name(CLIENT_CA, "c", number)
    assert is_ca_name_of(name, "c")
    assert not is_ca_name_of(name, "d")
    assert (str(number) in name.rfc4514_string()) is (number > 1)


def test_a_probe_is_valid_as_long_as_its_ca_can_sign():
    _, pki = issue_once("lab", "ecdsa-p256")
    end = parse(pki.ca.certificate_pem).not_valid_after_utc
    probe = update_crls(pki, {Role.SERVER: {}}, cluster="c", now=NOW + timedelta(hours=1)).probe
    assert parse(probe.certificate_pem).not_valid_after_utc == end
    with pytest.raises(ImagegenError, match="expired"):
        update_crls(pki, {Role.SERVER: {}}, cluster="c", now=end)


def test_a_damaged_ca_certificate_is_named():
    _, pki = issue_once("lab", "ecdsa-p256")
    with pytest.raises(ImagegenError, match=r"ca\.pem"):
        Signer(replace(pki.ca, certificate_pem=""), None)
