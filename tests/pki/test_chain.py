"""imagegen.pki.chain and certificate_rules: compare their results with Go and OpenSSL."""

import random
from collections.abc import Callable
from dataclasses import replace
from ipaddress import ip_address
from typing import NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.x509.oid import NameOID

from imagegen.base.problems import Severity
from imagegen.pki.certificate_checks import check_leaf
from imagegen.pki.model import Leaf, Role
from tests.pki.chains import (
    ADDRESS,
    ANY,
    CLIENT,
    NOW,
    SERVER,
    CertificateWithKey,
    Extension,
    ca_true,
    key_usage,
    leaf,
    limits,
    make,
    netscape_type,
    over_sha1,
    policies,
    unknown,
)
from tests.pki.keys import rsa_key
from tests.pki.readers import Side, find_go_refusals, find_openssl_refusal

MEMBER = Leaf(
    owner="etcd-1",
    role=Role.MEMBER,
    common_name="etcd-1",
    days=365,
    required_sans=frozenset({ip_address(ADDRESS)}),
)


URIS = (
    "spiffe://corp/etcd",
    "https://[::1]:2379/a%20b?c",
    "http://a_b.example:80",
    "http://u@a/#x",
)


class Chain(NamedTuple):
    """The certificates that a member sends, leaf first, and the CAs that all members trust."""

    sent: tuple[CertificateWithKey, ...]
    trusted: tuple[CertificateWithKey, ...]

    @property
    def side(self) -> Side:
        def text(certificates: tuple[CertificateWithKey, ...]) -> str:
            return "".join(item.pem for item in certificates)

        return Side(text(self.sent), self.sent[0].key_pem, text(self.trusted))

    def find_errors(self) -> list[str]:
        """Return the errors that imagegen reports."""
        problems = check_leaf(
            [item.certificate for item in self.sent],
            MEMBER,
            key=self.sent[0].key,
            roots=[item.certificate for item in self.trusted],
            now=NOW,
        )
        return [problem.what for problem in problems if problem.severity is Severity.ERROR]


def create_root_chain(*extensions: Extension, **options: object) -> Chain:
    """Create a leaf whose root has these extensions."""
    root = make("root", None, *extensions, **options)
    return Chain((leaf(root),), (root,))


def create_intermediate_chain(
    *extensions: Extension, served: bool = True, **options: object
) -> Chain:
    """Create a leaf whose intermediate has these extensions, and is either sent or trusted."""
    root = make("root", None, (ca_true(),))
    middle = make("between", root, *extensions, **options)
    member = leaf(middle)
    return Chain((member, middle), (root,)) if served else Chain((member,), (middle,))


def create_name(*parts: tuple[x509.ObjectIdentifier, str]) -> x509.Name:
    return x509.Name([x509.NameAttribute(oid, value) for oid, value in parts])


CORP = create_name((NameOID.ORGANIZATION_NAME, "Corp"))


def sha1_root() -> Chain:
    root = make("root", None, ca_true(), key=rsa_key())
    return Chain((leaf(root),), (over_sha1(root, root),))


def sha1_leaf() -> Chain:
    root = make("root", None, ca_true(), key=rsa_key())
    return Chain((over_sha1(leaf(root), root),), (root,))


def intermediate_alone(*, with_root: bool = False, length: int | None = None) -> Chain:
    root = make("root", None, ca_true(length))
    issuing = make("issuing", root, ca_true())
    return Chain((leaf(issuing),), (issuing, *([root] if with_root else [])))


def among_others() -> Chain:
    unrelated = make("other", None, ca_true()), make("old", None, ca_true(), end=-1)
    root = make("root", None, ca_true())
    return Chain((leaf(root),), (*unrelated, root))


def two_of_one_name(*, right_first: bool) -> Chain:
    root, namesake = make("root", None, ca_true()), make("root", None, ca_true())
    return Chain((leaf(root),), (root, namesake) if right_first else (namesake, root))


def create_deep_chain(*, length: int | None) -> Chain:
    root = make("root", None, ca_true(length))
    upper = make("upper", root, ca_true())
    lower = make("lower", upper, ca_true())
    member = leaf(lower)
    return Chain((member, upper, lower), (root,))


def create_leaf_chain(*extensions: Extension, **options: object) -> Chain:
    root = make("root", None, ca_true())
    return Chain((leaf(root, *extensions, **options),), (root,))


def own_root() -> Chain:
    """Create a certificate that is its own CA, as `openssl req -x509` does."""
    pair = make(
        "etcd", None, ca_true(), x509.SubjectAlternativeName([x509.IPAddress(ip_address(ADDRESS))])
    )
    return Chain((pair,), (pair,))


