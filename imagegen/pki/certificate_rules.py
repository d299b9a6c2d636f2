"""The rules of Go and OpenSSL for a single certificate, without its chain.

etcd is written in Go; first boot, ``imagegen status`` and many clients use OpenSSL. A certificate
is valid if both accept it. The rules come from Go's crypto/x509 (parser.go, verify.go) and
OpenSSL's v3_purp.c; tests/pki/test_chain.py tries them in both.
"""

import re
from collections.abc import Iterable, Iterator
from datetime import datetime
from functools import partial

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import ExtensionOID, SignatureAlgorithmOID

from imagegen.base.problems import Problem, create_warning
from imagegen.base.timestamps import SOON
from imagegen.base.wording import format_count
from imagegen.etcd.variables import ReleaseRange
from imagegen.pki.model import CLIENT_AUTH, SERVER_AUTH
from imagegen.pki.pem import get_extension, get_key_algorithm
from imagegen.specification.distributions import DISTRIBUTIONS
from imagegen.specification.model import Spec

#: Curves that Go supports. It cannot decode certificates with keys on other curves.
_GO_CURVES = ("secp224r1", "secp256r1", "secp384r1", "secp521r1")
#: Largest RSA key, in bits, that Go accepts among the certificates that the other side sends.
_MAX_RSA_SIZE = 8192
_SIGNATURES = {
    *(SignatureAlgorithmOID.RSA_WITH_SHA256, SignatureAlgorithmOID.RSA_WITH_SHA384),
    *(SignatureAlgorithmOID.RSA_WITH_SHA512, SignatureAlgorithmOID.RSASSA_PSS),
    *(SignatureAlgorithmOID.ECDSA_WITH_SHA256, SignatureAlgorithmOID.ECDSA_WITH_SHA384),
    *(SignatureAlgorithmOID.ECDSA_WITH_SHA512, SignatureAlgorithmOID.ED25519),
}
#: The parameters of RSA-PSS that Go supports, as DER in hexadecimal: SHA-256, SHA-384 or SHA-512,
#: MGF1 with the same digest, and a salt of the digest's size. cryptography does not expose them.
_SHA2, _MGF1 = "06096086480165030402", "06092a864886f70d010108"
_GO_PSS = re.compile(
    "|".join(
        f"{_SHA2}{digest}(0500)?a1..30..{_MGF1}30..{_SHA2}{digest}(0500)?a2030201{size:02x}"
        for digest, size in (("01", 32), ("02", 48), ("03", 64))
    )
)
#: Critical extensions that Go and OpenSSL support. They reject certificates with other ones.
_SUPPORTED_EXTENSIONS = {
    *(ExtensionOID.KEY_USAGE, ExtensionOID.BASIC_CONSTRAINTS, ExtensionOID.EXTENDED_KEY_USAGE),
    *(ExtensionOID.SUBJECT_ALTERNATIVE_NAME, ExtensionOID.NAME_CONSTRAINTS),
    *(ExtensionOID.CRL_DISTRIBUTION_POINTS, ExtensionOID.CERTIFICATE_POLICIES),
}
_POLICY_EXTENSIONS = {
    *(ExtensionOID.POLICY_CONSTRAINTS, ExtensionOID.POLICY_MAPPINGS),
    ExtensionOID.INHIBIT_ANY_POLICY,
}
#: Name constraints that Go supports. It rejects certificates with other critical ones.
_CONSTRAINTS = (x509.DNSName, x509.IPAddress, x509.RFC822Name, x509.UniformResourceIdentifier)

#: The parts of a URI that Go checks: the host, its port, and percent-encoding in the path.
_URI = re.compile(
    r"""
    (?:[A-Za-z][A-Za-z0-9+.-]*: | (?![^/?\#]*:))                          # scheme
    (?://
        (?:[^/?\#@]*@)?
        (?P<host>\[[0-9A-Fa-f:.]+\] | [^\s:/?\#@%\\^`{|}\[\]<>"]*)
        (?::[0-9]*)? (?=[/?\#]|$)
    | (?!//))
    (?:[^?\#%\x00-\x1f\x7f] | %[0-9A-Fa-f]{2})*                          # path
    (?:\?[^\#\x00-\x1f\x7f]*)? (?:\#.*)?
    """,
    re.VERBOSE,
)

#: Netscape's certificate type, which old openssl.cnf files set and OpenSSL still checks.
_NETSCAPE_TYPE = x509.ObjectIdentifier("2.16.840.1.113730.1.1")
_NETSCAPE_BITS = {CLIENT_AUTH: 0x80, SERVER_AUTH: 0x40}


#: Upstream releases built with Go 1.24 or newer (.go-version at their tags), the first version
#: that supports policyConstraints, policyMappings and inhibitAnyPolicy.
_SUPPORT_POLICIES = ReleaseRange.parse("3.4.38,3.5.23,3.6.5..")
#: Upstream releases whose go.mod requires Go 1.23 or newer, which rejects negative serial numbers.
_REFUSE_NEGATIVE_SERIALS = ReleaseRange.parse("3.4.36,3.5.19,3.6..")


