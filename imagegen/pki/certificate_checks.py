"""Checks that compare a certificate with its purpose: one leaf, or the CA of some leaves."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from imagegen.base.problems import Problem, Severity
from imagegen.base.wording import format_count
from imagegen.pki import pem
from imagegen.pki.certificate_rules import (
    check_dates,
    check_key_size,
    check_readable,
    check_signature_algorithm,
    format_usages,
    list_missing_netscape_usages,
    list_missing_usages,
    make_error,
    make_warning,
)
from imagegen.pki.chain import (
    build_chain,
    check_chain,
    check_issuers,
    format_ca_name,
    is_issued_by,
    is_self_issued,
)
from imagegen.pki.model import BACKDATED, Credential, Leaf, Role
from imagegen.pki.name_constraints import list_forbidden_names, remove_forbidden_names
from imagegen.pki.pem import PrivateKey, San

#: How to replace a leaf certificate that imagegen signed.
REISSUE_HINT = (
    "reissue all certificates: imagegen certs renew SPEC. If no member has booted yet, use: "
    "imagegen build SPEC --reissue --force"
)


def check_credential(
    credential: Credential,
    leaf: Leaf,
    *,
    ca_pem: str,
    now: datetime,
    where: str = "",
) -> list[Problem]:
    """Return the problems of a certificate and its key that concern etcd or differ from ``leaf``.

    Additional names and addresses are allowed. Missing optional names, such as ``localhost``, are
    only warnings.
    """
    try:
        chain = pem.parse_certificates(credential.certificate_pem)
        roots = pem.parse_certificates(ca_pem)
        key = pem.parse_private_key(credential.key_pem)
    except ValueError as problem:
        return [Problem(where=where, what=str(problem), hint=REISSUE_HINT)]
    return check_leaf(
        chain, leaf, key=key, roots=roots, now=now, where=where, renewal_hint=REISSUE_HINT
    )


def check_leaf(
    chain: Sequence[x509.Certificate],
    leaf: Leaf,
    *,
    key: PrivateKey | None,
    roots: Sequence[x509.Certificate],
    now: datetime,
    where: str = "",
    renewal_hint: str = "",
) -> list[Problem]:
    """Check a leaf like :func:`check_credential`, with parsed certificates and an optional key.

    ``chain`` is a leaf and its intermediates, ``roots`` the CAs that etcd trusts. Without roots,
    the chain is not checked.
    """
    certificate, *intermediates = chain
    issuers = build_chain(certificate, intermediates, roots, now)[1:]
    unsigned = [] if certificate in roots else list(check_signature_algorithm(certificate))
    faults = [
        *check_dates(certificate, now, renewal_hint),
        *_check_usages(certificate, leaf),
        *_check_sans(certificate, remove_forbidden_names(leaf, issuers)),
        *_check_key(certificate),
        *check_key_size(certificate),
        *check_readable(certificate),
        *unsigned,
    ]
    hint = "remove the root CA from the certificate file: clients have their own copy"
    for root in filter(is_self_issued, intermediates):
        # The size of a root's key matters only if members send the root certificate.
        faults += (
            replace(fault, what=f"{format_ca_name(root)} {fault.what}", hint=hint)
            for fault in check_key_size(root)
        )
    if key is not None and key.public_key() != certificate.public_key():
        faults.append(make_error("does not match its private key", "provide the matching key"))
    # A rejected signature algorithm is reported once; the signature cannot be verified further.
    if roots and not unsigned:
        faults += check_chain(certificate, intermediates, roots, usages=leaf.usages, now=now)
    return [replace(fault, where=where) for fault in faults]


def check_authority(
    certificates: Sequence[x509.Certificate],
    leaves: Iterable[Leaf],
    *,
    key: PrivateKey | None,
    now: datetime,
    where: str = "",
) -> list[Problem]:
    """Return the problems that prevent a CA from signing these leaves.

    The first of ``certificates`` is the CA. The rest are its issuers, or further trusted CAs.
    """
    authority, leaves = certificates[0], tuple(leaves)
    usages = dict.fromkeys(usage for leaf in leaves for usage in leaf.usages)
    required = dict.fromkeys(san for leaf in leaves for san in sorted(leaf.required_sans, key=str))
    optional = dict.fromkeys(san for leaf in leaves for san in leaf.sans if san not in required)
    faults = list(check_issuers([authority], tuple(required), usages=usages, now=now))
    if key is not None and key.public_key() != authority.public_key():
        faults.append(make_error("does not match its private key", "provide the matching key"))
    for issuer in build_chain(authority, certificates[1:], (), now):
        ca_name = format_ca_name(issuer)
        if names := ", ".join(map(str, list_forbidden_names(optional, issuer))):
            message = (
                f"{ca_name} is not allowed to issue certificates for {names}, so imagegen will"
                " omit these names"
            )
            hint = (
                "the cluster works without these names, but clients must connect to the members'"
                " addresses instead"
            )
            faults.append(make_warning(message, hint))
        names = ", ".join(map(str, list_forbidden_names(required, issuer)))
        if names and issuer != authority:
            message = f"its issuer {ca_name} is not allowed to issue certificates for {names}"
            hint = "clients that trust only that issuer will reject the members"
            faults.append(make_warning(message, hint))
    return [replace(fault, where=where) for fault in faults]


def _check_usages(certificate: x509.Certificate, leaf: Leaf) -> Iterator[Problem]:
    constraints = pem.get_extension(certificate, x509.BasicConstraints)
    if constraints and constraints.ca:
        yield make_warning(
            "can sign certificates: its basicConstraints have CA:TRUE",
            "reissue it with CA:FALSE: an attacker with its key could sign certificates that all "
            "members accept",
        )
    if missing := list_missing_usages(certificate, leaf.usages):
        reason = "clients need this usage to connect to etcd"
        if leaf.role is not Role.CLIENT:
            reason = (
                "members and etcd's JSON gateway use it as both a server and a client certificate"
            )
        hint = f"reissue it with {format_usages(leaf.usages)}: {reason}"
        yield make_error(f"lacks {missing} in its extended key usage", hint)
    if missing := list_missing_netscape_usages(certificate, leaf.usages):
        message = f"lacks {missing} in its Netscape certificate type, which OpenSSL checks"
        yield make_error(
            message, "remove nsCertType from the CA's configuration, then reissue the certificate"
        )
    usage = pem.get_extension(certificate, x509.KeyUsage)
    if usage and not (usage.digital_signature or usage.key_agreement):
        # OpenSSL requires digitalSignature from clients, and members use OpenSSL at first boot.
        is_accepted = usage.key_encipherment and leaf.role in (Role.SERVER, Role.CLIENT)
        report = make_warning if is_accepted else make_error
        yield report(
            "lacks digitalSignature in its key usage",
            "reissue it with digitalSignature. Otherwise first boot rejects the certificate, as"
            " do Java, Python and C++ clients",
        )


def _check_key(certificate: x509.Certificate) -> Iterator[Problem]:
    """Report keys that TLS does not support or that clients reject."""
    key = certificate.public_key()
    if isinstance(key, rsa.RSAPublicKey) and key.key_size < 2048:
        yield make_error(f"has a weak key: RSA with {key.key_size} bits", "use 2048 bits or more")
    if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name == "secp224r1":
        yield make_error("has a secp224r1 key, which TLS does not support", "use P-256 or P-384")


def has_san(sans: Sequence[San], san: San) -> bool:
    """Tell whether ``sans`` has a name or an address. A wildcard replaces a name's first part."""
    return san in sans or f"*.{str(san).partition('.')[2]}" in sans


