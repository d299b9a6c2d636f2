"""List the certificates of a store with their expiry dates, and check new certificates."""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from imagegen.base.problems import ImagegenError, Problem, Severity
from imagegen.base.timestamps import SOON, format_timestamp
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.cluster.cluster import Cluster
from imagegen.documents.output_names import CLIENT
from imagegen.health.renewal_advice import (
    IMPORT_CA,
    IMPORT_CERTIFICATE,
    is_ca_imported,
    is_member_imported,
)
from imagegen.pki.certificate_checks import check_credential
from imagegen.pki.leaves import plan_client_leaves, plan_member_leaves
from imagegen.pki.model import CLIENT_CA, DEFAULT_CLIENT, ONE_CA, Pki, Role
from imagegen.pki.pem import get_common_name, parse_certificates
from imagegen.session.manifest import read_manifest
from imagegen.specification.model import Spec

_RENEW = "Run `imagegen certs renew SPEC`"


@frozen
class StoredCertificate:
    """A certificate in a store."""

    kind: str
    owner: str
    role: str
    common_name: str
    serial: int
    issuer: str
    not_before: datetime
    not_after: datetime
    days_left: int
    #: The time at which the certificate was revoked.
    revoked: datetime | None
    #: Whether the output of the last build contains the certificate; None if unknown.
    in_output: bool | None
    #: Whether the certificate is in use: its owner is in the spec, or it is the CA that signs.
    in_use: bool = True
    renewal_hint: str = _RENEW

    @property
    def name(self) -> str:
        """Return the name used on the command line and in the store."""
        return self.owner if self.kind == self.role else f"{self.owner} {self.role}"

    def to_json(self) -> dict[str, Any]:
        """Return the entry printed by ``certs list --json``."""
        return {
            "kind": self.kind,
            "owner": self.owner,
            "role": self.role,
            "common_name": self.common_name,
            "serial": f"{self.serial:x}",
            "issuer": self.issuer,
            "not_after": format_timestamp(self.not_after),
            "days_left": self.days_left,
            "revoked": format_timestamp(self.revoked) if self.revoked else None,
            "in_output": self.in_output,
            "in_use": self.in_use,
        }

    def find_problems(self, within: int = 0) -> Iterator[Problem]:
        """Yield a warning if the certificate expires soon, and an error within ``within`` days.

        Skip certificates that are revoked or not in use.
        """
        if self.revoked or not self.in_use or self.days_left >= max(SOON.days, within):
            return
        days = format_count(self.days_left, "day")
        expires = "has expired" if self.days_left < 0 else f"expires in {days}"
        message = f"{expires}, on {self.not_after:%Y-%m-%d}"
        severity = Severity.ERROR if self.days_left < within else Severity.WARNING
        yield Problem(where=self.name, what=message, hint=self.renewal_hint, severity=severity)


def list_certificates(
    pki: Pki, *, now: datetime, spec: Spec | None = None, output: Path | None = None
) -> list[StoredCertificate]:
    """Return every certificate in the store: CAs first, then members, then clients.

    Without ``spec``, all of them count as in use. ``output`` is the cluster's directory in the
    output of a build, to compare with.
    """
    built_serials = _read_built_serials(output) if output else {}
    owners_in_use = {("client", DEFAULT_CLIENT)}
    if spec:
        owners_in_use |= {("member", member.name) for member in spec.members}
        owners_in_use |= {("client", client.name) for client in spec.clients}
    stored = []
    for kind, owner, role, pem in _list_certificate_texts(pki):
        try:
            certificates = parse_certificates(pem)
        except ValueError as error:
            raise ImagegenError(
                str(error), where=f"{owner} {role}", hint="Restore the store from a backup"
            ) from None
        revoked = {} if kind == "ca" else pki.get_revoked_for(Role(role))
        # A CA file may contain further trusted CAs. Other files contain one certificate's chain.
        for certificate in certificates if kind == "ca" else certificates[:1]:
            serial, expiry = certificate.serial_number, certificate.not_valid_after_utc
            serials = built_serials.get((role, owner))
            stored.append(
                StoredCertificate(
                    kind=kind,
                    owner=owner,
                    role=role,
                    common_name=get_common_name(certificate),
                    serial=serial,
                    issuer=certificate.issuer.rfc4514_string(),
                    not_before=certificate.not_valid_before_utc,
                    not_after=expiry,
                    days_left=(expiry - now) // timedelta(days=1),
                    revoked=revoked.get(serial) if kind != "ca" else None,
                    in_output=None if serials is None else serial in serials,
                    in_use=certificate is certificates[0]
                    and (spec is None or kind == "ca" or (kind, owner) in owners_in_use),
                    renewal_hint=_suggest_renewal(spec, pki, kind, owner) if spec else _RENEW,
                )
            )
    return stored