def make_error(what: str, hint: str) -> Problem:
    """Create an error about a certificate. The caller adds its location."""
    return Problem(where="", what=what, hint=hint)


#: Create a warning about a certificate. The caller adds its location.
make_warning = partial(create_warning, "")


def check_dates(
    certificate: x509.Certificate, now: datetime, renewal_hint: str
) -> Iterator[Problem]:
    """Report a certificate that has expired, is not valid yet, or (as a warning) expires soon."""
    begin, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now > end:
        yield make_error(f"expired on {end:%Y-%m-%d}", renewal_hint)
    elif now < begin:
        yield make_error(f"is not valid before {begin:%Y-%m-%d %H:%M} UTC", "check the clock")
    elif end - now < SOON:
        days = format_count((end - now).days, "day")
        yield make_warning(f"expires on {end:%Y-%m-%d}, in {days}", renewal_hint)


def check_readable(certificate: x509.Certificate) -> Iterator[Problem]:
    """Report why etcd cannot parse a certificate. etcd exits if it reads such a certificate."""
    key = certificate.public_key()
    # Only a key that is limited to PSS has this OID. PSS signatures by other RSA keys are fine.
    is_pss = certificate.public_key_algorithm_oid.dotted_string == "1.2.840.113549.1.1.10"
    is_known = isinstance(key, rsa.RSAPublicKey | ed25519.Ed25519PublicKey) or (
        isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name in _GO_CURVES
    )
    if is_pss or not is_known:
        algorithm = "RSASSA-PSS" if is_pss else get_key_algorithm(key)
        message = f"has a key that etcd cannot read ({algorithm})"
        yield make_error(message, "use RSA, ECDSA or Ed25519")
    elif isinstance(key, ec.EllipticCurvePublicKey) and not _has_usual_encoding(certificate, key):
        yield make_error(
            "has a key with explicit curve parameters or a compressed point, which etcd cannot"
            " read",
            "create the key with `-pkeyopt ec_param_enc:named_curve`, or convert it with"
            " `openssl ec -param_enc named_curve -conv_form uncompressed`. Then issue the"
            " certificate again",
        )
    elif isinstance(key, rsa.RSAPublicKey) and key.public_numbers().e >= 2**31:
        yield make_error("has an RSA exponent that is too large for etcd", "use the usual 65537")
    yield from _check_alternative_names(certificate)
    for extension in certificate.extensions:
        oid = extension.oid
        if extension.critical and isinstance(limits := extension.value, x509.NameConstraints):
            trees = (*(limits.permitted_subtrees or ()), *(limits.excluded_subtrees or ()))
            if not all(isinstance(tree, _CONSTRAINTS) for tree in trees):
                yield make_error(
                    "has critical name constraints of a type that etcd does not support (it"
                    " supports only DNS, IP, email and URI constraints)",
                    "use a CA without such constraints: etcd rejects every certificate that this "
                    "CA signs",
                )
        if extension.critical and oid not in (*_SUPPORTED_EXTENSIONS, *_POLICY_EXTENSIONS):
            is_named = not isinstance(extension.value, x509.UnrecognizedExtension)
            name = type(extension.value).__name__ if is_named else oid.dotted_string
            message = f"has the critical extension {name}, which etcd does not support"
            hint = "reissue it without that extension, or mark the extension as non-critical"
            yield make_error(message, hint)


def _has_usual_encoding(certificate: x509.Certificate, key: ec.EllipticCurvePublicKey) -> bool:
    """Tell whether a certificate names its key's curve, and has both coordinates of the point."""
    fresh = key.public_numbers().public_key()  # the certificate's key remembers its encoding
    usual = fresh.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return usual in certificate.tbs_certificate_bytes


def check_release_support(certificate: x509.Certificate, spec: Spec) -> Iterator[Problem]:
    """Report what the spec's etcd release cannot parse because of its Go version.

    The etcd 3.4 of Debian and Ubuntu is built with Go 1.22 or older, their 3.5 with 1.24 or newer.
    All are built without module mode, so GODEBUG keeps the defaults of older Go versions.
    """
    version, is_release = spec.etcd_version, spec.install.release_version is not None
    if is_release and _REFUSE_NEGATIVE_SERIALS.includes(version) and certificate.serial_number < 0:
        yield make_error("has a negative serial number, which etcd rejects", "reissue it")
    if _SUPPORT_POLICIES.includes(version) if is_release else version.minor >= 5:
        yield from _check_rules_of_go_1_24(certificate)
        return
    is_known = is_release or (spec.install.pinned_packages and spec.distribution in DISTRIBUTIONS)
    report = make_error if is_known else make_warning
    for extension in certificate.extensions:
        if extension.critical and extension.oid in _POLICY_EXTENSIONS:
            yield report(
                f"has the critical extension {type(extension.value).__name__}, which etcd does not"
                " support if built with Go 1.23 or older",
                "install an etcd binary built with Go 1.24 or newer, such as Debian 13's package,"
                " or use a CA without the extension",
            )


