"""How etcd holds the clients' CRL for members that have missed a revocation.

The CRL is in the name of a key with a fixed lease, because the leader's peer port lists the keys of
a lease, whatever users etcd has. Any client could write such a key, so only the CA's signature
counts. The key exists only until all members have that CRL.
"""

from __future__ import annotations

import base64
import re
from contextlib import suppress
from http.client import HTTPConnection

CRL_KEY_PREFIX, CRL_LEASE = b"imagegen-crl/", 0x696D6763
#: etcd's LeaseInternalRequest for the keys of that lease.
LEASE_QUESTION = bytes.fromhex("0a0808e3ceb5cb061001")


def find_crls(data: bytes) -> list[bytes]:
    """Return the CRL of each such key in these bytes."""
    crls = []
    for text in re.findall(CRL_KEY_PREFIX + rb"([\w+/=]+);", data):
        with suppress(ValueError):
            crls.append(base64.b64decode(text))
    return crls


def ask_for_lease(peer: HTTPConnection) -> tuple[int, bytes]:
    """Return a peer port's status and answer. 404 means no lease, and only the leader sends 200."""
    peer.request("POST", "/leases/internal", LEASE_QUESTION)
    response = peer.getresponse()
    return response.status, response.read()