ACCEPTED: dict[str, Callable[[], Chain]] = {
    "plain": lambda: create_root_chain((ca_true(),)),
    "SHA-1 root": sha1_root,
    "RSA-1024 CA": lambda: create_root_chain(ca_true(), key=rsa_key(1024)),
    "PSS signature": lambda: of_pss(),
    "P-521 leaf": lambda: create_leaf_chain(key=ec.generate_private_key(ec.SECP521R1())),
    "P-224 CA": lambda: create_root_chain(ca_true(), key=ec.generate_private_key(ec.SECP224R1())),
    "Ed25519": lambda: create_root_chain(ca_true(), key=ed25519.Ed25519PrivateKey.generate()),
    "no subject": lambda: create_leaf_chain(name=x509.Name([])),
    "CA:TRUE in a leaf": lambda: create_leaf_chain(ca_true()),
    "its own root": own_root,
    "no extended key usage": lambda: create_leaf_chain(usages=()),
    "intermediate alone trusted": intermediate_alone,
    "intermediate and root trusted": lambda: intermediate_alone(with_root=True),
    "root's path length above the trusted": lambda: intermediate_alone(with_root=True, length=0),
    "among others": among_others,
    "two of one name, the right one first": lambda: two_of_one_name(right_first=True),
    "chain in the wrong order": lambda: create_deep_chain(length=None),
    "constraints that permit it": lambda: create_root_chain(
        ca_true(), (limits(["10.77.0.0/16", "localhost"]),)
    ),
    "constraints on addresses alone": lambda: create_root_chain(
        ca_true(), (limits(["10.77.0.0/16"]),)
    ),
    "policyConstraints in a root": lambda: create_root_chain(
        ca_true(), (x509.PolicyConstraints(0, None),)
    ),
    "inhibitAnyPolicy": lambda: create_root_chain(ca_true(), (x509.InhibitAnyPolicy(0),)),
    "policies required and there": lambda: with_policies("1.2.3.4", "1.2.3.4"),
    "unknown extension, not critical": lambda: create_root_chain(ca_true(), unknown()),
    "key agreement alone": lambda: create_leaf_chain((key_usage("key_agreement"),)),
    "URIs": lambda: create_leaf_chain(names=(ADDRESS, "localhost", *URIS)),
    "Netscape type for both": lambda: create_leaf_chain(netscape_type(0xC0)),
}


def of_pss() -> Chain:
    root = make("root", None, ca_true(), key=rsa_key())
    return Chain((leaf(root, pss=True),), (root,))


def with_policies(of_ca: str, create_leaf_chain: str) -> Chain:
    root = make("root", None, ca_true())
    middle = make("between", root, ca_true(), (x509.PolicyConstraints(0, None),), policies(of_ca))
    return Chain((leaf(middle, policies(create_leaf_chain)), middle), (root,))


