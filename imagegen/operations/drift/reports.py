"""Ask the members over SSH what they have, with :mod:`imagegen.on_member.scripts.report`."""

import base64
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import field
from functools import partial
from pathlib import Path

from cryptography import x509

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, Problem
from imagegen.base.values import frozen
from imagegen.client.client import SystemClock
from imagegen.cluster.cluster import Cluster, Member
from imagegen.documents import guest
from imagegen.documents.contents import MachineSources
from imagegen.documents.launcher import compose_script_config, render_launcher
from imagegen.documents.member_files import FileKind, Requires, list_member_files
from imagegen.documents.output_names import SCRIPT
from imagegen.documents.ssh_keys import list_spec_keys
from imagegen.documents.templates import Templates
from imagegen.health.machine_check import MemberStamp
from imagegen.health.old_store import Traces
from imagegen.on_member.common import hazards
from imagegen.on_member.common.contract import MemberReport, ReportConfig
from imagegen.on_member.common.environment import parse_environment
from imagegen.pki.model import Role
from imagegen.pki.pem import parse_certificates
from imagegen.rollout.hosts import LockedError, SshHost, SshHosts
from imagegen.rollout.plan import ScriptFolder
from imagegen.rollout.script_result import run_for_result
from imagegen.specification.first_boot import FirstBoot

#: Seconds for a member to report. It reads about thirty small files.
REPORT_TIMEOUT = 120.0
#: A member with both files runs a release, although dpkg still knows etcd's package.
IDLE_PACKAGE = (f"{guest.PACKAGE_INFO}.postrm", f"{guest.RELEASES}/current/etcd")


@frozen
class MemberState:
    """A member's report, and the values in its files."""

    report: MemberReport

    def read(self, path: str) -> bytes:
        """Return the content of a file that is not secret; empty if it is missing."""
        file = self.report["files"].get(path)
        return base64.b64decode(file["content"]) if file else b""

    def get_digest(self, path: str) -> str:
        """Return the digest of a file; empty if it is missing."""
        file = self.report["files"].get(path)
        return file["digest"] if file else ""

    def read_certificates(self, path: str) -> tuple[x509.Certificate, ...]:
        """Return the certificates in a file; none if it is missing or damaged."""
        with suppress(ValueError):
            return parse_certificates(self.read(path).decode())
        return ()

    def read_crl(self, path: str) -> x509.CertificateRevocationList | None:
        """Return a CRL, unless it is missing or damaged."""
        with suppress(ValueError):
            return x509.load_der_x509_crl(self.read(path))
        return None

    @property
    def settings(self) -> dict[str, str]:
        """Return the variables in /etc/default/etcd."""
        return parse_environment(self.read(guest.ETCD_DEFAULTS).decode(errors="replace"))

    @property
    def first_boot(self) -> FirstBoot:
        """Return the kind of this member, as `is_plain_member` in its scripts finds it."""
        is_guarded = guest.PROGRAM in self.report["files"]
        if dropin := self.read(guest.ETCD_DROPIN):
            is_guarded = guest.PROGRAM.encode() in dropin
        return FirstBoot.GUARDED if is_guarded else FirstBoot.PLAIN

    @property
    def stamp(self) -> MemberStamp:
        """Return the stamp of the last change."""
        return MemberStamp.parse(self.read(guest.STAMP).decode(errors="replace"))

    def read_traces(self, cluster: Cluster) -> Traces:
        """Return what shows whether a store has all changes of this member."""
        paths = cluster.credential_paths
        crls = map(self.read_crl, (cluster.crl_path, cluster.peer_crl_path))
        return Traces(
            stamp=self.stamp,
            certificates={
                Role.SERVER: self.read_certificates(paths.server),
                Role.PEER: self.read_certificates(paths.peer),
            },
            crls=[crl for crl in crls if crl is not None],
        )

    def find_hazards(self, name: str, changes: Mapping[str, str]) -> Iterator[Problem]:
        """Yield what makes a restart with these changes unsafe, as far as its file shows that."""
        saved, size = self.settings, self.report["database_size"]
        present = dict(saved)
        if etcd := self.report["etcd"]:
            present |= {key: etcd["settings"].get(key, "") for key in hazards.DIRECTORIES}
        for finding, hint in hazards.find_hazards({**saved, **changes}, present, size):
            yield Problem(where=name, what=finding, hint=hint, kind=hazards.UNSAFE_SETTING)


