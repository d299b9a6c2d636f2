"""Simulate the certificates of a cluster for years, with imagegen's own renewal and findings.

Members and clients are only the certificates that they hold.
"""

from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509

from imagegen.builder.build import build_cluster
from imagegen.health.findings.context import Finding
from imagegen.health.metrics import MemberMetrics
from imagegen.health.probe import PeerProbe
from imagegen.health.report import StatusReport
from imagegen.operations.certs.renew import RenewalRequest, renew
from imagegen.operations.status import add_clients
from imagegen.pki.pem import parse_certificates
from imagegen.session.load import load_spec
from imagegen.session.options import Options
from imagegen.session.session import Session
from tests.conftest import NOW
from tests.health.builders import SPEC, answering, build_state, silent

RENEWAL = "renewal: {url: 'https://www.example.org'}\nclients: [{name: app}]\n"


def read(path: Path) -> x509.Certificate:
    return parse_certificates(path.read_text())[0]


@dataclass
class Holder:
    """The certificates of a member or a client."""

    ca: x509.Certificate
    leaves: dict[str, x509.Certificate]
    started: datetime = NOW
    is_on: bool = True
    #: Whether the member's last attempt to fetch certificates has failed.
    fails: bool = False

    @property
    def expiry(self) -> datetime:
        return min(item.not_valid_after_utc for item in (self.ca, *self.leaves.values()))


class Years:
    """A cluster of three members with one client, and its operator's directory."""

    def __init__(self, folder: Path, settings: str = RENEWAL) -> None:
        (folder / "made.yaml").write_text(SPEC + settings)
        self.folder, self.store, self.now = folder, folder / "pki/made", NOW
        self.loaded = load_spec(folder / "made.yaml", now=NOW)
        self.members: dict[str, Holder] = {}
        self.hand_out()
        self.run_scripts("abc")

    @property
    def options(self) -> Options:
        paths = {"output": self.folder / "out", "pki": self.folder / "pki"}
        return Options(now=self.now, force=True, **paths)

    def go_to(self, day: float) -> None:
        self.now = NOW + timedelta(days=day)

    def publish(self) -> None:
        renew(self.loaded, self.options, RenewalRequest(publish=self.folder / "www"))

    def hand_out(self) -> None:
        """Build, and copy the files to the client."""
        client = build_cluster(self.loaded, self.options).directory / "client"
        self.client = Holder(read(client / "ca.pem"), {"app": read(client / "app.pem")})

    def run_scripts(self, names: str) -> None:
        for name in names:
            folder = self.store / "members" / name
            leaves = {role: read(folder / f"{role}.pem") for role in ("server", "peer")}
            self.members[name] = Holder(read(self.store / "client-ca.pem"), leaves, self.now)

    def fetch(self, name: str, *, is_served: bool = True) -> None:
        """Let a member fetch its certificates, by the rules of its module `published`."""
        member = self.members[name]
        member.fails = not is_served
        for role, old in member.leaves.items() if is_served else ():
            new = read(self.folder / f"www/made/members/{name}/{role}.pem")
            if member.ca.not_valid_after_utc <= old.not_valid_after_utc < new.not_valid_after_utc:
                member.fails = True
            else:
                member.leaves[role] = new

    @property
    def works(self) -> bool:
        """Tell whether the client can connect to a majority of the members."""
        serving = [m for m in self.members.values() if m.is_on and m.expiry >= self.now]
        return len(serving) >= 2 and self.client.expiry >= self.now

    def check_status(self) -> list[Finding]:
        """Return what `imagegen status` says about certificates."""
        probes = [
            replace(
                answering(name),
                certificates=(member.leaves["server"],),
                peer=PeerProbe(certificates=(member.leaves["peer"],)),
                metrics=MemberMetrics(uptime=(self.now - member.started).total_seconds()),
            )
            if member.is_on
            else silent(name)
            for name, member in self.members.items()
        ]
        expected = Session.from_spec(self.loaded.spec, self.store.parent).expected
        report = StatusReport(expected=expected, state=build_state(*probes), at=self.now)
        report = add_clients(report, self.options.output)
        return [item for item in (*report.findings, *report.notes) if "certificate" in item.kind]
