"""imagegen.pki.certificate_rules: certificates that etcd cannot read, or not send."""

import ssl
import subprocess
import sys
from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from imagegen.base.problems import Severity
from imagegen.pki.certificate_checks import check_leaf
from imagegen.pki.certificate_rules import (
    SOON,
    check_dates,
    check_key_size,
    check_readable,
    check_release_support,
)
from imagegen.pki.chain import check_issuers
from imagegen.pki.model import Leaf, Role
from imagegen.pki.pem import InvalidTextError, parse_certificates
from tests.conftest import EXAMPLES, make_cluster
from tests.helpers.command import spec_of
from tests.helpers.releases import install_section
from tests.pki.chains import NOW, ca_true, leaf, make, replace_text

CA = make("ca", None, ca_true())


@pytest.mark.parametrize(
    ("old", "new", "text"),
    [
        # Tested with etcd 3.4, 3.5 and 3.7: each exits with "invalid PrintableString".
        (b"\x0c\x06etcd-1", b"\x13\x06etcd_1", "'etcd_1'"),
        (b"\x0c\x06etcd-1", b"\x13\x06etcd@1", "'etcd@1'"),
        (
            b"\x0c\x06etcd-1",
            b"\x13\x06etcd&1",
            "imagegen cannot read: the string 'etcd&1' has characters",
        ),
        (b"munchen", b"m\xfcnchen", "'m\N{REPLACEMENT CHARACTER}nchen.example'"),
    ],
)
def test_the_text_that_cannot_be_decoded_is_named(old, new, text):
    pair = make("etcd-1", CA, x509.SubjectAlternativeName([x509.DNSName("munchen.example")]))
    with pytest.raises(InvalidTextError) as caught:
        parse_certificates(replace_text(pair, CA, old, new))
    assert text in str(caught.value)


@pytest.mark.parametrize("remaining", [b"\x30\x09\x13\x02\xff\xff", b"\x13\x02\xff\xff"])
def test_an_incomplete_certificate_has_no_text_to_name(remaining):
    """The bytes that remain could look like a text that is not allowed."""
    incomplete = ssl.DER_cert_to_PEM_cert(remaining)
    with pytest.raises(ValueError, match="cannot be decoded"):
        parse_certificates(incomplete)


def test_alternative_names_must_be_ascii():
    """Tested with etcd 3.4, 3.5 and 3.7: each exits with "SAN dNSName is malformed"."""
    pair = make("etcd-1", CA, x509.SubjectAlternativeName([x509.DNSName("munnchen.example")]))
    pem = replace_text(pair, CA, b"munnchen", "m\xfcnchen".encode())
    [problem] = check_readable(parse_certificates(pem)[0])
    assert problem.severity is Severity.ERROR
    assert "'m\xfcnchen.example'" in problem.what


@pytest.mark.parametrize(
    ("uri", "is_valid"),
    [
        *(
            (uri, True)
            for uri in ("spiffe://a/b", "foo://bar", "http://a:2379/%20", "http://[::1]/")
        ),
        *(
            (uri, False)
            for uri in (
                "http://a:b/",
                "http://a/%zz",
                "http://exa mple/",
                "http://::1",
                "10.0.0.1:2379",
                ":a",
            )
        ),
    ],
)
def test_uris_that_etcd_cannot_parse(uri, is_valid):
    """The expected results are those of etcd 3.7.4."""
    names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)])
    certificate = make("etcd-1", CA, names).certificate
    assert (list(check_readable(certificate)) == []) is is_valid


class LargeKey:
    """A public key alone, because creating the pair would take a minute."""

    def public_key(self) -> rsa.RSAPublicKey:
        return rsa.RSAPublicNumbers(65537, (1 << 8199) + 1).public_key()


def test_large_rsa_keys_of_certificates_that_members_send():
    """Go limits the keys in a handshake, but not that of the root, which is not sent."""
    issuing = make("issuing", CA, ca_true(), key=LargeKey()).certificate
    [problem] = check_key_size(issuing)
    assert problem.severity is Severity.ERROR
    [problem] = check_issuers([issuing], (), usages=(), now=NOW)
    assert "CN=issuing has an RSA key with 8200 bits" in problem.what
    assert list(check_key_size(CA.certificate)) == []


