"""Run a real cluster on loopback addresses, with a spec and a store."""

import subprocess
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from imagegen.base.problems import ImagegenError
from imagegen.client.client import Caller, caller_as, create_caller
from imagegen.client.messages import Status
from imagegen.cluster.cluster import Cluster
from imagegen.health.probe import probe_members
from imagegen.health.report import StatusReport, create_report
from imagegen.pki.issue import issue_pki
from imagegen.pki.model import Pki
from imagegen.session.session import Session
from imagegen.store.identity import build_record
from imagegen.store.store import Store
from tests.conftest import make_cluster, require_program
from tests.harness.base import BaseCluster
from tests.harness.loopback.members import Loopback, Member
from tests.harness.waiting import eventually
from tests.health.writes import put
from tests.helpers.command import Run

NOW = datetime.now(UTC)
LONG_AGO = NOW - timedelta(days=1000)

#: Findings that depend on the speed of the machine that runs the tests.
SPEED = {"slow", "slow-disk", "lag"}


def get_time() -> datetime:
    return datetime.now(UTC)


class LoopbackCluster(BaseCluster):
    """A spec, its store, and members on loopback addresses with credentials from the store."""

    def __init__(self, folder: Path, *, etcd: str = "3.5", size: int = 3, spec: str = "") -> None:
        self.etcd, self.folder, self.output = etcd, folder, folder / "out/icc-etcd"
        #: The last etcd process of each member.
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.loopback = Loopback(folder / "lab", size=size)
        self.members = self.loopback.members
        self.text = self.format_spec(spec)
        self.path = folder / "cluster.yaml"
        self.path.write_text(self.text)
        self.root = folder / "pki"
        self.model = make_cluster(self.text)
        assert self.model.cluster_id == self.loopback.cluster_id
        # The CA is old enough to have signed certificates that have expired.
        old_pki = issue_pki(self.model, stored=None, now=LONG_AGO).pki
        self.pki = self.issue(authorities=old_pki)
        self.save(self.model, self.pki)
        for member in self.members:
            self.install_credentials(member, self.pki)
        self.loopback.client_ca.path.write_text(self.pki.ca.certificate_pem)
        self.loopback.peer_ca.path.write_text(self.pki.peer_ca.certificate_pem)

    def format_spec(self, settings: str = "", *, members: str = "", address: str = "") -> str:
        """Return a spec with more settings or members, or with one member at another address."""
        own_members = "".join(
            # The source address of connections to any loopback address is 127.0.0.1.
            f"  - {{name: {m.name}, address: {address or m.address}, "
            "extra_addresses: [127.0.0.1]}\n"
            for m in (self.members[:1] if address else self.members)
        )
        settings = f"token: '{self.loopback.token}'\n{settings}"
        return f"cluster: icc-etcd\n{settings}\nmembers:\n{own_members}{members}"

    def issue(self, text: str = "", *, authorities: Pki | None = None, now: datetime = NOW) -> Pki:
        """Issue credentials for this or another spec, signed by the same CAs."""
        empty = replace(authorities or self.pki, members={}, client=None, clients={})
        return issue_pki(make_cluster(text or self.text), stored=empty, now=now).pki

    def save(self, cluster: Cluster, pki: Pki) -> None:
        store = Store(self.root, cluster.name)
        with store.lock():
            store.save(build_record(cluster), pki)

    @property
    def observed(self) -> tuple[Any, ...]:
        stored = Store(self.root, self.model.name).load()
        assert stored
        return stored.record.observed

    def install_credentials(self, member: Member, pki: Pki, name: str = "") -> None:
        """Write a member's credentials to its files. etcd reads them at each handshake."""
        credentials = pki.members[name or member.name]
        for base, credential in (("server", credentials.server), ("peer", credentials.peer)):
            (member.folder / f"pki/{base}.pem").write_text(credential.certificate_pem)
            (member.folder / f"pki/{base}-key.pem").write_text(credential.key_pem)

    def __getitem__(self, name: str) -> Member:
        return next(member for member in self.members if member.name == name)

    @property
    def names(self) -> list[str]:
        return [member.name for member in self.members]

    def start(self, name: str) -> None:
        self.start_etcd(self[name])

    def stop(self, name: str) -> None:
        self.loopback.end(self.processes[name])

    def run(self, name: str, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command in a member's folder, with its replacements for programs."""
        member = self[name]
        return subprocess.run(
            command, cwd=member.folder, env={"PATH": member.path},
            capture_output=True, text=True, check=False,
        )  # fmt: skip

    def try_imagegen(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        result = Run(*arguments, cwd=self.folder)
        return subprocess.CompletedProcess(arguments, result.status, result.out, result.err)

    def close(self) -> None:
        """Stop all members."""
        self.loopback.close()

    def start_etcd(self, member: Member, *flags: str, etcd: str = "") -> subprocess.Popen[bytes]:
        """Start etcd with additional or changed flags."""
        names = {flag.partition("=")[0] for flag in flags}
        defaults = [f for f in member.etcd_command()[1:] if f.partition("=")[0] not in names]
        program = require_program(f"etcd-{etcd or self.etcd}")
        self.processes[member.name] = self.loopback.spawn([program, *defaults, *flags], member)
        return self.processes[member.name]

    def form(self, *members: Member, flags: tuple[str, ...] = ()) -> dict[str, Any]:
        """Start these members, by default all, and wait until each accepts writes."""
        processes = {m.name: self.start_etcd(m, *flags) for m in members or self.members}
        for member in members or self.members:
            eventually(lambda member=member: self.put(member, "formed", "yes"))
        return processes

    def status(self, member: Member) -> Status:
        """Return the status of a member."""
        with self.caller.connect(member.client_url) as etcd:
            return etcd.fetch_status()

    def put(self, member: Member, key: str, value: str) -> bool:
        """Write a key, and tell whether the write was acknowledged."""
        try:
            put(self.caller, member.client_url, key, value)
        except ImagegenError:
            return False
        return True

    def etcdctl(self, *arguments: str, user: str | None = None) -> str:
        """Run etcdctl with the default client certificate, or that of a user. Return its output."""
        caller = caller_as(user, None)(self.root / self.model.name) if user else self.caller
        files = f"--cacert={caller.ca}", f"--cert={caller.certificate}", f"--key={caller.key}"
        urls = ",".join(member.client_url for member in self.members)
        result = subprocess.run(
            [require_program(f"etcdctl-{self.etcd}"), f"--endpoints={urls}", *files, *arguments],
            capture_output=True, text=True, timeout=60, check=False,
        )  # fmt: skip
        assert result.returncode == 0, result.stderr
        return result.stdout

    def enable_authentication(self, *users: str) -> None:
        """Enable etcd's authentication, with users that have the root role and no password."""
        for user in dict.fromkeys(("root", *users)):
            self.etcdctl("user", "add", user, "--no-password")
            self.etcdctl("user", "grant-role", user, "root")
        self.etcdctl("auth", "enable")

    def report(
        self,
        text: str = "",
        *,
        clock: Callable[[], datetime] = get_time,
        timeout: float = 2,
    ) -> StatusReport:
        """Return the current status report."""
        expected = Session.from_spec(make_cluster(text or self.text).spec, self.root).expected
        return create_report(
            expected, probe_members(expected, clock=clock, timeout=timeout), at=clock()
        )

    @property
    def caller(self) -> Caller:
        return create_caller(self.root / self.model.name, 5)

    def run_status(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run `imagegen status`."""
        return self.try_imagegen("status", str(self.path), "--pki", str(self.root), *arguments)
