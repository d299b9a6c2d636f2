"""Report certificates that are renewed in the store, but may not have been deployed.

imagegen cannot see a client's files. Its only evidence is the last build, from whose output the
operator copies them.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import cached_property
from pathlib import Path

from cryptography import x509

from imagegen.base.problems import ImagegenError, Problem, Severity, create_note, create_warning
from imagegen.base.timestamps import SOON
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.documents.output_names import CLIENT
from imagegen.health.client_advice import RESTART
from imagegen.pki.model import DEFAULT_CLIENT, Pki, Role
from imagegen.pki.pem import name_certificate_file
from imagegen.specification.model import Spec
from imagegen.store.earlier import list_earlier_authorities, list_earlier_certificates
from imagegen.store.generation import name_client_pair, name_member_pair
from imagegen.store.last_build import LastBuild
from imagegen.store.state_files import BUILD, read_state
from imagegen.store.store import Store, parse_stored_certificate

_REFRESH = "Run `imagegen build SPEC --refresh`"
_OWN_CERTIFICATE = (
    "This is imagegen's own certificate. If a program uses a copy of it, give that program its own"
    " certificate: see `imagegen docs clients add-a-client`"
)
_BACKUP_CERTIFICATE = (
    "The members use this certificate for their backups. To see whether they have it, run:"
    " imagegen diff SPEC --ssh"
)


@frozen
class PendingRenewals:
    """A cluster's store at one point in time. Expiry within ``within`` days is an error."""

    spec: Spec
    store: Store
    pki: Pki
    now: datetime
    within: int = 0

    def check_clients(self, output: Path) -> Iterator[Problem]:
        """Report clients that may use an earlier certificate, or an earlier CA certificate."""
        folder = output / self.spec.cluster / CLIENT
        credentials, revoked = self.pki.client_credentials, self.pki.get_revoked_for(Role.CLIENT)
        for name in (DEFAULT_CLIENT, *(client.name for client in self.spec.clients)):
            current = credentials[name].certificate_pem if name in credentials else ""
            earlier = list_earlier_certificates(self.store, name_client_pair(name), current)
            valid = [old for old in earlier if old.serial_number not in revoked]
            yield from self._check_file(
                f"client {name}", folder / name_certificate_file(name), valid
            )
        earlier = list_earlier_authorities(self.store, self.pki.ca)
        yield from self._check_file("the clients' copy of the CA", folder / "ca.pem", earlier)

    def _check_file(
        self, where: str, file: Path, earlier: Sequence[x509.Certificate]
    ) -> Iterator[Problem]:
        built = self._read_built(file)
        rebuild = f"{_REFRESH}, then distribute {file}"
        own = self._explain_own_use(file)
        if built and built in earlier:
            message = (
                f"the renewed certificate has not been distributed: the old one in {file}"
                f" {self._describe_expiry(built)}"
            )
            hint = f"{_REFRESH}. {own}" if own else f"{rebuild}. {RESTART}"
            yield Problem(where=where, what=message, hint=hint, severity=self._rate(built))
        elif old := self._find_next_expiry(earlier):
            message = (
                "was renewed, but imagegen cannot tell which certificate is in use. "
                f"The old one {self._describe_expiry(old)}"
            )
            unless_done = f"if you have not already done so. {RESTART}"
            if built:
                hint = own or f"Distribute {file} {unless_done}"
                yield create_note(where, message, hint)
            else:
                hint = f"{_REFRESH}. {own}" if own else f"{rebuild} {unless_done}"
                yield create_warning(where, message, hint)

    def _explain_own_use(self, file: Path) -> str:
        """Return the hint for a certificate that nobody needs to distribute, or an empty text."""
        backup = self.spec.backup
        if backup and backup.client and file.name == name_certificate_file(backup.client):
            return _BACKUP_CERTIFICATE
        return _OWN_CERTIFICATE if file.name == name_certificate_file(DEFAULT_CLIENT) else ""

    @cached_property
    def _last_build(self) -> LastBuild:
        with suppress(ImagegenError):  # commands that need this record report its damage
            return read_state(self.store.path, BUILD, LastBuild) or LastBuild()
        return LastBuild()

    def _read_built(self, file: Path) -> x509.Certificate | None:
        """Return the certificate that the last build has written to a file for clients."""
        last = self._last_build
        text = last.client_files.get(f"{CLIENT}/{file.name}", "")
        if not last.client_files:  # the build is older than this record
            with suppress(OSError, UnicodeError):
                text = file.read_text(encoding="ascii")
        return next(iter(parse_stored_certificate(text)), None)

    def check_members(self) -> Iterator[Problem]:
        """Report earlier certificates that members may use. This cannot be confirmed offline."""
        hint = "Run `imagegen status SPEC` to check which certificates the members use"
        unknown = "this offline check cannot tell whether the members have"
        for authority in self.pki.authorities:
            if old := self._find_next_expiry(list_earlier_authorities(self.store, authority)):
                message = (
                    f"was renewed, but {unknown} the new certificate. The old one"
                    f" {self._describe_expiry(old)}"
                )
                yield create_warning(authority.name, message, hint)
        earlier = [
            old
            for member in self.spec.members
            if (credentials := self.pki.members.get(member.name))
            for role in self.pki.roles
            for old in list_earlier_certificates(
                self.store,
                name_member_pair(member.name, role),
                credentials.get_credential(role).certificate_pem,
            )
        ]
        if old := self._find_next_expiry(earlier):
            message = (
                f"were renewed, but {unknown} the new ones. One of the old certificates"
                f" {self._describe_expiry(old)}"
            )
            yield create_note("members' certificates", message, hint)

    def _find_next_expiry(
        self, certificates: Sequence[x509.Certificate]
    ) -> x509.Certificate | None:
        """Return the certificate that expires next, if that is soon."""
        limit = max(SOON.days, self.within)
        expiring = (item for item in certificates if 0 <= self._count_days(item) < limit)
        return min(expiring, key=lambda item: item.not_valid_after_utc, default=None)

    def _rate(self, certificate: x509.Certificate) -> Severity:
        days = self._count_days(certificate)
        if days < self.within:
            return Severity.ERROR
        return Severity.WARNING if days < SOON.days else Severity.NOTE

    def _count_days(self, certificate: x509.Certificate) -> int:
        return (certificate.not_valid_after_utc - self.now) // timedelta(days=1)

    def _describe_expiry(self, certificate: x509.Certificate) -> str:
        days, date = self._count_days(certificate), f"{certificate.not_valid_after_utc:%Y-%m-%d}"
        return (
            f"expired on {date}"
            if days < 0
            else f"expires in {format_count(days, 'day')}, on {date}"
        )
