"""Fetch a server's certificates with a TLS handshake, without trusting them.

They show why a connection fails. No client certificate and no request is sent.
"""

import ssl
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import takewhile

from cryptography import x509

from imagegen.base.debug import log_duration
from imagegen.client.direct import Dialer, parse_endpoint
from imagegen.pki.chain import Chain

#: Default seconds for each handshake with one of many servers.
TIMEOUT = 3.0
_HANDSHAKE, _CERTIFICATE = 22, 11


def fetch_certificates(url: str, dial: Dialer, *, timeout: float) -> Chain:
    """Return the certificate chain of the server at a URL, its own certificate first.

    With TLS 1.3 the chain is encrypted, and OpenSSL provides only the first certificate, even if
    the server then rejects the client. With TLS 1.2 a rejection ends the handshake, but the whole
    chain was sent before it, unencrypted.

    Raises:
        OSError: the connection was not accepted within ``timeout`` seconds.
    """
    deadline = time.monotonic() + timeout
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_ciphers("DEFAULT:@SECLEVEL=0")  # also fetch certificates with weak keys
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing)
    received = b""
    with (
        log_duration(f"TLS handshake with {url}"),
        dial(parse_endpoint(url), timeout) as connection,
        suppress(OSError),
    ):
        while time.monotonic() < deadline:
            try:
                tls.do_handshake()
                return decode_certificates(tls.getpeercert(binary_form=True) or b"")
            except ssl.SSLWantReadError:
                connection.sendall(outgoing.read())
                connection.settimeout(max(0.01, deadline - time.monotonic()))
                if not (data := connection.recv(65536)):
                    break
                received += data
                incoming.write(data)
    return decode_certificates(*_extract_certificates(received))


def fetch_all_certificates(
    urls: Iterable[str], dial: Dialer, *, timeout: float = TIMEOUT
) -> dict[str, Chain | None]:
    """Return each server's certificate chain, fetched concurrently; None if it sent none."""

    def fetch(url: str) -> Chain | None:
        try:
            return fetch_certificates(url, dial, timeout=timeout) or None
        except OSError:
            return None

    unique_urls = list(dict.fromkeys(urls))
    with ThreadPoolExecutor(len(unique_urls)) as pool:
        return dict(zip(unique_urls, pool.map(fetch, unique_urls), strict=True))


def decode_certificates(*certificates: bytes) -> Chain:
    """Decode a chain of DER certificates; return none if one of them is malformed."""
    try:
        return tuple(map(x509.load_der_x509_certificate, certificates))
    except ValueError:
        return ()


def _extract_certificates(data: bytes) -> list[bytes]:
    """Return the certificates in a TLS 1.2 server's first messages (RFC 5246, 6.2.1 and 7.4.2)."""
    # A TLS message may continue in the next record, so join all records first.
    records = takewhile(lambda record: record[0][0] == _HANDSHAKE, _split_parts(data, 5, 2))
    for header, body in _split_parts(b"".join(payload for _, payload in records), 4, 3):
        if header[0] == _CERTIFICATE:
            return [certificate for _, certificate in _split_parts(body[3:], 3, 3)]
    return []


def _split_parts(data: bytes, header: int, size: int) -> Iterator[tuple[bytes, bytes]]:
    """Split data into headers and bodies. The last ``size`` bytes of a header are the length."""
    while len(data) >= header:
        end = header + int.from_bytes(data[header - size : header])
        yield data[:header], data[header:end]
        data = data[end:]
