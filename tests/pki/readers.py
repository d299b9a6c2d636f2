"""Try TLS handshakes with Go and OpenSSL."""

import contextlib
import json
import ssl
import subprocess
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from tests.conftest import require_program


class Side(NamedTuple):
    """The certificates, the key and the trusted CAs of a client or server, as PEM text."""

    shown: str
    key: str
    trusted: str


@cache
def _build_go_program() -> Path:
    go = require_program("go")
    folder = TemporaryDirectory()
    _build_go_program.folder = folder  # type: ignore[attr-defined]  # keeps the directory until this process exits
    program = Path(folder.name, "handshake")
    source = Path(__file__).with_name("handshake")
    build = [go, "build", "-o", str(program), "."]
    subprocess.run(build, cwd=source, check=True, capture_output=True)
    return program


def find_go_refusals(cases: Iterable[tuple[Side, Side, str]], **settings: object) -> list[str]:
    """Return why Go rejects each server, client and server name; empty texts if it does not."""
    lines = [
        json.dumps(
            {
                "Server": dict(zip(("Cert", "Key", "Trusted"), server, strict=True)),
                "Client": dict(zip(("Cert", "Key", "Trusted"), client, strict=True)),
                "Name": name,
                **settings,
            }
        )
        for server, client, name in cases
    ]
    run = subprocess.run(
        [_build_go_program()], input="\n".join(lines), capture_output=True, text=True, check=True
    )
    answers = [json.loads(line) for line in run.stdout.splitlines()]
    assert len(answers) == len(lines), run.stderr
    return answers


def find_openssl_refusal(server: Side, client: Side, name: str) -> str:
    """Do the same with OpenSSL, and with the options of first boot, which accept weak keys."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    try:
        server_context = _create_context(ssl.PROTOCOL_TLS_SERVER, server)
        client_context = _create_context(ssl.PROTOCOL_TLS_CLIENT, client)
    except ssl.SSLError as problem:
        return str(problem)
    server_tls = server_context.wrap_bio(incoming, outgoing, server_side=True)
    client_tls = client_context.wrap_bio(outgoing, incoming, server_hostname=name)
    try:
        for _ in range(4):
            for side in (client_tls, server_tls):
                _continue_handshake(side)
        client_tls.write(b"x")
        server_tls.read(1)
    except ssl.SSLError as problem:
        return getattr(problem, "verify_message", None) or str(problem)
    return ""


def _continue_handshake(side: ssl.SSLObject) -> None:
    with contextlib.suppress(ssl.SSLWantReadError):
        side.do_handshake()


def _create_context(protocol: ssl._SSLMethod, side: Side) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    with TemporaryDirectory() as folder:
        pair = Path(folder, "pair.pem")
        pair.touch(0o600)
        pair.write_text(side.shown + side.key)
        context.load_cert_chain(pair)
    context.load_verify_locations(cadata=side.trusted)
    return context
