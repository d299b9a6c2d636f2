"""imagegen.pki.pem: parsing certificates and keys, and keeping keys secret."""

from ipaddress import ip_address

import pytest

from imagegen.pki.model import Credential, MemberCredentials, Pki
from imagegen.pki.pem import (
    KEY_MAKERS,
    describe_certificate,
    encode_private_key,
    get_key_algorithm,
    parse_private_key,
)
from tests.pki.clusters import (
    create_cluster,
    issue,
)


def test_describe_certificate():
    facts = describe_certificate(issue(create_cluster()).pki.members["etcd-3"].peer.certificate_pem)
    assert facts.common_name == "etcd-3"
    assert facts.sans == ("etcd-3", str(ip_address("fd00::13")))
    with pytest.raises(ValueError, match="certificate"):
        describe_certificate("")


@pytest.mark.parametrize("algorithm", KEY_MAKERS)
def test_each_algorithm_creates_matching_keys(algorithm):
    """Check only the requested size of large RSA keys, because creating them takes seconds."""
    make = KEY_MAKERS[algorithm]
    if algorithm in ("rsa-3072", "rsa-4096"):
        assert make.args == (65537, int(algorithm.removeprefix("rsa-")))
    else:
        assert get_key_algorithm(make().public_key()) == algorithm


def test_private_keys_are_never_displayed():
    """Neither repr and str nor error messages may contain a key."""
    pki = issue(create_cluster("lab")).pki
    secret = pki.members["etcd-1"].server.key_pem.splitlines()[1]
    values = (
        pki,
        issue(create_cluster("lab"), pki),
        pki.ca,
        MemberCredentials(**get_credentials(pki)),
    )
    assert not any(
        "PRIVATE" in text or secret in text for v in values for text in (repr(v), str(v))
    )
    text = encode_private_key(KEY_MAKERS["ecdsa-p256"]())
    for broken in (text[:-60], text.replace("M", "!", 1), text.replace("PRIVATE", "PUBLIC")):
        with pytest.raises(ValueError) as caught:  # noqa: PT011  # the test checks what the message must not contain
            parse_private_key(broken)
        assert not any(line in str(caught.value) for line in text.splitlines()[1:-1])


def get_credentials(pki: Pki) -> dict[str, Credential]:
    member = pki.members["etcd-1"]
    return {"server": member.server, "peer": member.peer}