def test_a_root_with_a_large_key_behind_a_certificate():
    """Members would send it, and Go then rejects the connection."""
    member = Leaf(owner="etcd-1", role=Role.MEMBER, common_name="etcd-1", days=365)
    pair = leaf(CA)
    root = make("ca", CA, ca_true(), key=LargeKey()).certificate  # self-issued by its name
    for sent, words in (([], []), ([root], ["CA CN=ca has an RSA key with 8200 bits"])):
        problems = check_leaf(
            [pair.certificate, *sent], member, key=None, roots=[CA.certificate], now=NOW
        )
        assert [p.what.partition(",")[0] for p in problems if p.severity is Severity.ERROR] == words


def test_a_critical_policy_extension_with_an_unknown_etcd_causes_a_warning():
    certificate = make("ca", None, ca_true(), (x509.InhibitAnyPolicy(0),)).certificate
    assert list(check_readable(certificate)) == []
    spec = make_cluster((EXAMPLES / "smallest.yaml").read_text()).spec
    [problem] = check_release_support(certificate, spec)
    assert problem.severity is Severity.WARNING
    assert "InhibitAnyPolicy" in problem.what


@pytest.mark.filterwarnings("ignore:Attribute")
def test_python_warnings_about_long_names_are_not_shown(tmp_path):
    pair = make("etcd-1", CA)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COUNTRY_NAME, "USA", _validate=False)])
    path = tmp_path / "ca.pem"
    path.write_text(make(name, None, ca_true(), key=pair.key).pem)
    code = (
        "import sys; from imagegen.pki.pem import *; parse_certificates(open(sys.argv[1]).read())"
    )
    run = subprocess.run(
        [sys.executable, "-c", code, str(path)], capture_output=True, text=True, check=True
    )
    assert run.stderr == ""


@pytest.mark.parametrize("tag", [b"\x81", b"\x86"], ids=["e-mail address", "URI"])
def test_other_alternative_names_that_cannot_be_decoded_are_named(tag):
    pair = leaf(CA, names=["long" * 15 + ".example"] * 5 + ["munchen"])
    with pytest.raises(InvalidTextError, match="nchen"):
        parse_certificates(replace_text(pair, CA, b"\x82\x07mu", tag + b"\x07m\xfc"))


@pytest.mark.parametrize(
    ("now", "severities"),
    [
        (CA.certificate.not_valid_before_utc - timedelta(seconds=1), [Severity.ERROR]),
        (CA.certificate.not_valid_before_utc, []),
        (CA.certificate.not_valid_after_utc - SOON, []),
        (CA.certificate.not_valid_after_utc, [Severity.WARNING]),
        (CA.certificate.not_valid_after_utc + timedelta(seconds=1), [Severity.ERROR]),
    ],
)
def test_both_dates_belong_to_the_validity(now, severities):
    assert [problem.severity for problem in check_dates(CA.certificate, now, "")] == severities


def test_the_curve_that_etcd_cannot_read_is_named():
    [problem] = check_readable(leaf(CA, key=ec.generate_private_key(ec.SECP256K1())).certificate)
    assert "secp256k1" in problem.what


@pytest.mark.parametrize(
    ("setting", "rejects_policies", "rejects_serial"),
    [
        ("distribution: debian-12", True, False),
        ("distribution: debian-13", False, False),
        (install_section("3.5.18"), True, False),
        (install_section("3.6.4"), True, True),
        (install_section("3.6.5"), False, True),
    ],
)
@pytest.mark.filterwarnings("ignore:Parsed a")
def test_what_depends_on_the_go_version_of_etcd(setting, rejects_policies, rejects_serial):
    def is_rejected(pem):
        problems = check_release_support(parse_certificates(pem)[0], spec)
        return any(problem.severity is Severity.ERROR for problem in problems)

    spec, policy = make_cluster(spec_of("c") + setting).spec, x509.InhibitAnyPolicy(0)
    harmless = make("a", CA, policy, (ca_true(),), serial=0x71)
    assert not is_rejected(harmless.pem)
    assert is_rejected(make("a", CA, (policy,)).pem) is rejects_policies
    assert is_rejected(replace_text(harmless, CA, b"\2\2\1\x71", b"\2\2\1\xff")) is rejects_serial


@pytest.mark.parametrize("digest", [hashes.SHA256, hashes.SHA384, hashes.SHA512])
def test_a_pss_signature_with_a_salt_as_long_as_its_digest_is_accepted(digest):
    root = make("root", None, ca_true(), key=rsa.generate_private_key(65537, 2048))
    pair = leaf(root, pss=True, digest=digest())
    member = Leaf(owner="etcd-1", role=Role.MEMBER, common_name="etcd-1", days=365)
    problems = check_leaf([pair.certificate], member, key=None, roots=[root.certificate], now=NOW)
    assert [problem for problem in problems if problem.severity is Severity.ERROR] == []
