"""Find out, before a member is removed or added, whether the others would accept its new machine.

A seed follows the spec, which may have an edit that the running members lack.
"""

from collections.abc import Iterator, Mapping

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey

from imagegen.base.problems import Problem
from imagegen.on_member.common.hazards import (
    ALLOWED_NAME,
    MAX_VERSION,
    MIN_VERSION,
    SUITES,
    WOULD_REJECT,
    allows_name,
)
from imagegen.pki.pem import get_common_name
from imagegen.store.received import Received

type Settings = Mapping[str, str]

_HINT = (
    "Nothing has changed. Undo that edit of the spec, and run this command again. Or first bring"
    " the edit to the running members: see `imagegen docs authorities change-what-members-check`"
)


def find_rejections(
    name: str, settings: Settings, certificate: x509.Certificate, others: Mapping[str, Received]
) -> Iterator[Problem]:
    """Yield a problem if a member with these settings and this peer certificate could not join.

    ``others`` has what the running members have received, by name.
    """
    for other, received in others.items():
        theirs = {variable: item.value for variable, item in received.settings.items()}
        if reason := _explain_rejection(settings, certificate, theirs):
            what = f"could not join with the spec's settings, because {other} {reason}"
            yield Problem(where=name, what=what, hint=_HINT, kind=WOULD_REJECT)
            return


def _explain_rejection(own: Settings, certificate: x509.Certificate, theirs: Settings) -> str:
    common_name = get_common_name(certificate)
    if not allows_name(theirs, common_name):
        return f"accepts only the common name {theirs[ALLOWED_NAME]!r}, not {common_name!r}"
    versions = _list_versions(own) & _list_versions(theirs)
    if not versions:
        return f"accepts only {min(_list_versions(theirs))}"
    if "TLS1.3" in versions or not (suites := _list_suites(theirs)):
        return ""  # every key works with TLS 1.3, and with the default suites
    shared = suites & (_list_suites(own) or suites)
    key = "RSA" if isinstance(certificate.public_key(), RSAPublicKey) else "ECDSA"
    if not any(f"_{key}_" in suite for suite in shared):
        return f"would share no suite for its {key} key in {SUITES}"
    return ""


def _list_versions(settings: Settings) -> set[str]:
    return {settings.get(MIN_VERSION) or "TLS1.2", settings.get(MAX_VERSION) or "TLS1.3"}


def _list_suites(settings: Settings) -> set[str]:
    return set(settings.get(SUITES, "").replace(",", " ").split())
