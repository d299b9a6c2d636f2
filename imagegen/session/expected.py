"""The expected state of a cluster, from its spec and its store."""

import contextlib
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cached_property, partial, reduce
from pathlib import Path

from imagegen.base.problems import ImagegenError, Severity
from imagegen.cluster.cluster import Cluster
from imagegen.cluster.identity import Identity, MemberAdopted
from imagegen.pki import pem
from imagegen.pki.certificate_checks import check_leaf
from imagegen.pki.chain import Chain, is_issued_by
from imagegen.pki.leaves import plan_client_leaves
from imagegen.pki.model import BACKDATED, DEFAULT_CLIENT, Leaf, Pki, Role
from imagegen.specification.model import Spec
from imagegen.store.earlier import RenewedAuthority, list_renewed_authorities
from imagegen.store.received import ReceivedByMembers
from imagegen.store.record import ClusterRecord, DataLost, Event, MemberAdded, ObservedStatus
from imagegen.store.stamps import StampHistory
from imagegen.store.store import Store, StoreContents, parse_stored_certificate

#: Members look for published files every 25 minutes at the latest, and install them within a day.
FETCHED_WITHIN = timedelta(days=1, hours=1)


@dataclass(frozen=True, kw_only=True)
class ExpectedCluster:
    """A cluster as its spec and its store describe it. `Session.expected` creates it."""

    cluster: Cluster
    stored: StoreContents
    store_path: Path
    #: What the members have received, and the stamps of this copy of the store.
    received: ReceivedByMembers = field(default_factory=ReceivedByMembers)
    stamps: StampHistory = field(default_factory=partial(StampHistory, stamps=()))

    def with_store(self, stored: StoreContents) -> ExpectedCluster:
        """Return the expected state with another record or other keys."""
        return replace(self, cluster=identify_cluster(self.cluster.spec, stored), stored=stored)

    def with_events(self, events: Iterable[Event]) -> ExpectedCluster:
        """Return the expected state as it will be when the store has recorded these events."""
        record = reduce(ClusterRecord.add_event, events, self.record)
        return self.with_store(replace(self.stored, record=record))

    @property
    def record(self) -> ClusterRecord:
        """Return the record of the bootstrap and of later events."""
        return self.stored.record

    @property
    def adopted(self) -> Mapping[str, MemberAdopted]:
        """Return the members that imagegen has not built, by name."""
        return self.cluster.identity.adopted

    @property
    def history(self) -> Store:
        """Return the store, for its earlier generations."""
        return Store(self.store_path.parent, self.store_path.name)

    @cached_property
    def renewed_authorities(self) -> tuple[RenewedAuthority, ...]:
        """Return the renewed CAs whose earlier certificate members may still have."""
        return tuple(list_renewed_authorities(self.history, self.stored.pki))

    @cached_property
    def member_ids(self) -> dict[str, int]:
        """Return the latest recorded ID of each member, by name."""
        ids = {member.name: member.member_id for member in self.record.members}
        for event in self.record.events:
            if isinstance(event, MemberAdopted):
                ids[event.name] = event.member_id
            elif isinstance(event, MemberAdded | ObservedStatus):
                ids |= {member.name: member.member_id for member in event.members}
        return ids

    @cached_property
    def highest_counters(self) -> dict[str, int]:
        """Return the highest recorded term, index and revision since an accepted data loss."""
        observations: list[ObservedStatus] = []
        for event in self.record.events:
            if isinstance(event, DataLost) and event.accepted:
                observations.clear()
            elif isinstance(event, ObservedStatus) and event.cluster_id == self.record.cluster_id:
                observations.append(event)
        return select_counters(max, observations)

    @property
    def data_loss(self) -> DataLost | None:
        """Return the recorded data loss, unless it was accepted."""
        losses = [event for event in self.record.events if isinstance(event, DataLost)]
        return losses[-1] if losses and not losses[-1].accepted else None

    def find_client_certificate_faults(self, at: datetime) -> list[str]:
        """Return why etcd would reject imagegen's client certificate."""
        pki = self.stored.pki
        try:
            chain = pem.parse_certificates(pki.client_credentials[DEFAULT_CLIENT].certificate_pem)
        except ValueError as error:
            return [str(error)]
        revoked_at = pem.parse_revoked_serials(pki.crl_pem).get(chain[0].serial_number)
        revoked = [f"was revoked on {revoked_at:%Y-%m-%d}"] if revoked_at else []
        [leaf, *_] = plan_client_leaves(self.cluster)
        return revoked + self.find_certificate_faults(chain, leaf, at)

    def find_certificate_faults(self, chain: Chain, leaf: Leaf, at: datetime) -> list[str]:
        """Return why etcd would reject a certificate. Trust only the CA of the store."""
        roots = pem.parse_certificates(self.stored.pki.get_authority_of(leaf.role).certificate_pem)
        problems = check_leaf(chain, leaf, key=None, roots=roots, now=at)
        return [problem.what for problem in problems if problem.severity is Severity.ERROR]

    def find_fetch_deadline(self, installed: Chain, stored: Chain, at: datetime) -> datetime | None:
        """Return a member's deadline to fetch a newer certificate, unless it has passed."""
        renewal = self.cluster.spec.renewal
        if not (renewal and renewal.url and installed and stored):
            return None
        present, new = installed[0], stored[0]
        expiry = present.not_valid_after_utc
        is_renewed = (present.not_valid_before_utc, expiry) < (
            new.not_valid_before_utc,
            new.not_valid_after_utc,
        )
        if not is_renewed or present.public_key() != new.public_key():
            return None
        if any(expiry == ca.earlier_expiry for ca in self.renewed_authorities):
            return None  # the member needs the renewed CA first
        signed = new.not_valid_before_utc + BACKDATED
        # A member whose certificate expires soon waits at most a third of the remaining time.
        deadline = signed + min(FETCHED_WITHIN, (expiry - signed) / 2)
        return deadline if at < deadline else None

    def list_key_owners(self, chain: Chain) -> list[str]:
        """Return the members whose key in the store belongs to the first certificate of a chain."""
        return [name for leaf in chain[:1] for name, key in self._keys if key == leaf.public_key()]

    @cached_property
    def _keys(self) -> list[tuple[str, object]]:
        """Return the public keys of the members, with their names."""
        return [
            (name, certificate.public_key())
            for name, credentials in self.stored.pki.members.items()
            for credential in (credentials.server, credentials.peer)
            for certificate in parse_stored_certificate(credential.certificate_pem)
        ]

    def is_signed_by_store(self, chain: Chain, role: Role) -> bool:
        """Tell whether the store's CA for a port signed the first certificate of a chain."""
        pki = self.stored.pki
        authority = pki.get_authority_of(pki.get_role_at(role))
        issuers = [*pem.parse_certificates(authority.certificate_pem)]
        # Imported certificates may have intermediates between them and their CA.
        for credentials in pki.members.values():
            with contextlib.suppress(ValueError):  # the certificate is damaged
                text = credentials.get_credential(role).certificate_pem
                issuers += pem.parse_certificates(text)[1:]
        return any(is_issued_by(leaf, issuer) for leaf in chain[:1] for issuer in issuers)

    @cached_property
    def moved_names(self) -> tuple[str, ...]:
        """Return the members that have another peer URL in the spec than in the record."""
        recorded = self.record.current_members
        return tuple(
            member.name
            for member in self.cluster.members
            if member.name in recorded and recorded[member.name].peer_url != member.peer_url
        )


def identify_cluster(spec: Spec, stored: StoreContents) -> Cluster:
    """Return the spec's cluster with its recorded token, even if their members disagree."""
    record = stored.record
    identity = Identity(
        store_id=record.store_id,
        token=record.token,
        created=record.created,
        adopted=record.adopted_members,
    )
    return Cluster(spec=spec, identity=identity)


def check_client_certificate(pki: Pki, store: Path) -> None:
    """Raise an error if the store lacks the certificate with which imagegen asks the members."""
    if pki.client:
        return
    hint = (
        "run `imagegen build SPEC --refresh` to create the certificate, or pass another"
        " directory with --pki DIR"
    )
    if not pki.ca.can_sign:
        hint = (
            "name a client certificate and its key in `pki.imports.client`, and run"
            " `imagegen build SPEC --refresh`"
        )
    raise ImagegenError("has no client certificate for this cluster", where=str(store), hint=hint)


def select_counters(select: Callable[..., int], sources: Collection[object]) -> dict[str, int]:
    """Return the term, index and revision that ``min`` or ``max`` selects; 0 without sources."""
    return {
        key: select((getattr(source, key) for source in sources), default=0)
        for key in ObservedStatus.COUNTERS
    }