#: Chains, with words that must be in the error.
REJECTED: dict[str, tuple[Callable[[], Chain], *tuple[str, ...]]] = {
    "path length": (lambda: create_deep_chain(length=1), "CN=root", "1", "2"),
    "address outside": (
        lambda: create_root_chain(ca_true(), limits(["10.78.0.0/16"])),
        "CN=root",
        "10.77.0.11",
        "name constraints",
    ),
    "address excluded": (
        lambda: create_root_chain(ca_true(), limits(excluded=["10.0.0.0/8"])),
        "CN=root",
        "10.77.0.11",
    ),
    "name outside": (
        lambda: create_root_chain(ca_true(), (limits(["corp.example"]),)),
        "CN=root",
        "localhost",
    ),
    "common name outside": (
        lambda: common_name_outside(),
        "CN=root",
        "etcd-1.other.example",
    ),
    "subject outside": (
        lambda: create_root_chain(
            ca_true(), x509.NameConstraints([x509.DirectoryName(CORP)], None)
        ),
        "CN=root",
        "subject CN=etcd-1",
    ),
    "critical directory names": (
        lambda: create_root_chain(
            ca_true(), (x509.NameConstraints([x509.DirectoryName(CORP)], None),)
        ),
        "CN=root",
        "name constraints of a type that etcd does not support",
    ),
    "unknown critical extension": (
        lambda: create_root_chain(ca_true(), (unknown(),)),
        "CN=root",
        "critical extension 1.3.6.1.4.1.99999.1",
    ),
    "the same in the leaf": (
        lambda: create_leaf_chain((unknown(),)),
        "critical extension 1.3.6.1.4.1.99999.1",
    ),
    "SHA-1 in the leaf": (sha1_leaf, "SHA1"),
    "SHA-224": (
        lambda: create_leaf_chain(digest=hashes.SHA224()),
        "SHA224",
    ),
    "secp256k1 CA": (
        lambda: create_root_chain(ca_true(), key=ec.generate_private_key(ec.SECP256K1())),
        "CN=root",
        "secp256k1",
    ),
    "P-224 leaf": (
        lambda: create_leaf_chain(key=ec.generate_private_key(ec.SECP224R1())),
        "secp224r1",
    ),
    "CA for servers only": (
        lambda: create_root_chain(ca_true(), x509.ExtendedKeyUsage([SERVER])),
        "CN=root",
        "clientAuth",
    ),
    "CA for any usage": (
        lambda: create_root_chain(ca_true(), x509.ExtendedKeyUsage([ANY])),
        "CN=root",
        "serverAuth and clientAuth",
    ),
    "leaf for any usage": (lambda: create_leaf_chain(usages=[ANY]), "serverAuth and clientAuth"),
    "Netscape type of servers": (
        lambda: create_leaf_chain(netscape_type(0x40)),
        "clientAuth",
        "Netscape",
    ),
    "no keyCertSign": (
        lambda: create_root_chain(ca_true(), (key_usage("digital_signature"),)),
        "CN=root",
        "keyCertSign",
    ),
    "no basicConstraints": (lambda: create_root_chain(), "CN=root is not a CA"),
    "expired": (lambda: create_root_chain(ca_true(), end=-1), "CN=root expired on"),
    "of tomorrow": (lambda: create_root_chain(ca_true(), begin=1), "CN=root is not valid before"),
    "two of one name, the wrong one first": (
        lambda: two_of_one_name(right_first=False),
        "another CA also named CN=root",
    ),
    "an identifier of another key": (
        lambda: wrong_identifier(),
        "signed with the key of CA CN=root",
        "renewal",
    ),
    "the serial number of a CA that was renewed": (
        lambda: renewed_authority(),
        "signed with the key of CA CN=root",
        "renewal",
    ),
    "URI with an empty label": (
        lambda: create_leaf_chain(names=(ADDRESS, "localhost", "https://a..b/")),
        "https://a..b/",
    ),
    "intermediate missing": (
        lambda: Chain((create_deep_chain(length=None).sent[0],), (make("root", None, ca_true()),)),
        "signed by CA CN=lower, not by CA CN=root",
    ),
    "policies required, none in the leaf": (
        lambda: create_intermediate_chain(
            ca_true(), (x509.PolicyConstraints(0, None),), policies("1.2.3.4")
        ),
        "policyConstraints",
    ),
    "policies required, another in the leaf": (
        lambda: with_policies("1.2.3.4", "1.2.3.5"),
        "policyConstraints",
    ),
}


def common_name_outside() -> Chain:
    root = make("root", None, ca_true(), limits(["corp.example"]))
    return Chain((leaf(root, names=[ADDRESS], name="etcd-1.other.example"),), (root,))


def wrong_identifier() -> Chain:
    root = make("root", None, ca_true(), x509.SubjectKeyIdentifier(b"a" * 20))
    identifier = x509.AuthorityKeyIdentifier(b"b" * 20, None, None)
    return Chain((leaf(root, identifier),), (root,))


def renewed_authority() -> Chain:
    old = make("root", None, ca_true())
    new = make("root", None, ca_true(), key=old.key)
    names = [x509.DirectoryName(old.certificate.subject)]
    identifier = x509.AuthorityKeyIdentifier(None, names, old.certificate.serial_number)
    return Chain((leaf(old, identifier),), (new,))


def find_refusals(chains: list[Chain]) -> list[str]:
    """Return why Go or OpenSSL rejects connections between two members with each chain."""
    cases = [(chain.side, chain.side, ADDRESS) for chain in chains]
    return [
        "; ".join(filter(None, (go and f"Go: {go}", openssl and f"OpenSSL: {openssl}")))
        for go, openssl in zip(
            find_go_refusals(cases), (find_openssl_refusal(*case) for case in cases), strict=True
        )
    ]


def test_a_certificate_may_name_the_serial_number_of_its_ca():
    root = make("root", None, ca_true())
    names = [x509.DirectoryName(root.certificate.subject)]
    identifier = x509.AuthorityKeyIdentifier(None, names, root.certificate.serial_number)
    assert Chain((leaf(root, identifier),), (root,)).find_errors() == []


@pytest.mark.parametrize("case", ACCEPTED)
def test_accepted_chains(case):
    assert ACCEPTED[case]().find_errors() == []


@pytest.mark.parametrize("case", REJECTED)
def test_rejected_chains(case):
    build, *words = REJECTED[case]
    error = build().find_errors()[0]
    assert all(word in error for word in words)


@pytest.mark.programs
@pytest.mark.parametrize("case", ACCEPTED)
def test_go_and_openssl_accept_the_same_chains(case):
    assert find_refusals([ACCEPTED[case]()]) == [""]


@pytest.mark.programs
@pytest.mark.parametrize("case", REJECTED)
def test_go_or_openssl_rejects_the_same_chains(case):
    build, *_ = REJECTED[case]
    assert find_refusals([build()]) != [""]


