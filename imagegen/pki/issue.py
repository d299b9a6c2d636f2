"""Issue the certificates and keys of a cluster."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property
from secrets import token_urlsafe

from cryptography import x509

from imagegen.base.problems import Problem, Severity, raise_errors
from imagegen.base.values import frozen
from imagegen.base.wording import format_count
from imagegen.cluster.cluster import Cluster
from imagegen.pki import pem
from imagegen.pki.certificate_checks import REISSUE_HINT, find_differences
from imagegen.pki.certificate_rules import check_dates
from imagegen.pki.external_key import list_key_texts
from imagegen.pki.leaves import plan_client_leaves, plan_member_leaves
from imagegen.pki.model import (
    CLIENT_CA,
    DEFAULT_CLIENT,
    ONE_CA,
    PEER_CA,
    CertificateAuthority,
    Credential,
    ImportedPki,
    Leaf,
    MemberCredentials,
    Pki,
    RenewedLeaves,
    Role,
    find_members_common_name,
)
from imagegen.pki.passphrase import Passphrase, get_given
from imagegen.pki.pem import PrivateKey
from imagegen.pki.sign import Signer, create_authority, is_ca_name_of
from imagegen.pki.trust import is_same_ca, keep_trust, warn_of_trusted_issuers
from imagegen.specification.model import PkiSpec

#: The kinds of errors that a build gets past by signing again, or only with new CAs.
NEEDS_REISSUE, NEEDS_NEW_CAS = "needs-reissue", "needs-new-cas"
#: The kind of warning about keys that the operator may expect a command to replace.
KEPT_KEYS = "kept-keys"
#: The parts of a note on a signed certificate: what happened to its key, and the usual reason.
SAME_KEY, NEW_KEY, RENEWED = "reissued with the same key", "new key and certificate", "renewed"
SAVE_HINT = "run `imagegen build SPEC --refresh`, which creates and saves what is missing"
_KEEP_IMPORT = "set it in `pki.imports` again, or the next renewal will fail"


@frozen
class IssuedPki:
    """The credentials of a cluster, with notes about new credentials, and warnings."""

    pki: Pki
    notes: tuple[str, ...]
    warnings: tuple[Problem, ...]


def issue_pki(
    cluster: Cluster,
    *,
    stored: Pki | None,
    imported: ImportedPki | None = None,
    now: datetime,
    reissue: bool = False,
    renewal: RenewedLeaves | None = None,
    passphrase: Passphrase = None,
    revoked_keys: Sequence[object] = (),
    replaces_cas: bool = False,
) -> IssuedPki:
    """Return all credentials of the cluster: stored, imported or new ones.

    Stored certificates that match the spec stay unchanged. Any other stored certificate is an
    error; with ``reissue``, it is signed again for the same key. A stored CA is replaced by a new
    one only with ``replaces_cas``. Keys are replaced only after a change of ``pki.algorithm``, a
    revocation, or on request in ``renewal``. With ``renewal``, only the leaves in it are signed,
    and a mismatch is only a warning. A public key in ``revoked_keys`` never gets another
    certificate.
    """
    now = now.replace(microsecond=0)  # dates in certificates have whole seconds
    imported = imported or ImportedPki()
    return _Issuer(
        cluster, stored, imported, now, reissue, passphrase, renewal, revoked_keys, replaces_cas
    ).run()


def check_stored_pki(
    cluster: Cluster, stored: Pki, imported: ImportedPki | None, now: datetime
) -> list[Problem]:
    """Return what :func:`issue_pki` would refuse or replace. This does not need a CA's key."""
    issuer = _Issuer(cluster, stored, imported or ImportedPki(), now)
    issuer.check_settings()
    raise_errors(issuer.problems)
    slots = issuer.check_slots(*issuer.prepare_authorities())
    reported = {problem.where for problem in issuer.problems if problem.severity is Severity.ERROR}
    for slot in (slot for slot in slots if str(slot.leaf) not in reported):
        if not slot.stored or slot.imported not in (None, slot.stored):
            issuer.report(str(slot.leaf), "is not in the store yet", SAVE_HINT)
        elif slot.reasons:  # all other reasons are errors
            issuer.report(str(slot.leaf), "is revoked", SAVE_HINT)
    return issuer.problems


