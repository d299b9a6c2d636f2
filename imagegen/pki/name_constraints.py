"""Name constraints of CAs (RFC 5280, 4.2.1.10), as Go and OpenSSL apply them."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from ipaddress import IPv4Network, IPv6Network

from cryptography import x509

from imagegen.pki.model import Leaf
from imagegen.pki.pem import San, get_common_name, get_extension, get_sans

#: A subject, or a name or address in a certificate.
type ConstrainedName = x509.Name | San
_KINDS = {x509.Name: x509.DirectoryName, str: x509.DNSName}

#: Common names that OpenSSL treats as host names if the certificate has no DNS names.
_HOST_NAME = re.compile(r"[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)+")


def list_forbidden_names(
    names: Iterable[ConstrainedName], authority: x509.Certificate
) -> Iterator[ConstrainedName]:
    """Yield the names that the CA is not allowed to sign for."""
    limits = get_extension(authority, x509.NameConstraints)
    if limits is None:
        return
    for name in names:
        kind = _KINDS.get(type(name), x509.IPAddress)
        permitted, excluded = (
            [tree for tree in trees or () if isinstance(tree, kind)]
            for trees in (limits.permitted_subtrees, limits.excluded_subtrees)
        )
        is_outside = bool(permitted) and not any(_contains(tree, name) for tree in permitted)
        if is_outside or any(_contains(tree, name) or _matches(tree, name) for tree in excluded):
            yield name


def remove_forbidden_names(leaf: Leaf, authorities: Iterable[x509.Certificate]) -> Leaf:
    """Return the leaf without optional names that one of these CAs is not allowed to sign for."""
    forbidden = {san for ca in authorities for san in list_forbidden_names(leaf.sans, ca)}
    allowed = tuple(san for san in leaf.sans if san not in forbidden - leaf.required_sans)
    return replace(leaf, sans=allowed)


def list_constrained_names(certificate: x509.Certificate) -> list[ConstrainedName]:
    """Return the names of a certificate to which name constraints apply."""
    names: list[ConstrainedName] = [*get_sans(certificate)]
    name = get_common_name(certificate)
    # OpenSSL checks the common name of certificates without DNS names.
    if not any(isinstance(san, str) for san in names) and _HOST_NAME.fullmatch(name):
        names.append(name)
    # Only OpenSSL applies constraints on the subject. If they are critical, Go rejects all
    # certificates that the CA signs.
    return [*names, certificate.subject] if certificate.subject.rdns else names


def format_names(names: Iterable[ConstrainedName]) -> str:
    """Format names for messages."""
    return ", ".join(
        f"subject {name.rfc4514_string()}" if isinstance(name, x509.Name) else str(name)
        for name in names
    )


def _normalize(name: x509.Name) -> list[list[tuple[str, str]]]:
    """Return the parts of a name for comparison, regardless of case and spaces."""
    return [
        sorted((part.oid.dotted_string, " ".join(str(part.value).lower().split())) for part in rdn)
        for rdn in name.rdns
    ]


def _contains(tree: x509.GeneralName, name: ConstrainedName) -> bool:
    if isinstance(name, x509.Name):
        return _normalize(name)[: len(tree.value.rdns)] == _normalize(tree.value)
    if isinstance(tree, x509.IPAddress):
        network = tree.value
        assert isinstance(network, IPv4Network | IPv6Network)  # tells mypy the type
        return not isinstance(name, str) and name in network
    base, host = str(tree.value).lower(), str(name).lower()
    if not base or host == base:
        return True
    return host.endswith(base if base.startswith(".") else f".{base}")


def _matches(tree: x509.GeneralName, name: ConstrainedName) -> bool:
    if not isinstance(name, str) or not name.startswith("*."):
        return False
    return str(tree.value).lower().partition(".")[2] == name.lower().removeprefix("*.")