@frozen
class MemberReports:
    """The answers of the members, by name."""

    states: Mapping[str, MemberState]
    #: Why each of the others has not reported.
    failures: Mapping[str, Problem]
    #: Further members, which were asked only for the SSH keys that they remember.
    witnesses: Mapping[str, MemberState] = field(default_factory=dict)


def collect_reports(
    cluster: Cluster,
    members: Sequence[Member],
    hosts: SshHosts,
    clock: SystemClock,
    say: Callable[[str, str], object] = do_nothing,
) -> MemberReports:
    """Ask these members, which are locked only meanwhile. ``say`` gets a name and a message.

    Raises:
        LockedError: another run is changing a member.
    """
    failures, asked = {}, []
    try:
        for member in members:
            try:
                hosts[member.name].connect(partial(say, member.name))
                asked.append(member)
            except LockedError:
                raise
            except ImagegenError as error:
                failures[member.name] = error.problems[0]
        tasks = [partial(_ask, hosts[m.name], _render_script(cluster, m, asked)) for m in asked]
        answers = clock.run_concurrently(tasks, within=REPORT_TIMEOUT)
    finally:
        for member in members:
            hosts[member.name].close()
    states = {}
    for member, answer in zip(asked, answers, strict=True):
        if isinstance(answer, MemberState):
            states[member.name] = answer
        else:
            message = f"did not report within {REPORT_TIMEOUT:.0f} s"
            failures[member.name] = answer or Problem(where=member.name, what=message)
    return MemberReports(states=states, failures=failures)


def _ask(host: SshHost, folder: ScriptFolder) -> MemberState | Problem:
    try:
        result = run_for_result(host, folder, do_nothing)
    except ImagegenError as error:
        return error.problems[0]
    if "report" not in result:
        return Problem(where=folder.name, what="the script ended without a report")
    return MemberState(report=result["report"])


def _render_script(cluster: Cluster, member: Member, asked: Sequence[Member]) -> ScriptFolder:
    files = [f for f in list_member_files(cluster) if f.requires is not Requires.NEW_MACHINE]
    public_kinds = (FileKind.CA, FileKind.CERTIFICATE, FileKind.CRL)
    public_paths = [
        *(file.path for file in files if file.kind in public_kinds),
        *(guest.ETCD_DEFAULTS, guest.ETCD_DROPIN, guest.ETCD_UNIT, guest.SEED_DROPIN),
        *(guest.BACKUP_CERTIFICATE, guest.STAMP),
    ]
    paths = [file.path for file in files]
    marks = (guest.STAMP, guest.PENDING, guest.EXISTING)
    guards = (guest.CONFIG, guest.PURGE_GUARD, guest.SEED_SCRIPT, guest.SEED_DROPIN)
    config: ReportConfig = {
        **compose_script_config(cluster, member),
        "data_dir": cluster.data_directory,
        "wal_dir": cluster.spec.etcd.wal_directory,
        "paths": [*paths, *marks, *guards, *IDLE_PACKAGE],
        "public_paths": public_paths,
        "timers": guest.list_timers(paths),
        "peers": {other.name: other.peer_url for other in asked if other != member},
        "accounts": [name for name, keys in list_spec_keys(cluster.spec).items() if keys],
    }
    sources = MachineSources(cluster=cluster, member=member, templates=Templates())
    script = render_launcher(sources, "report", config, purpose="Report")
    return ScriptFolder(path=Path(member.name), contents={SCRIPT: script.encode()})