@dataclass(slots=True)
class _Slot:
    """A required credential, with the stored and the imported one, if there are any."""

    leaf: Leaf
    authority: Signer
    stored: Credential | None
    imported: Credential | None
    #: Why the stored credential must be replaced. Signing begins when all reasons are known.
    reasons: list[str] = field(default_factory=list)
    #: The private key to keep, or None if a new one is needed.
    key: PrivateKey | None = None
    #: Whether the key is replaced because `pki.algorithm` has changed.
    has_new_algorithm: bool = False


@dataclass
class _Issuer:
    """One run of :func:`issue_pki`: it checks everything before it signs."""

    cluster: Cluster
    stored: Pki | None
    imported: ImportedPki
    now: datetime
    reissue: bool = False
    passphrase: Passphrase = None
    renewal: RenewedLeaves | None = None
    revoked_keys: Sequence[object] = ()
    replaces_cas: bool = False
    problems: list[Problem] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    @property
    def settings(self) -> PkiSpec:
        return self.cluster.spec.pki

    @cached_property
    def revoked(self) -> Mapping[Role, Mapping[int, datetime]]:
        return {role: self.stored.get_revoked_for(role) if self.stored else {} for role in Role}

    def run(self) -> IssuedPki:
        self.check_settings()
        raise_errors(self.problems)
        ca, peer_ca = self.prepare_authorities()
        raise_errors(self.problems)  # an invalid CA would cause errors in all leaves
        slots = self.check_slots(ca, peer_ca)
        raise_errors(self.problems)
        credentials = {(slot.leaf.role, slot.leaf.owner): self.fill(slot) for slot in slots}
        self.warn_of_kept_authorities(slots)
        return self.build_pki(ca, peer_ca, credentials)

    def warn_of_kept_authorities(self, slots: Sequence[_Slot]) -> None:
        """Warn if the leaves get a new algorithm, but a CA that signs them keeps its own."""
        signers = {s.authority.authority.name: s.authority for s in slots if s.has_new_algorithm}
        hint = (
            "To replace it with `imagegen certs rotate-ca SPEC`, see `imagegen docs authorities"
            " replace-a-ca`"
        )
        if self.settings.imports:  # `rotate-ca` refuses such a spec
            hint = "To replace it, see `imagegen docs authorities replace-your-own-ca`"
        for name, signer in signers.items():
            algorithm = pem.get_key_algorithm(signer.certificate.public_key())
            if algorithm != self.settings.algorithm:
                message = f"keeps its {algorithm} key, with which it signs the new certificates"
                self.report(name, message, hint, Severity.WARNING, kind=KEPT_KEYS)

    def check_slots(self, ca: Signer, peer_ca: Signer) -> list[_Slot]:
        """Return the required credentials, each with the reasons to replace it."""
        slots = list(self.create_slots(ca, peer_ca))
        for slot in slots:
            if slot.imported:
                self.check_imported(slot, slot.imported)
            elif slot.stored:
                self.check_stored(slot, slot.stored)
        return slots

    def report(
        self, where: str, what: str, hint: str, severity: Severity = Severity.ERROR, kind: str = ""
    ) -> None:
        self.problems.append(
            Problem(where=where, what=what, hint=hint, severity=severity, kind=kind)
        )

    def check_settings(self) -> None:
        """Check the layout, and that no client has the name by which etcd recognizes its peers."""
        if self.stored and self.stored.has_one_ca != self.cluster.one_credential:
            one_ca = self.stored.has_one_ca
            self.report(
                "pki.layout",
                f"`layout: {self.settings.layout}` requires {'two CAs' if one_ca else 'one CA'}, "
                f"but the store has {'one' if one_ca else 'two'}",
                "revert pki.layout, because a running cluster cannot change the number of its CAs."
                " To leave `shared`, see `imagegen docs authorities leave-layout-shared`. For a"
                " new cluster, use different --pki and --output directories",
                kind=NEEDS_NEW_CAS,
            )
        cluster = self.cluster
        members = {
            leaf.common_name
            for member in cluster.members
            if member.name not in self.imported.members
            for leaf in plan_member_leaves(cluster, member)
        }
        if "root" in members:
            where = "cluster" if cluster.one_credential else "members"
            hint = "choose another name: root is etcd's superuser"
            self.report(where, "a member's certificate would have the common name root", hint)
        for leaf in plan_client_leaves(cluster):
            if leaf.common_name in members:
                message = f"{leaf.common_name} is already the common name of a member's certificate"
                hint = "set a different common_name: etcd identifies clients by their common name"
                self.report(f"client {leaf.owner}", message, hint)

    def prepare_authorities(self) -> tuple[Signer, Signer]:
        """Return the client CA and the peer CA. Some layouts use one CA for both."""
        imported, stored = self.imported, self.stored
        stored_ca, stored_peer_ca = (stored.ca, stored.peer_ca) if stored else (None, None)
        if self.cluster.one_credential:
            ca = self.prepare_authority(ONE_CA, imported.ca, stored_ca)
            return ca, ca
        return (
            self.prepare_authority(CLIENT_CA, imported.ca, stored_ca),
            self.prepare_authority(PEER_CA, imported.peer_ca, stored_peer_ca),
        )

    def prepare_authority(
        self,
        name: str,
        imported: CertificateAuthority | None,
        stored: CertificateAuthority | None,
    ) -> Signer:
        if imported is not None:
            return self.prepare_imported_authority(replace(imported, name=name), stored)
        if stored is not None and not self.replaces_cas:
            signer = Signer(stored, self.passphrase)
            hint = (
                "renew the CA (with the same key) and all its certificates: "
                "imagegen certs renew SPEC"
            )
            faults = check_dates(signer.certificate, self.now, hint)
            self.problems += (replace(fault, where=name) for fault in faults)
            # The operator may keep the key of a generated CA elsewhere between renewals.
            is_generated = is_ca_name_of(signer.certificate.issuer, self.cluster.name, name)
            if not (stored.can_sign or is_generated):
                message = "is no longer in `pki.imports`, and the store does not have its key"
                self.report(name, message, _KEEP_IMPORT, Severity.WARNING, kind="missing-ca-key")
            return signer
        algorithm, days = self.settings.algorithm, self.settings.ca_days
        lifetime = format_count(days, "day")
        self.notes.append(f"{name}: generated by imagegen, {algorithm}, for {lifetime}")
        others = self.stored.authorities if self.stored else ()
        keys = list_key_texts((*others, self.imported.ca, self.imported.peer_ca))
        authority = create_authority(
            name,
            cluster=self.cluster.name,
            algorithm=algorithm,
            days=days,
            now=self.now,
            passphrase=pem.choose_passphrase(get_given(self.passphrase), keys),
        )
        return Signer(authority, self.passphrase)

    def prepare_imported_authority(
        self, imported: CertificateAuthority, stored: CertificateAuthority | None
    ) -> Signer:
        """Use the operator's CA. Its key signs, but is not copied to the store."""
        authority, stored_key = imported, None
        if stored is None:
            self.notes.append(f"{imported.name}: your CA, from pki.imports")
        else:
            authority = keep_trust(imported, stored)
            self.problems += warn_of_trusted_issuers(authority, imported)
            if is_same_ca(Signer(imported, None).certificate, Signer(stored, None).certificate):
                stored_key = stored.key_pem
            elif not self.reissue:
                self.report(
                    "pki.imports",
                    f"{imported.name} is not the CA that signed the stored certificates",
                    "import the CA that members already trust. To replace it in a running cluster,"
                    " see `imagegen docs authorities replace-your-own-ca`. If no member has booted"
                    " yet: imagegen build SPEC --reissue --force",
                )
            if stored.certificate_pem != authority.certificate_pem:
                self.notes.append(f"{imported.name}: replaced by your CA, from pki.imports")
        signer = Signer(replace(authority, key_pem=imported.key_pem or stored_key), self.passphrase)
        signer.stored_authority = replace(authority, key_pem=stored_key, external_key=None)
        return signer

    def create_slots(self, ca: Signer, peer_ca: Signer) -> Iterator[_Slot]:
        imported, stored = self.imported, self.stored
        for member in self.cluster.members:
            stored_pair = stored.members.get(member.name) if stored else None
            imported_pair = imported.members.get(member.name)
            for leaf in plan_member_leaves(self.cluster, member):
                authority = peer_ca if leaf.role is Role.PEER else ca
                allowed = authority.remove_forbidden_names(leaf, self.now)
                previous = stored_pair.get_credential(leaf.role) if stored_pair else None
                provided = imported_pair.get_credential(leaf.role) if imported_pair else None
                yield _Slot(allowed, authority, previous, provided)
        clients = stored.client_credentials if stored else {}
        for leaf in plan_client_leaves(self.cluster):
            is_default = leaf.owner == DEFAULT_CLIENT
            slot = _Slot(leaf, ca, clients.get(leaf.owner), imported.client if is_default else None)
            if slot.stored or slot.imported or ca.authority.can_sign or not is_default:
                yield slot
            else:
                message = "imagegen has neither a client certificate nor a CA key to sign one"
                hint = "import a client certificate with pki.imports.client"
                self.report("pki.imports", message, hint, Severity.WARNING)

    def check_imported(self, slot: _Slot, imported: Credential) -> None:
        """Refuse an imported certificate that is revoked."""
        certificate = pem.parse_certificates(imported.certificate_pem)[0]
        if certificate.serial_number in self.revoked[slot.leaf.role]:
            hint = (
                "import a different certificate, or remove this one from pki.imports so that"
                " imagegen issues a new one"
            )
            self.report(str(slot.leaf), "the certificate in pki.imports is revoked", hint)

    def check_stored(self, slot: _Slot, stored: Credential) -> None:
        """Find the reasons for which a stored credential must be replaced."""
        leaf, where = slot.leaf, str(slot.leaf)
        renewal = self.renewal
        is_renewed = renewal is not None and (leaf.role, leaf.owner) in renewal.leaves
        try:
            slot.key = pem.parse_private_key(stored.key_pem)
        except ValueError as error:
            # This is an error even with --reissue, which never replaces a private key.
            self.report(
                where,
                f"its key file {error}",
                "restore the store from a backup, or switch to an older generation of the store: "
                "imagegen store use N SPEC",
            )
            return
        try:
            certificate = pem.parse_certificates(stored.certificate_pem)[0]
        except ValueError as error:
            slot.reasons.append(f"its file {error}")
        else:
            if certificate.serial_number in self.revoked[slot.leaf.role]:
                # A revoked certificate must not be replaced by a valid one for the same key.
                slot.reasons.append("the previous one is revoked")
                slot.key = None
                return
            issuer, algorithm = slot.authority.certificate, self.settings.algorithm
            slot.reasons += find_differences(
                certificate, slot.key, leaf, issuer, algorithm, self.now
            )
            if is_renewed:
                slot.reasons.append(RENEWED)
            if not slot.reasons:
                self.check_expiry(slot, certificate)
        # Several members still have the same key after layout shared.
        pairs = self.stored.members.values() if self.stored else ()
        is_shared = (
            sum(stored.key_pem in (pair.server.key_pem, pair.peer.key_pem) for pair in pairs) > 1
        )
        if is_shared:
            slot.reasons.append("another member has the same key")
        if self.reissue or is_renewed:
            is_outdated = pem.get_key_algorithm(slot.key.public_key()) != self.settings.algorithm
            is_unwanted = is_shared or is_outdated or (renewal is not None and renewal.new_keys)
            if is_unwanted and not (renewal is not None and renewal.keeps_keys):
                slot.key = None
                slot.has_new_algorithm = is_outdated
        else:
            self.report_reasons(slot)

    def report_reasons(self, slot: _Slot) -> None:
        """Report a certificate that may not be replaced. A renewal of others only warns."""
        where, renewal = str(slot.leaf), self.renewal
        for reason in slot.reasons:
            if renewal:
                self.report(where, reason, REISSUE_HINT, Severity.WARNING)
            else:
                self.report(where, reason, REISSUE_HINT, kind=NEEDS_REISSUE)
        if renewal:
            slot.reasons = []

    def check_expiry(self, slot: _Slot, certificate: x509.Certificate) -> None:
        """Reissue a leaf that expires soon, if requested and if this extends its validity."""
        expiry = certificate.not_valid_after_utc
        for fault in check_dates(certificate, self.now, REISSUE_HINT):
            if self.reissue and slot.authority.compute_expiry(slot.leaf, self.now) > expiry:
                slot.reasons.append(fault.what)
            else:
                self.problems.append(replace(fault, where=str(slot.leaf)))

    def fill(self, slot: _Slot) -> Credential:
        """Return the credential for a slot. Sign it if necessary."""
        leaf = slot.leaf
        if slot.imported:
            if slot.imported != slot.stored:
                self.notes.append(f"{leaf}: imported from pki.imports")
            return slot.imported
        if slot.stored and not slot.reasons:
            return slot.stored
        if slot.key and slot.key.public_key() in self.revoked_keys:
            slot.reasons.append("an earlier certificate for the previous key is revoked")
            slot.key = None
        action = SAME_KEY if slot.key else NEW_KEY
        action = action if slot.stored else "new"
        key = slot.key or pem.KEY_MAKERS[self.settings.algorithm]()
        certificate_pem = slot.authority.sign(leaf, key, self.now, _parse_leaf(slot.stored))
        expiry = slot.authority.compute_expiry(leaf, self.now)
        reasons = "; ".join(slot.reasons) or f"until {expiry:%Y-%m-%d}"
        self.notes.append(f"{leaf}: {action}: {reasons}")
        # Keep an existing key file byte for byte, even if its encoding differs from imagegen's.
        key_pem = slot.stored.key_pem if slot.stored and slot.key else pem.encode_private_key(key)
        return Credential(certificate_pem=certificate_pem, key_pem=key_pem)

    def build_pki(
        self,
        ca: Signer,
        peer_ca: Signer,
        credentials: Mapping[tuple[Role, str], Credential],
    ) -> IssuedPki:
        members = {}
        for member in self.cluster.members:
            shared = credentials.get((Role.MEMBER, member.name))
            members[member.name] = MemberCredentials(
                server=shared or credentials[Role.SERVER, member.name],
                peer=shared or credentials[Role.PEER, member.name],
            )
        clients = {name: item for (role, name), item in credentials.items() if role is Role.CLIENT}
        common_name = None
        if self.cluster.one_credential:
            # Clients that were removed from the spec still have their certificates.
            former = self.stored.clients if self.stored else {}
            all_clients = (*clients.values(), *former.values())
            common_name = find_members_common_name(members, all_clients)
            if common_name is None:
                self.report(
                    "pki.imports",
                    "the members do not share a common name (CN) that distinguishes them from"
                    " clients, so the peer port accepts every client certificate",
                    "reissue the members' certificates so that they share a common name that no"
                    " client uses. On a running cluster, install them with `imagegen certs renew"
                    " SPEC --ssh` before you run `apply`",
                    Severity.WARNING,
                )
        pki = replace(
            self.stored
            or Pki(ca=ca.stored_authority, peer_ca=peer_ca.stored_authority, members=members),
            ca=ca.stored_authority,
            peer_ca=peer_ca.stored_authority,
            members=members,
            client=clients.pop(DEFAULT_CLIENT, None),
            clients=clients,
            peer_common_name=common_name,
        )
        if self.cluster.spec.authentication:
            users = [client.user for client in self.cluster.spec.clients if client.has_password]
            pki = replace(
                pki,
                token_key=pki.token_key or create_token_key(),
                passwords={user: create_password() for user in users} | dict(pki.passwords),
            )
        return IssuedPki(pki=pki, notes=tuple(self.notes), warnings=tuple(self.problems))


def create_token_key() -> str:
    """Return a new key with which the members sign etcd's tokens."""
    return pem.encode_private_key(pem.KEY_MAKERS["ecdsa-p256"]())


def create_password() -> str:
    """Return a random password for an etcd user."""
    return token_urlsafe(24)


def _parse_leaf(credential: Credential | None) -> x509.Certificate | None:
    """Return the certificate of a credential; None if it is missing or damaged."""
    try:
        return pem.parse_certificates(credential.certificate_pem)[0] if credential else None
    except ValueError:
        return None