def _suggest_renewal(spec: Spec, pki: Pki, kind: str, owner: str) -> str:
    """Return the hint for an expiring certificate. imagegen cannot renew an imported one."""
    if kind == "ca":
        return IMPORT_CA if is_ca_imported(spec, pki, owner) else _RENEW
    if kind == "member":
        return IMPORT_CERTIFICATE if is_member_imported(spec, owner) else _RENEW
    imports = spec.pki.imports
    return IMPORT_CERTIFICATE if owner == DEFAULT_CLIENT and imports and imports.client else _RENEW


def _list_certificate_texts(pki: Pki) -> Iterator[tuple[str, str, str, str]]:
    """Yield kind, owner, role and PEM text of every certificate in the store."""
    for authority in pki.authorities:
        yield "ca", authority.name, "ca", authority.certificate_pem
    for name, member in pki.members.items():
        for role in pki.roles:
            yield "member", name, role, member.get_credential(role).certificate_pem
    for name, client in pki.client_credentials.items():
        yield "client", name, Role.CLIENT, client.certificate_pem


def _read_built_serials(directory: Path) -> Mapping[tuple[str, str], set[int]]:
    """Return the serial numbers in the output of a build, by role and owner."""
    manifest = read_manifest(directory)
    if manifest is None:
        hint = "Run `imagegen build SPEC --refresh`"
        raise ImagegenError(
            "does not contain build output for this cluster", where=str(directory), hint=hint
        )
    serials_by_owner: dict[tuple[str, str], set[int]] = {}
    try:
        for member in manifest["members"]:
            for entry in member["certificates"]:
                role = Role.MEMBER if entry["role"] == "server and peer" else entry["role"]
                serials_by_owner[role, member["name"]] = {int(entry["serial"], 16)}
        for client in manifest["clients"]:
            serials_by_owner[Role.CLIENT, client["name"]] = {int(client["serial"], 16)}
        authorities = parse_certificates(
            (directory / CLIENT / "ca.pem").read_text(encoding="ascii")
        )
    except (KeyError, TypeError, ValueError, OSError) as error:
        message = f"cannot read the build output: {error}"
        hint = "Run `imagegen build SPEC --refresh`"
        raise ImagegenError(message, where=str(directory), hint=hint) from None
    serials = {certificate.serial_number for certificate in authorities}
    for name in (ONE_CA, CLIENT_CA):
        serials_by_owner["ca", name] = serials
    return serials_by_owner


def find_certificate_faults(
    cluster: Cluster, old: Pki, new: Pki, now: datetime
) -> Iterator[Problem]:
    """Yield problems that etcd would have with the certificates that only ``new`` contains."""
    old_texts = {pem for *_, pem in _list_certificate_texts(old)}
    leaves = [leaf for member in cluster.members for leaf in plan_member_leaves(cluster, member)]
    for leaf in (*leaves, *plan_client_leaves(cluster)):
        credential = (
            new.client_credentials.get(leaf.owner)
            if leaf.role is Role.CLIENT
            else new.members[leaf.owner].get_credential(leaf.role)
        )
        if credential and credential.certificate_pem not in old_texts:
            ca = new.get_authority_of(leaf.role).certificate_pem
            yield from check_credential(credential, leaf, ca_pem=ca, now=now, where=str(leaf))