def _check_sans(certificate: x509.Certificate, leaf: Leaf) -> Iterator[Problem]:
    sans = pem.get_sans(certificate)
    expected = (*leaf.sans, *sorted(leaf.required_sans - {*leaf.sans}, key=str))
    missing = [san for san in expected if not has_san(sans, san)]
    required = [san for san in missing if san in leaf.required_sans]
    as_names = {str(san) for san in required if not isinstance(san, str) and str(san) in sans}
    if as_names:
        yield make_error(
            f"lists {', '.join(sorted(as_names))} under DNS names instead of IP addresses",
            "reissue it with `IP:` instead of `DNS:` in subjectAltName; clients that connect by"
            " IP address ignore DNS names",
        )
    if absent := sorted(text for text in map(str, required) if text not in as_names):
        present = ", ".join(map(str, sans)) or "none (etcd ignores the common name)"
        hint = f"reissue the certificate with the missing names added. Current names: {present}"
        yield make_error(f"is missing {', '.join(absent)} from its subject alternative names", hint)
    if optional := [str(san) for san in missing if san not in leaf.required_sans]:
        yield make_warning(
            f"is missing {', '.join(optional)} from its subject alternative names",
            "the cluster still works, but clients cannot connect to the member by a name that the"
            " certificate lacks",
        )


def find_differences(
    certificate: x509.Certificate,
    key: PrivateKey,
    leaf: Leaf,
    issuer: x509.Certificate,
    algorithm: str,
    now: datetime,
) -> Iterator[str]:
    """Yield the differences between a certificate and the one that imagegen would sign now."""
    dates = check_dates(certificate, now, "")
    yield from (fault.what for fault in dates if fault.severity is Severity.ERROR)
    yield from (fault.what for fault in _check_usages(certificate, leaf))
    extended = pem.get_extension(certificate, x509.ExtendedKeyUsage) or ()
    if surplus := format_usages(usage for usage in extended if usage not in leaf.usages):
        yield (
            f"has {surplus} in its extended key usage, which is not allowed for a {leaf.role}"
            " certificate"
        )
    if (name := pem.get_common_name(certificate)) != leaf.common_name:
        yield f"has the common name {name!r} instead of {leaf.common_name!r}"
    sans = pem.get_sans(certificate)
    yield from (f"lacks the {_get_kind(san)} {san}" for san in leaf.sans if san not in sans)
    surplus_sans = (san for san in sans if san not in leaf.sans)
    yield from (f"has the {_get_kind(san)} {san}, which is not in the spec" for san in surplus_sans)
    # Certificates have dates in whole seconds, so lifetimes can be compared exactly.
    lifetime = certificate.not_valid_after_utc - certificate.not_valid_before_utc
    if lifetime > timedelta(days=leaf.days) + BACKDATED:
        yield f"is valid for {format_count(lifetime.days, 'day')} instead of {leaf.days}"
    if (key_algorithm := pem.get_key_algorithm(key.public_key())) != algorithm:
        yield f"has a key of type {key_algorithm} instead of {algorithm}"
    if key.public_key() != certificate.public_key():
        yield "does not match its private key"
    if not is_issued_by(certificate, issuer):
        yield f"was not signed by {format_ca_name(issuer)}"


def _get_kind(san: San) -> str:
    return "name" if isinstance(san, str) else "address"
