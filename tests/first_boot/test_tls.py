"""Accept the same certificates as etcd, including those of an operator's own CA."""

import ssl
from contextlib import suppress

import pytest

from imagegen.client.client import Caller
from tests.first_boot.program import load_program
from tests.pki.chains import ADDRESS, ca_true, leaf, make, over_sha1
from tests.pki.keys import rsa_key


def weak_key():
    root = make("root", None, ca_true(), key=rsa_key(1024))
    return root, leaf(root)


def weak_digest():
    root = make("root", None, ca_true(), key=rsa_key())
    return over_sha1(root, root), leaf(root)


def shake(client: ssl.SSLContext, server: ssl.SSLContext) -> None:
    """Do a TLS handshake in memory; raises SSLError if one side rejects the other."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    server_side = server.wrap_bio(incoming, outgoing, server_side=True)
    here = client.wrap_bio(outgoing, incoming, server_hostname=ADDRESS)
    for _ in range(3):
        for side in (here, server_side):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    here.write(b"x")
    assert server_side.read(1) == b"x"


@pytest.mark.parametrize("make_chain", [weak_key, weak_digest])
def test_a_weak_ca_that_etcd_accepts(make_chain, tmp_path):
    """Accept the CA in members and in the operator's commands."""
    program = load_program()
    root, member = make_chain()
    files = {"cert": member.pem, "key": member.key_pem, "ca": root.pem}
    tls = {f"peer_{part}": str(tmp_path / part) for part in files}
    for part, text in files.items():
        (tmp_path / part).write_text(text)
    shake(program.create_client_tls(tls, "peer"), program.create_server_tls(tls))
    caller = Caller(ca=tmp_path / "ca", certificate=tmp_path / "cert", key=tmp_path / "key")
    shake(caller.create_tls_context(), program.create_server_tls(tls))