@pytest.mark.programs
def test_clients_of_openssl_need_digital_signature_in_their_key_usage():
    """OpenSSL is the server between members at first boot; later it is etcd, written in Go."""
    root = make("root", None, ca_true())
    valid = Chain((leaf(root),), (root,))
    usage = key_usage("key_encipherment", "data_encipherment")
    limited = Chain((leaf(root, usage, key=rsa_key()),), (root,))
    as_server, as_client = (limited.side, valid.side, ADDRESS), (valid.side, limited.side, ADDRESS)
    assert find_go_refusals([as_server, as_client]) == ["", ""]
    assert not find_openssl_refusal(*as_server)
    assert find_openssl_refusal(*as_client)


def test_a_missing_digital_signature_is_an_error_only_for_peers():
    root = make("root", None, ca_true())
    limited = Chain((leaf(root, key_usage("key_encipherment"), key=rsa_key()),), (root,))
    for role in Role:
        [problem] = check_leaf(
            [limited.sent[0].certificate],
            replace(MEMBER, role=role),
            key=None,
            roots=[root.certificate],
            now=NOW,
        )
        assert "lacks digitalSignature" in problem.what
        assert (problem.severity is Severity.ERROR) == (role in (Role.PEER, Role.MEMBER))


def create_random_chain(chance: random.Random) -> Chain:
    """A chain of up to three CAs, each good in most ways."""

    def one_of(*choices: object) -> object:
        # The first half of the time: with many faults at once nothing would be told apart.
        return choices[0] if chance.random() < 0.75 else chance.choice(choices)

    def authority(name: str, issuer: CertificateWithKey | None) -> CertificateWithKey:
        extensions = [
            one_of((ca_true(),), ca_true(), (ca_true(0),), ca_true(1), None),
            one_of(None, (key_usage("key_cert_sign"),), key_usage("crl_sign")),
            one_of(
                None, x509.ExtendedKeyUsage([SERVER, CLIENT]), x509.ExtendedKeyUsage([SERVER]),
                x509.ExtendedKeyUsage([CLIENT, ANY]),
            ),
            one_of(
                None, (limits(["10.0.0.0/8"]),), limits(["10.77.0.0/24", "localhost"]),
                limits(["corp.example"]), limits(excluded=["localhost"]), limits(["fd00::/8"]),
                limits(["10.0.0.0/8", ".corp.example"], ["10.77.0.0/30"]),
            ),
            one_of(
                None, (x509.PolicyConstraints(0, None),), x509.PolicyConstraints(1, 0),
                (x509.PolicyConstraints(2, None),),
            ),
            one_of(None, policies("1.2.3"), policies("1.2.3", "1.2.4"), policies("2.5.29.32.0")),
            one_of(None, unknown(), (unknown(),), (x509.InhibitAnyPolicy(0),)),
        ]  # fmt: skip
        kinds = (
            None,
            None,
            None,
            rsa_key(),
            rsa_key(1024),
            ec.generate_private_key(ec.SECP521R1()),
        )
        return make(
            name,
            issuer,
            *(extension for extension in extensions if extension),
            key=one_of(*kinds),
            end=one_of(365, 365, -1),
        )

    line = [authority("root", None)]
    for name in chance.choice([(), ("one",), ("one", "two"), ("one", "root")]):
        line.append(authority(name, line[-1]))
    member = leaf(
        line[-1],
        *filter(
            None, [one_of(None, (key_usage("digital_signature"),), key_usage("data_encipherment"))]
        ),
        *filter(None, [one_of(None, policies("1.2.3"), policies("2.5.29.32.0"))]),
        names=one_of([ADDRESS], [ADDRESS, "localhost"], [ADDRESS, "a.corp.example"], ["10.9.9.9"]),
        usages=one_of([SERVER, CLIENT], [], [SERVER], [ANY]),
        name=one_of("etcd-1", "etcd-1.corp.example"),
        digest=one_of(hashes.SHA256(), hashes.SHA384(), hashes.SHA512()),
    )
    sent = [item for item in line if chance.random() < 0.7]
    chance.shuffle(sent)
    trusted = [item for item in line if chance.random() < 0.5] or line[:1]
    chance.shuffle(trusted)
    return Chain((member, *sent), tuple(trusted))


@pytest.mark.programs
def test_random_chains_have_the_same_result_as_in_go_and_openssl():
    """About six in ten are rejected, usually for only one reason."""
    chance = random.Random(20261201)
    chains = [create_random_chain(chance) for _ in range(200)]
    differences = [
        (number, refusal, chain.find_errors())
        for number, (chain, refusal) in enumerate(zip(chains, find_refusals(chains), strict=True))
        if bool(refusal) != bool(chain.find_errors())
    ]
    assert not differences, "\n".join(map(str, differences))