def _check_rules_of_go_1_24(certificate: x509.Certificate) -> Iterator[Problem]:
    key = certificate.public_key()
    if isinstance(key, rsa.RSAPublicKey) and key.key_size < 1024:
        message = f"has an RSA key with only {key.key_size} bits, which etcd rejects"
        yield make_error(message, "use 2048 bits or more")
    policies = get_extension(certificate, x509.CertificatePolicies) or ()
    if len({policy.policy_identifier for policy in policies}) < len(policies):
        hint = "reissue it with each entry of certificatePolicies once"
        yield make_error("names a policy twice, which etcd rejects", hint)


def _check_alternative_names(certificate: x509.Certificate) -> Iterator[Problem]:
    """Report names that make etcd exit when it parses them, although it does not use them."""
    extension = get_extension(certificate, x509.SubjectAlternativeName)
    if extension is None:
        return
    get_values = extension.get_values_for_type
    uris = get_values(x509.UniformResourceIdentifier)
    for name in (*get_values(x509.DNSName), *get_values(x509.RFC822Name), *uris):
        if not name.isascii() or (name in uris and not _can_parse_uri(name)):
            yield make_error(
                f"has an invalid subject alternative name, {name!r}: etcd exits when it reads this"
                " certificate",
                "remove or correct the name, then reissue the certificate. Use Punycode (xn--...) "
                "for non-ASCII names, and put brackets around IPv6 addresses in a URI, as in "
                "https://[::1]/",
            )


def _can_parse_uri(uri: str) -> bool:
    """Return whether Go 1.26 can parse a URI (net/url, and domainToReverseLabels in verify.go).

    Older versions also accept `https://::1/`.
    """
    match = _URI.fullmatch(uri)
    if match is None:
        return False
    host = match["host"] or ""
    return not host or host.startswith("[") or all(host.split("."))


def check_key_size(certificate: x509.Certificate) -> Iterator[Problem]:
    """Report a certificate that Go rejects in a TLS handshake because of its large key.

    This concerns only certificates that members send, so not the root.
    """
    key = certificate.public_key()
    if isinstance(key, rsa.RSAPublicKey) and key.key_size > _MAX_RSA_SIZE:
        yield make_error(
            f"has an RSA key with {key.key_size} bits, but etcd rejects keys larger than "
            f"{_MAX_RSA_SIZE} bits",
            "use a CA or certificate with an ECDSA key or a 4096-bit RSA key",
        )


def check_signature_algorithm(certificate: x509.Certificate) -> Iterator[Problem]:
    """Report signature algorithms that etcd rejects. Skip trust anchors: their signature is never
    verified."""
    oid, digest = certificate.signature_algorithm_oid, certificate.signature_hash_algorithm
    if oid not in _SIGNATURES or isinstance(digest, hashes.SHA1 | hashes.MD5):
        name = digest.name.upper() if digest else oid.dotted_string
        hint = "reissue it with SHA-256, from a CA with an RSA or ECDSA key"
        yield make_error(f"is signed with {name}, which etcd rejects", hint)
    elif oid == SignatureAlgorithmOID.RSASSA_PSS and not _GO_PSS.search(
        certificate.tbs_certificate_bytes.hex()
    ):
        hint = "reissue it with `-sha256 -sigopt rsa_pss_saltlen:digest`, or without PSS"
        yield make_error("is signed with RSA-PSS parameters that etcd rejects", hint)


def list_missing_usages(
    certificate: x509.Certificate, usages: Iterable[x509.ObjectIdentifier]
) -> str:
    """Return the usages that the extended key usage lacks; an empty text without that extension.

    OpenSSL does not accept "any" in place of a specific usage.
    """
    extended = get_extension(certificate, x509.ExtendedKeyUsage)
    if extended is None:
        return ""
    return format_usages(usage for usage in usages if usage not in extended)


def list_missing_netscape_usages(
    certificate: x509.Certificate, usages: Iterable[x509.ObjectIdentifier]
) -> str:
    """Return the usages that the Netscape certificate type lacks; an empty text without one."""
    for extension in certificate.extensions:
        if extension.oid == _NETSCAPE_TYPE:
            assert isinstance(extension.value, x509.UnrecognizedExtension)  # tells mypy the type
            bits = extension.value.value[-1]  # the usages are bits in the last byte
            return format_usages(usage for usage in usages if not bits & _NETSCAPE_BITS[usage])
    return ""


def format_usages(usages: Iterable[x509.ObjectIdentifier]) -> str:
    """Format extended key usages with the names that openssl.cnf uses."""
    names = {SERVER_AUTH: "serverAuth", CLIENT_AUTH: "clientAuth"}
    return " and ".join(names.get(usage, usage.dotted_string) for usage in usages)
