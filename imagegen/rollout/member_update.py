"""Describe an update of a running member: selected files and etcd's settings."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import field, replace
from pathlib import PurePosixPath

from imagegen._version import __version__
from imagegen.base.values import frozen
from imagegen.cluster.cluster import Member, format_url_host
from imagegen.documents import guest
from imagegen.documents.contents import Sources, render_settings
from imagegen.documents.env_file import parse_env, quote_env
from imagegen.documents.member_files import (
    TIMER_SECTIONS,
    FileKind,
    MemberFile,
    RenderedFile,
    Requires,
    list_member_files,
    render_member_files,
)
from imagegen.pki import pem
from imagegen.pki.model import Pki, Role
from imagegen.rollout.events import Effect
from imagegen.session.session import Session
from imagegen.store.received import Delivery, Item, Received, compute_digest

#: The files of metrics that the timer of each section writes.
_METRICS = {
    "backup": ("imagegen_backup.prom",),
    "renewal": ("imagegen_renewal.prom", "imagegen_alarms.prom"),
}


@frozen
class MemberUpdate:
    """The changes that one script makes on a member, including a new first-boot program."""

    purpose: str
    sources: Sources
    #: The kinds of files to install.
    kinds: Collection[FileKind] = ()
    #: An empty value removes the setting.
    settings: Mapping[str, str] = field(default_factory=dict)
    #: Every setting that the spec determines, so that the script can report all others.
    known_settings: tuple[str, ...] = ()
    #: Whether the member gets the timers of the spec, and loses all others.
    has_timers: bool = False
    #: Whether the member gets the CRL without entries. Its setting can wait for a safe restart.
    has_empty_crl: bool = False
    #: The ports whose open connections must end, because the CRLs bring a revocation.
    revoked_ports: Collection[Role] = ()
    #: Files of `backup.client`, which the member takes only if it already uses that client.
    renewed_client: Sequence[str] = ()
    #: What the member's report shows: further paths to install, files with a wrong owner or mode,
    #: whether etcd must restart although no file changes, and what the member loses.
    repaired_paths: Collection[str] = ()
    wrong_permissions: Collection[MemberFile] = ()
    must_restart: bool = False
    removals: tuple[str, ...] | None = None

    def render_files(self) -> list[RenderedFile]:
        """Return the files to install. Certificates lose any text around them."""
        files = render_member_files(replace(self.sources, is_running=True), self._includes)
        return [
            replace(item, data=pem.extract_certificates(item.encoded).encode())
            if item.file.kind in (FileKind.CA, FileKind.CERTIFICATE)
            else item
            for item in files
        ]

    def _includes(self, file: MemberFile) -> bool:
        additions = [guest.NEEDRESTART, guest.CRL_DROPIN, *guest.SEED_FILES, guest.UNINSTALL_SCRIPT]
        if self.sources.cluster.spec.install.release_version:
            additions.append(guest.PURGE_GUARD)
        if file.path in additions:
            return self.has_timers
        if file.path == self.sources.cluster.crl_path and self.has_empty_crl:
            return True
        is_timer = self.has_timers and file.section in TIMER_SECTIONS
        is_named = file.path in (guest.PROGRAM, *self.repaired_paths, *self.renewed_client)
        return file.kind in self.kinds or is_timer or is_named

    def format_lines(self) -> dict[str, str]:
        """Return each setting's line, as the template writes it. An empty line removes it."""
        text = render_settings(self.sources) if self.settings else ""
        own = {line.partition("=")[0]: line for line in text.splitlines()}
        lines = {}
        for name, value in self.settings.items():
            if name in own and parse_env(own[name]) == {name: value}:
                lines[name] = own[name]
            else:
                lines[name] = f"{name}={quote_env(value)}" if value else ""
        return lines

    @property
    def program_version(self) -> str:
        """Return the version of the member's programs, if this update replaces all of them."""
        return __version__ if self.has_timers else ""

    def describe_delivery(self, files: Collection[RenderedFile]) -> Delivery:
        """Return what the store records of this update."""
        digests = dict.fromkeys(self.list_obsolete_paths(files), "")
        digests |= {item.path: compute_digest(item.data) for item in files}
        return Delivery(settings=self.settings, files=digests, programs=self.program_version)

    def list_obsolete_paths(self, files: Collection[RenderedFile]) -> list[str]:
        """Return the timer files that this update does not install."""
        if not self.has_timers:
            return []
        cluster, kept = self.sources.cluster, {item.path for item in files}
        paths = [file.path for file in list_member_files(cluster) if file.section in TIMER_SECTIONS]
        # Prometheus would raise alerts for the old metrics of a removed timer.
        removed = (section for section in TIMER_SECTIONS if not getattr(cluster.spec, section))
        paths += (f"{guest.METRICS}/{name}" for section in removed for name in _METRICS[section])
        return [path for path in paths if path not in kept]

    def may_restart(self, files: Collection[RenderedFile]) -> bool:
        """Tell whether the script may restart etcd. The first CRL also needs a restart."""
        return bool(self.settings) or any(
            item.file.requires is Requires.RESTART or item.file.kind in (FileKind.KEY, FileKind.CRL)
            for item in files
        )

    def predict_effect(self, files: Collection[RenderedFile], received: Received) -> Effect:
        """Tell whether etcd restarts, as far as the store's record of the member shows that."""
        if not self.may_restart(files):
            return Effect.NONE
        if Role.PEER in self.revoked_ports:
            return Effect.RESTART
        for item in files:
            is_read_at_start = item.file.requires is Requires.RESTART
            known = received.files.get(item.path, Item()).value
            is_new = known not in ("", compute_digest(item.data))
            if is_new and (is_read_at_start or item.file.kind is FileKind.KEY):
                return Effect.RESTART
        return Effect.MAY_RESTART

    def list_served_urls(self, certificate: str) -> dict[str, str]:
        """Return the URLs at which etcd presents a certificate, by the role of their clients."""
        member, paths = self.sources.member, self.sources.cluster.credential_paths
        # The script connects from the member itself, which may not reach its public address.
        client_url = f"https://{format_url_host(member.own_addresses[-1])}:{member.client_port}"
        ports = (("client", paths.server, client_url), ("peer", paths.peer, member.own_peer_url))
        return {role: url for role, path, url in ports if path == certificate}

    def name_beside(self, file: MemberFile) -> str:
        """Return the name of a secret next to the script. Keys are named as in the store."""
        cluster = self.sources.cluster
        if file.kind is not FileKind.KEY:
            return PurePosixPath(file.path).name
        role = "server" if file.path == cluster.credential_paths.server_key else "peer"
        return pem.name_key_file("member" if cluster.one_credential else role)


def list_outdated_keys(session: Session, member: Member, pki: Pki) -> set[FileKind]:
    """Return the kinds of private keys of which a member may have others than ``pki``."""
    received = session.get_received(member)
    keys = render_member_files(
        session.get_sources(member, pki),
        lambda file: file.kind in (FileKind.KEY, FileKind.TOKEN_KEY),
    )
    return {key.file.kind for key in keys if received.may_have_other(key.path, key.data)}


def list_backup_credentials(session: Session, member: Member, pki: Pki) -> list[str]:
    """Return the path of the certificate of `backup.client`, and of its key if that is new."""
    received, paths = session.get_received(member), (guest.BACKUP_CERTIFICATE, guest.BACKUP_KEY)
    files = render_member_files(session.get_sources(member, pki), lambda file: file.path in paths)
    return [
        item.path
        for item in files
        if not item.file.is_secret or received.may_have_other(item.path, item.data)
    ]
