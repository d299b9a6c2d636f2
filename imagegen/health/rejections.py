"""Read over SSH which addresses fail their TLS handshakes, from etcd's log.

The log can show that a client is locked out, but never that all clients work. Anyone who reaches
the port can add to it, so only parsed addresses and fixed reasons leave this module.
"""

import json
import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from enum import StrEnum
from ipaddress import ip_address

from imagegen.base.values import frozen
from imagegen.client.client import Caller
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents.shell_scripts import compose_shell_command


class RejectionReason(StrEnum):
    """Why a client's handshake has failed."""

    NOT_VALID_YET = "its certificate is not valid yet"
    EXPIRED = "its certificate has expired"
    UNKNOWN_CA = "its certificate is from an untrusted CA"
    DISTRUST = "it does not accept the member's certificate"
    #: Go and Java do not send a certificate whose CA the member does not name as trusted.
    NO_CERTIFICATE = "it does not send a certificate, or has one from an untrusted CA"
    REVOKED = "its certificate is revoked"


#: How the error in the log begins. The first match counts.
_ERRORS = {
    r"tls: [^:]*: x509: certificate has expired.* is before": RejectionReason.NOT_VALID_YET,
    r"tls: [^:]*: x509: certificate has expired": RejectionReason.EXPIRED,
    r"tls: [^:]*: x509: certificate signed by unknown": RejectionReason.UNKNOWN_CA,
    r"remote error: tls: .*certificate|local error: tls: bad record MAC": RejectionReason.DISTRUST,
    r"tls: client didn't provide a certificate": RejectionReason.NO_CERTIFICATE,
    r"transport: certificate serial \w+ revoked": RejectionReason.REVOKED,
}
#: `imagegen status` causes these on purpose, to test the members.
_OWN_CHECKS = (RejectionReason.NO_CERTIFICATE, RejectionReason.REVOKED)
#: A line of etcd 3.4's older logger, capnslog.
_PLAIN_LINE = re.compile(r'rejected connection from "([^"]+)" \(error "([^"]+)"')
_JOURNAL_OUTPUTS = {"default", "stderr", "stdout", "systemd/journal"}


@frozen
class Rejection:
    """One failed handshake."""

    member: str
    address: str
    reason: RejectionReason
    #: Seconds since then, by the member's clock.
    age: int


@frozen
class RejectionLog:
    """The rejections of the last five minutes, and the members whose log is not available."""

    entries: Sequence[Rejection] = ()
    unread: Sequence[str] = ()

    def select_repeated(self) -> list[Rejection]:
        """Leave out single attempts at a member, such as a mistyped command."""
        counts = Counter((item.member, item.address, item.reason) for item in self.entries)
        return [item for item in self.entries if counts[item.member, item.address, item.reason] > 1]


def read_rejections(cluster: Cluster, names: Collection[str], caller: Caller) -> RejectionLog:
    """Read the logs of these members, if the caller may log in."""
    members = [member for member in cluster.members if member.name in names]
    if caller.run_on_members is None or not members:
        return RejectionLog()
    command = compose_shell_command("read-rejections")
    asked = [m.name for m in members if _logs_warnings_to_journal(cluster.settings(m))]
    outputs = caller.run_on_members(asked, command)
    entries, unread = list[Rejection](), []
    for member in members:
        output = outputs.get(member.name, "")
        if header := re.search(r"imagegen-now (\d+) (.*)", output):
            entries += _parse_log(member, output, int(header[1]), header[2].split())
        else:
            unread.append(member.name)
    return RejectionLog(entries=entries, unread=unread)


def _logs_warnings_to_journal(settings: Mapping[str, str]) -> bool:
    outputs = {*settings.get("ETCD_LOG_OUTPUTS", "default").split(",")}
    level = settings.get("ETCD_LOG_LEVEL", "info").lower()
    return level in ("debug", "info", "warn") and bool(outputs & _JOURNAL_OUTPUTS)


def _parse_log(
    member: Member, output: str, now: int, ssh_addresses: Sequence[str]
) -> Iterator[Rejection]:
    # imagegen's own checks come from this machine, or through a tunnel from the member itself.
    own = {*ssh_addresses, str(member.client_address), "127.0.0.1", "::1"}
    for time, line in re.findall(r"^(\d{1,12})\.\d+ (.*)", output, re.MULTILINE):
        if "rejected connection on peer endpoint" in line:
            continue
        with suppress(ValueError, KeyError, RecursionError):  # a damaged or shortened line
            address, error = _parse_line(line)
            reason = next((_ERRORS[start] for start in _ERRORS if re.match(start, error)), None)
            if reason and not (address in own and reason in _OWN_CHECKS):
                age = max(0, now - int(time))
                yield Rejection(member=member.name, address=address, reason=reason, age=age)


def _parse_line(line: str) -> tuple[str, str]:
    """Return the client's address and the error."""
    if plain := _PLAIN_LINE.search(line):
        endpoint, error = plain.groups()
    else:
        fields = json.loads(line[line.index("{") :])
        endpoint, error = str(fields["remote-addr"]), str(fields["error"])
    host = endpoint.rpartition(":")[0].strip("[]").partition("%")[0]  # a zone can be any text
    return str(ip_address(host)), error
