"""Check that members reject a client without a certificate."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from imagegen.client.client import Caller
from imagegen.client.errors import UnreachableError
from imagegen.health.findings.context import Finding, error
from imagegen.health.kinds import Kind
from imagegen.health.probe import MemberProbe
from imagegen.health.revocation_check import accepts_certificate
from imagegen.pki.model import Role


def find_open_members(caller: Caller, members: Sequence[MemberProbe]) -> Iterator[Finding]:
    """Report members that answer anyone at their client port. The others log a rejection."""
    anonymous = replace(caller, sends_certificate=False, login=None)
    tasks = [partial(_answers, anonymous, member.client_url) for member in members]
    results = caller.clock.run_concurrently(tasks, within=5 * caller.timeout)
    for member, answers in zip(members, results, strict=True):
        if answers:
            yield error(
                Kind.OPEN_TO_ANYONE,
                member.name,
                f"answers clients without a certificate at {member.client_url}",
                "Restore its settings with `imagegen apply SPEC --ssh`, and find out who has"
                " changed them.",
            )


def _answers(anonymous: Caller, url: str) -> bool:
    try:
        return accepts_certificate(anonymous, url, Role.SERVER)
    except UnreachableError:  # TLS 1.2 reports a missing certificate as a failed handshake
        return False
