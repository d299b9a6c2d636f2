"""Certificate chains: finding the issuers up to a trusted CA, and checking them.

Go, and so etcd, tries all possible chains and trusts every certificate in its CA file. OpenSSL uses
the first matching issuer, and stops at a trusted one with X509_V_FLAG_PARTIAL_CHAIN, which first
boot and `imagegen status` set. This module builds OpenSSL's chain, which Go also finds, and reports
what either of them rejects.

The verification of `cryptography` is not suitable: it follows the rules of the web, so it rejects
keys, digests and roots that etcd accepts, and it does not give reasons.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import pairwise

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtensionOID

from imagegen.base.problems import Problem
from imagegen.pki.certificate_rules import (
    check_dates,
    check_key_size,
    check_readable,
    check_signature_algorithm,
    list_missing_usages,
    make_error,
    make_warning,
)
from imagegen.pki.name_constraints import (
    ConstrainedName,
    format_names,
    list_constrained_names,
    list_forbidden_names,
)
from imagegen.pki.pem import get_extension

#: The certificates of a server, beginning with its own.
type Chain = tuple[x509.Certificate, ...]


def format_ca_name(certificate: x509.Certificate) -> str:
    """Format the name of a CA for messages."""
    return f"CA {certificate.subject.rfc4514_string() or 'without a name'}"


def is_self_issued(certificate: x509.Certificate) -> bool:
    """Return whether issuer and subject are the same, as in a root certificate."""
    return certificate.issuer == certificate.subject


def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Return whether the issuer's key signed the certificate."""
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def list_issuers(certificates: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """Return the certificates that have signed a CA among them, except the first certificate."""
    below = [certificate for certificate in certificates if not is_self_issued(certificate)]
    return [ca for ca in certificates[1:] if any(is_issued_by(child, ca) for child in below)]


def build_chain(
    certificate: x509.Certificate,
    intermediates: Iterable[x509.Certificate],
    trusted: Sequence[x509.Certificate],
    now: datetime,
) -> tuple[x509.Certificate, ...]:
    """Return the certificate and its issuers, up to the first trusted one.

    The chain is shorter if an issuer is missing. ``intermediates`` are the certificates that the
    server or client sends after its own.
    """
    chain, intermediates = [certificate], tuple(intermediates)
    while chain[-1] not in trusted:
        issuer = _find_issuer(chain[-1], trusted, now)
        issuer = issuer or _find_issuer(chain[-1], intermediates, now)
        if issuer is None or issuer in chain:
            break
        chain.append(issuer)
    return tuple(chain)


def add_intermediates(
    chain: Sequence[x509.Certificate], candidates: Iterable[x509.Certificate], now: datetime
) -> tuple[x509.Certificate, ...]:
    """Add the missing intermediates to a leaf's chain, without the root.

    Clients that trust only the root need all of them.
    """
    complete = build_chain(chain[0], (*chain[1:], *candidates), (), now)
    missing = (ca for ca in complete if ca not in chain and not is_self_issued(ca))
    return (*chain, *missing)


def _find_issuer(
    certificate: x509.Certificate, candidates: Iterable[x509.Certificate], now: datetime
) -> x509.Certificate | None:
    """Return a possible issuer, preferably one that is valid now. Do not verify signatures yet."""
    issuers = [candidate for candidate in candidates if _may_have_issued(candidate, certificate)]
    valid = (ca for ca in issuers if ca.not_valid_before_utc <= now <= ca.not_valid_after_utc)
    return next(valid, None) or max(issuers, key=lambda ca: ca.not_valid_after_utc, default=None)


def _may_have_issued(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    """Compare names and key identifiers, as OpenSSL does before it verifies a signature."""
    algorithm = certificate.signature_algorithm_oid.dotted_string
    types = [key for prefix, key in _KEY_TYPES.items() if algorithm.startswith(prefix)]
    has_signing_key = not types or isinstance(issuer.public_key(), types[0])
    if issuer.subject != certificate.issuer or not has_signing_key:
        return False
    authority = get_extension(certificate, x509.AuthorityKeyIdentifier)
    subject = get_extension(issuer, x509.SubjectKeyIdentifier)
    if authority is None:
        return True
    if authority.key_identifier and subject and subject.digest != authority.key_identifier:
        return False
    serial = authority.authority_cert_serial_number
    return serial is None or serial == issuer.serial_number


#: The type of the signer's key, by the prefix of the signature algorithm's OID.
_KEY_TYPES = {
    "1.2.840.113549.1.1.": rsa.RSAPublicKey,
    "1.2.840.10045.4.": ec.EllipticCurvePublicKey,
    "1.3.101.112": ed25519.Ed25519PublicKey,
}


def check_chain(
    certificate: x509.Certificate,
    intermediates: Iterable[x509.Certificate],
    trusted: Sequence[x509.Certificate],
    *,
    usages: Iterable[x509.ObjectIdentifier],
    now: datetime,
) -> Iterator[Problem]:
    """Report the problems of the CAs in the chain from a leaf to a trusted CA."""
    chain = build_chain(certificate, intermediates, trusted, now)
    for child, issuer in pairwise(chain):
        if is_issued_by(child, issuer):
            continue
        yield make_error(
            "was not signed by the CA that you provided, but by another CA also named"
            f" {issuer.subject.rfc4514_string()}",
            "provide the CA that signed it; if two CAs have the same name, put the signing CA "
            "first in the file",
        )
        return
    if chain[-1] not in trusted:
        yield _explain_missing_issuer(chain, (*trusted, *intermediates))
        return
    yield from check_issuers(chain[1:], list_constrained_names(certificate), usages=usages, now=now)
    if _lacks_policy(chain):
        yield make_error(
            "has none of the certificate policies that its chain requires (policyConstraints)",
            "reissue the certificate with one of the policies that its CA lists, or add the "
            "issuing CA to the trusted CA file",
        )


def _explain_missing_issuer(
    chain: Sequence[x509.Certificate], authorities: Sequence[x509.Certificate]
) -> Problem:
    last = chain[-1]
    name = last.issuer.rfc4514_string()
    hint = "provide the CA that signed it, and append any intermediate CAs to the certificate file"
    if any(is_issued_by(last, authority) for authority in authorities):
        return make_error(
            f"was signed with the key of CA {name}, but refers to that CA's old certificate, from"
            " before its renewal",
            "reissue it with the renewed CA. Until then, if the CA's old certificate has not "
            "expired, append it to the CA file",
        )
    if any(authority.subject == last.issuer for authority in authorities):
        return make_error(
            f"was signed by a different CA that has the same name ({name}) as the CA you provided",
            hint,
        )
    subject = "" if len(chain) == 1 else f"was issued by {format_ca_name(last)}, which "
    first = format_ca_name(authorities[0])  # there is always a trusted CA
    return make_error(f"{subject}was signed by CA {name}, not by {first}", hint)


def check_issuers(
    authorities: Sequence[x509.Certificate],
    names: Sequence[ConstrainedName],
    *,
    usages: Iterable[x509.ObjectIdentifier],
    now: datetime,
) -> Iterator[Problem]:
    """Report why a chain of CAs cannot be used for a leaf with these names.

    Each CA is signed by the next. The last one is trusted, so its signature is not checked.
    """
    usages = tuple(usages)
    for below, authority in enumerate(authorities):
        name, anchor = format_ca_name(authority), authority is authorities[-1]
        faults = [
            *_check_permissions(authority, below, anchor=anchor),
            *check_readable(authority),
            *(() if is_self_issued(authority) else check_key_size(authority)),
            *(() if anchor else check_signature_algorithm(authority)),
            *check_dates(
                authority, now, "create a new CA: certificates stop working when their CA expires"
            ),
        ]
        if missing := list_missing_usages(authority, usages):
            message = f"has an extended key usage that does not include {missing}"
            hint = (
                f"use a CA whose extended key usage includes {missing}, or a CA without that "
                "extension"
            )
            faults.append(make_error(message, hint))
        if outside := format_names(list_forbidden_names(names, authority)):
            message = f"has name constraints that do not permit {outside}"
            hint = "allow these names in the name constraints, or use a CA without constraints"
            faults.append(make_error(message, hint))
        yield from (replace(fault, what=f"{name} {fault.what}") for fault in faults)


def _check_permissions(
    authority: x509.Certificate, below: int, *, anchor: bool
) -> Iterator[Problem]:
    """Report a certificate that is not allowed to sign, or has too many CAs below it."""
    constraints = get_extension(authority, x509.BasicConstraints)
    if constraints is None and authority.version is x509.Version.v1 and anchor:
        pass  # a trusted root may be a version 1 certificate, which does not have this extension
    elif constraints is None or not constraints.ca:
        yield make_error("is not a CA: its basicConstraints lack CA:TRUE", "use a CA certificate")
    elif constraints.path_length is not None and constraints.path_length < below:
        message = (
            f"limits the number of CAs below it to {constraints.path_length}, but the chain has"
            f" {below}"
        )
        yield make_error(message, "sign with this CA directly, or increase its pathlen")
    usage = get_extension(authority, x509.KeyUsage)
    if usage and not usage.key_cert_sign:
        yield make_error("cannot sign: its key usage lacks keyCertSign", "use another CA")
    key = authority.public_key()
    if isinstance(key, rsa.RSAPublicKey) and key.key_size < 2048:
        yield make_warning(
            f"has a weak key: RSA with {key.key_size} bits",
            "use a CA key with at least 2048 bits: etcd accepts this key, but many clients do not",
        )


def _lacks_policy(chain: Sequence[x509.Certificate]) -> bool:
    """Return whether a CA below the trusted one requires a policy that the chain does not share.

    Only Go checks this (policiesValid in verify.go). Policy mappings are assumed to be correct.
    """
    below_anchor = chain[:-1]
    required = False
    for index, certificate in enumerate(below_anchor):
        limits = get_extension(certificate, x509.PolicyConstraints)
        skipped = limits.require_explicit_policy if limits else None
        required |= skipped is not None and skipped <= index
    oids = (extension.oid for certificate in below_anchor for extension in certificate.extensions)
    if not required or ExtensionOID.POLICY_MAPPINGS in oids:
        return False
    shared: set[str] | None = None
    for certificate in below_anchor:
        policies = {
            policy.policy_identifier.dotted_string
            for policy in get_extension(certificate, x509.CertificatePolicies) or ()
        }
        if "2.5.29.32.0" not in policies:  # the OID of anyPolicy
            shared = policies if shared is None else shared & policies
    return shared is not None and not shared
