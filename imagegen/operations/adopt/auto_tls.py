"""Recognize the certificates that etcd creates for itself with --auto-tls or --peer-auto-tls."""

from imagegen.base.problems import Problem
from imagegen.client.client import Caller
from imagegen.client.handshake import fetch_all_certificates


def uses_auto_tls(url: str, caller: Caller) -> bool:
    """Tell whether a port presents such a certificate (SelfCert in etcd's transport package)."""
    chain = fetch_all_certificates([url], caller.dial, timeout=caller.timeout)[url] or ()
    return any(
        item.issuer == item.subject and item.subject.rfc4514_string() == "O=etcd"
        for item in chain[:1]
    )


def explain_auto_tls(where: str) -> Problem:
    """Describe a port whose certificate does not have a CA."""
    return Problem(
        where=where,
        what="uses auto-tls, so its certificate is not signed by a CA that new members could trust",
        hint='First switch the members to CA-signed certificates. See "auto-tls" in `imagegen docs '
        "adopt`",
    )
