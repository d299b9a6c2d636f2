"""Findings about clients that the members reject. Strangers can cause them, so none is an error."""

from collections.abc import Iterable, Iterator, Sequence

from imagegen.health.client_advice import HELP_REJECTED
from imagegen.health.findings.context import Finding, note, warning
from imagegen.health.kinds import Kind
from imagegen.health.rejections import Rejection, RejectionReason
from imagegen.pki.model import Pki

_MAX_ADDRESSES = 10


def is_dropping_client_ca(pki: Pki) -> bool:
    """Tell whether a rotation of the clients' CA is at the step that rejects old certificates."""
    return bool(pki.rotation and pki.rotation.name == pki.ca.name and pki.rotation.step == 3)


def find_rejected_clients(rejections: Sequence[Rejection], pki: Pki) -> Iterator[Finding]:
    """Yield one finding for each reason, except for revocations, which are intended."""
    for reason in RejectionReason:
        selected = [item for item in rejections if item.reason is reason]
        if not selected or reason is RejectionReason.REVOKED:
            continue
        members = ", ".join(sorted({item.member for item in selected}))
        message = f"a client has failed to connect, because {reason}: {_format_addresses(selected)}"
        if reason is RejectionReason.NO_CERTIFICATE and not is_dropping_client_ca(pki):
            yield note(Kind.REJECTED_CLIENT, members, message, HELP_REJECTED)  # like a health check
        else:
            yield warning(Kind.REJECTED_CLIENT, members, message, HELP_REJECTED)


def _format_addresses(rejections: Iterable[Rejection]) -> str:
    """List each address with its last attempt, the newest first."""
    ages: dict[str, int] = {}
    for item in sorted(rejections, key=lambda item: item.age):
        ages.setdefault(item.address, item.age)
    entries = [f"{address} ({age} s ago)" for address, age in ages.items()]
    text = ", ".join(entries[:_MAX_ADDRESSES])
    if hidden := entries[_MAX_ADDRESSES:]:
        text += f" and {len(hidden)} more"
    return text


def note_unread_logs(names: Sequence[str]) -> Iterator[Finding]:
    """Say that clients which these members reject would go unnoticed."""
    if names:
        message = "cannot read etcd's warnings in the journal, so rejected clients are not reported"
        hint = (
            "The SSH user needs the group adm or systemd-journal, or sudo without a password."
            " etcd's log level must be warn or lower"
        )
        yield note(Kind.REJECTED_CLIENT, ", ".join(names), message, hint)
